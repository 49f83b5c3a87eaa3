#!/usr/bin/env bash
# Runs the README's first example: declare, publish, receive, acknowledge.
#
#   scripts/main-job.sh PROGRAM                     starts this program as the broker, and stops it
#   scripts/main-job.sh URL [OPTIONS OF CURL…]      uses a running broker
set -euo pipefail
readme=$(dirname "${BASH_SOURCE[0]}")/../README.md
url=${1:?usage: $0 PROGRAM | URL [OPTIONS OF CURL…]}
options=("${@:2}")
scratch=$(mktemp -d)
broker=
trap '[[ -z $broker ]] || kill -KILL "$broker" 2>/dev/null || true; rm -rf "$scratch"' EXIT

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

curl() {
    command curl --silent --show-error --max-time 30 "${options[@]}" "$@"
}

if [[ $url != *://* ]]; then
    # The empty file keeps the settings of an installed broker out.
    touch "$scratch/settings.toml"
    mkfifo "$scratch/output"
    "$1" serve --json --data "$scratch/data" --listen 127.0.0.1:0 --settings "$scratch/settings.toml" >"$scratch/output" &
    broker=$!
    exec 3<"$scratch/output"
    read -r -t 30 -u 3 greeting || fail "$1 did not start"
    [[ $greeting =~ \"url\":\"([^\"]*) ]] || fail "no URL in $greeting"
    url=${BASH_REMATCH[1]}
fi

lines=$(grep -m 1 -A 3 '^curl -X PUT ' "$readme")
said=$(eval "${lines//http:\/\/127.0.0.1:7272/$url}")
for expected in '"result":"created"' '"duplicate":false' '"payload":"hello"' '"result":"done"'; do
    [[ $said == *"$expected"* ]] || fail "$expected is not in the responses: $said"
done

if [[ -n $broker ]]; then
    kill -TERM "$broker"
    wait "$broker"
    broker=
fi
echo "declared, published, received and acknowledged at $url"
