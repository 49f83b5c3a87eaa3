#!/usr/bin/env bash
# Tries access from another machine with real clients, in two network namespaces of its own: the commands of docs/operating/access.md, a new
# certificate and a revoked token under load, HAProxy in front, and the cookie rules in Chromium.
#
# Takes PLIMSOLL for the command, else builds it. Needs root, and of Debian's packages:
#   iproute2 openssl curl haproxy chromium python3-httpx python3-h2
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
cd "$ROOT"
readonly SERVER=plimsoll-server-$$ WORKER=plimsoll-worker-$$

if [[ -z ${PLIMSOLL:-} ]]; then
    cargo build --quiet --release -p plimsoll-command
    PLIMSOLL=$TARGET/release/plimsoll
fi
clean_up() {
    for space in "$SERVER" "$WORKER"; do
        ip netns pids "$space" | xargs -r kill || true
        ip netns delete "$space" || true
    done
    wait
}
mkdir "$SCRATCH"/{bin,server,worker}
ln -s "$(realpath "$PLIMSOLL")" "$SCRATCH/bin/plimsoll"
export PATH=$SCRATCH/bin:$PATH:/usr/sbin no_proxy='*'

ip netns add "$SERVER"
ip netns add "$WORKER"
ip -n "$SERVER" link add wire type veth peer name wire netns "$WORKER"
ip -n "$SERVER" address add 192.0.2.1/24 dev wire
ip -n "$SERVER" address add 192.0.2.3/24 dev wire
ip -n "$WORKER" address add 192.0.2.2/24 dev wire
for space in "$SERVER" "$WORKER"; do
    ip -n "$space" link set lo up
    ip -n "$space" link set wire up
done
server() { ip netns exec "$SERVER" "$@"; }
worker() { ip netns exec "$WORKER" "$@"; }
# The Nth block of commands of the page.
block() { awk -v n="$1" '/^```/ { on = ($0 == "```sh" && ++seen == n); next } on' "$ROOT/docs/operating/access.md"; }
export -f until_true

echo '== The commands of docs/operating/access.md; cp stands in for scp'
cd "$SCRATCH/server"
block 1 | sed -e 's/^scp \(.*\) worker:/cp \1 ..\/worker/' -e "/^export/a echo \$! >pid; until_true plimsoll ready" >commands
PLIMSOLL_ACCESS__TRUSTED_PROXIES=127.0.0.1 server bash -e commands >log 2>&1 || { cat log; exit 1; }
(cd ../worker && worker bash -ec "$(block 2)") | grep hello

cat cert.pem key.pem >proxy.pem
cat >haproxy.cfg <<'CONFIG'
defaults
    mode http
    timeout connect 5s
    timeout client 70s
    timeout server 70s
listen broker
    bind 192.0.2.1:8443 ssl crt proxy.pem alpn h2,http/1.1
    option forwardfor
    option httpchk GET /readyz
    http-request set-header X-Forwarded-Proto https
    server broker 127.0.0.1:7272 check ssl ca-file cert.pem
frontend foreign_page
    bind :8444 ssl crt proxy.pem
    http-request return content-type text/html string "<body>another origin</body>"
CONFIG
server haproxy -D -f haproxy.cfg

# Debian's own Python sees Debian's httpx.
PYTHONPATH=$ROOT/tools/testkit/python worker timeout 300 /usr/bin/python3 -Bu "$ROOT/.ci/checks/show-access.py" || { tail log; exit 1; }
if grep -rqF -f admin.token -f shop.token log plimsoll-data; then
    fail 'a token is in the log or on the disk'
fi
echo '== No token is in the log or on the disk'
