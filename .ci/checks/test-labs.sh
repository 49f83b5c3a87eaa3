#!/usr/bin/env bash
# The second tier of tests: the three labs, the broker simulator, small file systems and control groups, whole crash sweeps, and the slow
# tests that the first tier ignores. What needs root or a missing tool is skipped, and named at the end. `.ci/checks/install-packages.sh`
# installs the tools.
#
#   .ci/checks/test-labs.sh [PARTS OF TEST NAMES]     for example: steps:: lives::
#   .ci/checks/test-labs.sh --no-run                  only builds
#   .ci/checks/test-labs.sh --part PART …             engine, raft or broker; only the last one builds the broker
#
# The broker lab tests the program that PLIMSOLL_BIN names, or else a release build.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
readonly TARGET_DIR=${CARGO_TARGET_DIR:-target}

part=all
if [[ ${1:-} == --part ]]; then
    part=${2:-}
    shift 2 || true
fi
readonly ENGINE='package(faultlab) | package(engine-tests)' RAFT='package(clusterlab)'
targets=(--lib --test lab --test sim --test mounts --test engine --test broker)
case $part in
all) filter='all()' ;;
engine) filter=$ENGINE targets=(--test lab --test mounts --test engine) ;;
raft) filter=$RAFT targets=(--test lab) ;;
# With the unit tests of all labs, because `--lib` builds the broker.
broker) filter="kind(lib) | not ($ENGINE | $RAFT)" ;;
*) echo "--part takes engine, raft or broker" >&2 && exit 2 ;;
esac

cargo nextest --version >/dev/null 2>&1 || .ci/checks/install-cargo-tools.sh cargo-nextest
mkdir -p "$TARGET_DIR"
touch "$TARGET_DIR/skipped.txt"
known=$(wc -l <"$TARGET_DIR/skipped.txt")
code=0

# Each part names all packages, so that the features are the same and the parts share their builds.
optimised() {
    PLIMSOLL_SWEEP=1 cargo nextest run --cargo-profile lab -p faultlab -p brokerlab -p clusterlab -p brokersim -p engine-tests -p broker-tests \
        "${targets[@]}" --run-ignored all --no-tests pass "$@" || code=1
}

if [[ $part == engine || $part == raft || $* == --no-run ]]; then
    optimised -E "$filter" "$@"
else
    [[ -n ${PLIMSOLL_BIN:-} ]] || cargo build --release
    PLIMSOLL_BIN=$(realpath -e "${PLIMSOLL_BIN:-$TARGET_DIR/release/plimsoll}")
    export PLIMSOLL_BIN
    optimised -E "$filter" "$@"
    # Once more, with every append that can going through the journal. The full-disk test chooses that by itself.
    BROKER_ALWAYS_JOURNAL=1 optimised -E 'binary(broker) - test(/^full_disk::/)' "$@"
    # The other slow tests, as the first tier has built them.
    cargo nextest run --workspace --run-ignored only --no-tests pass \
        -E 'not (binary_id(engine-tests::engine) | binary_id(broker-tests::broker))' "$@" || code=1
fi
tail -n "+$((known + 1))" "$TARGET_DIR/skipped.txt"
exit "$code"
