#!/usr/bin/env bash
# Runs the README's first example: declare, publish, receive, acknowledge.
#
#   .ci/checks/main-job.sh PROGRAM                     starts this program as the broker, and stops it
#   .ci/checks/main-job.sh URL [OPTIONS OF CURL…]      uses a running broker
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
url=${1:?usage: $0 PROGRAM | URL [OPTIONS OF CURL…]}
options=("${@:2}")

curl() {
    command curl --silent --show-error --max-time 30 "${options[@]}" "$@"
}

[[ $url == *://* ]] || serve "$1" --data "$SCRATCH/data"

lines=$(grep -m 1 -A 3 '^curl -X PUT ' "$ROOT/README.md")
said=$(eval "${lines//http:\/\/127.0.0.1:7272/$url}")
for expected in '"result":"created"' '"duplicate":false' '"payload":"hello"' '"result":"done"'; do
    [[ $said == *"$expected"* ]] || fail "$expected is not in the responses: $said"
done

[[ -z $pid ]] || stop TERM
echo "declared, published, received and acknowledged at $url"
