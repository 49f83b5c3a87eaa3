#!/usr/bin/env bash
# Builds the static archive and the wheel, installs them outside the checkout by the commands of docs/operating/installing.md, and runs
# the main job with each program. After `cargo build --release` only the last crate is compiled again.
#
#   .ci/checks/check-static.sh [--profile PROFILE]
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
cd "$SCRATCH"
"$ROOT/packaging/static/build.py" . "$@"
python_tools

# documented WORD: runs the page's command that begins with it.
documented() {
    local line
    line=$(grep -m 1 "^$1 .*plimsoll-\*" "$ROOT/docs/operating/installing.md")
    eval "$line"
}
pip() { "$PYTHON_TOOLS/pip" --python venv/bin/python "$@" --no-index; }
pipx() { PIPX_HOME=$SCRATCH/pipx PIPX_BIN_DIR=$SCRATCH/pipx/bin PIPX_MAN_DIR=$SCRATCH/pipx/man "$PYTHON_TOOLS/pipx" "$@"; }

python3 -m venv --without-pip venv
documented tar
documented pip
documented pipx
programs=("$SCRATCH"/{plimsoll-*-linux-"$(uname -m)",venv/bin,pipx/bin}/plimsoll)
for program in "${programs[@]}"; do
    "$ROOT/.ci/checks/main-job.sh" "$program"
done
headers=$(readelf --program-headers --dynamic "${programs[0]}")
[[ $headers != *INTERP* && $headers != *NEEDED* ]] || fail "the program needs a library: $headers"

# What differs in a static program: C++ and its exceptions, functions that are looked up at run time, and host names.
serve "${programs[0]}" --data data
queue=$url/api/v1/queue/scripted
curl -fsS -o /dev/null -X PUT "$queue" -d '{"on_enqueue":"function on_enqueue(msg) pcall(error, 1) return {} end"}'
curl -fsS -o /dev/null -d hello "$queue/messages"
curl -fsS -o /dev/null "$url/metrics"
mkdir etc dev
echo '127.0.0.1 queue.test' >etc/hosts
echo 'hosts: absent' >etc/nsswitch.conf
if unshare --map-root-user --mount true; then
    PATH=$PATH:/usr/sbin unshare --map-root-user --mount \
        sh -c "mount --rbind /dev dev && chroot . /venv/bin/plimsoll ready --url ${url/127.0.0.1/queue.test}"
else
    skipped "the static program in a root without libraries: no user namespaces"
fi
stop TERM
