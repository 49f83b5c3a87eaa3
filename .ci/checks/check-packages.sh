#!/usr/bin/env bash
# What people install: packs the crates, builds each from what its package holds, and runs the README's first example with that
# program. With PLIMSOLL_FULL=1 it also installs both programs from a clone, as `cargo install --git` does, and runs them again.
#
# Looks at what is committed, and at nothing else. Nothing is optimised, which would take minutes and show no more.
# CARGO_TARGET_DIR is honoured. Needs git, curl, and crates.io for what the crates depend on; they themselves need not be there.
set -Eeuo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly CRATES=(plimsoll plimsoll-cluster plimsoll-broker-core plimsoll-broker plimsoll-amqp plimsoll-client plimsoll-dashboard plimsoll-log plimsoll-command)
mkdir -p "${CARGO_TARGET_DIR:-target}"
CARGO_TARGET_DIR=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)
export CARGO_TARGET_DIR
# The same place each time: cargo keeps what it fetched by its address.
readonly CLONE=$CARGO_TARGET_DIR/clone/plimsoll
readonly PACKED=$CARGO_TARGET_DIR/debug/plimsoll
SCRATCH=$(mktemp -d)
readonly SCRATCH
trap 'rm -rf "$SCRATCH"' EXIT
trap 'echo "FAILED: line $LINENO: $BASH_COMMAND" >&2' ERR

# part NAME COMMAND…: says how long it took; what it said is shown if it fails.
part() {
    local name=$1 begin=$SECONDS code
    shift
    # Not `if ( … )`: there, bash would ignore the errors inside.
    set +e
    (
        set -e
        "$@"
    ) >"$SCRATCH/log" 2>&1
    code=$?
    set -e
    if ((code != 0)); then
        tail -n 60 "$SCRATCH/log"
        echo "FAILED: $name" >&2
        exit 1
    fi
    printf '%s: %d s\n' "$name" $((SECONDS - begin))
}

clone() {
    rm -rf "$CLONE"
    git clone --quiet "file://$PWD" "$CLONE"
}

# One command for all, so that each is built with the packages of the others.
pack() {
    local crate
    # Cargo keeps what it once unpacked of a version, and until that is released its files still change.
    for crate in "${CRATES[@]}"; do
        rm -rf "${CARGO_HOME:-$HOME/.cargo}"/registry/src/-*/"$crate"-[0-9]*
    done
    # It also takes their builds for fresh, since it expects that a registry's files never change.
    grep -ls '/registry/src/-' "$CARGO_TARGET_DIR"/debug/deps/*plimsoll*.d | while read -r listed; do
        listed=${listed##*-}
        rm -rf "$CARGO_TARGET_DIR"/debug/.fingerprint/plimsoll*-"${listed%.d}"
    done || true
    # Cargo builds each package to verify it, and leaves the program here. An older one must not pass for it.
    rm -f "$PACKED" "$PACKED-log"
    (cd "$CLONE" && cargo package --locked "${CRATES[@]/#/--package=}")
}

# Outside the checkout, whose settings would count in it.
install_command() {
    (cd "$SCRATCH" && cargo install --locked --git "file://$CLONE" --debug --root "$SCRATCH" plimsoll-command plimsoll-log)
}

# log_job PROGRAM: the main job of the engine's program.
log_job() {
    local data
    data=$(mktemp -d -p "$SCRATCH")
    seq 1000 | "$1" append "$data" numbers
    "$1" read "$data" numbers | cmp - <(seq 1000)
    "$1" verify "$data"
}

part "clone" clone
part "packages of ${CRATES[*]}" pack
part "main job, built from the packages" .ci/checks/main-job.sh "$PACKED"
part "the engine's program, built from the packages" log_job "$PACKED-log"
if [[ -n ${PLIMSOLL_FULL:-} ]]; then
    part "installation from git" install_command
    part "main job, installed from git" .ci/checks/main-job.sh "$SCRATCH/bin/plimsoll"
    part "the engine's program, installed from git" log_job "$SCRATCH/bin/plimsoll-log"
fi
