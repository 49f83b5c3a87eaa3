#!/usr/bin/env bash
# Runs a counted sample of each lab and of the simulator, unoptimised. Its sizes and seeds are the same on every machine and day.
#
#   .ci/checks/sample-labs.sh --no-run     builds the labs, on top of `cargo test --workspace --no-run`
#   .ci/checks/sample-labs.sh PROGRAM      runs them as they were built, and calls no cargo
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
(($# == 1)) || fail "usage: $0 PROGRAM | --no-run"
if [[ $1 == --no-run ]]; then
    cd "$ROOT"
    # `cargo build` would choose other features, and compile the product again.
    cargo test --workspace --no-run --test lab --test sim
    exit
fi
PROGRAM=$(realpath -e "$1")
readonly PROGRAM LABS=$TARGET/debug SEED=1000000 SKIPPED=77
for lab in faultlab brokerlab clusterlab brokersim; do
    [[ -x $LABS/$lab ]] || fail "$lab is not built: run $0 --no-run"
done
cd "$ROOT"
passed=0 not_run=0 failed=()
TIMEFORMAT='%0R s; processor: %0U s user, %0S s system'

# sample COMMAND…: the time limit only ends one that hangs.
sample() {
    local name=${*#"$LABS/"} code=0
    printf '\n%s\n' "$name"
    time timeout --kill-after=30 600 "$@" || code=$?
    case $code in
    0) passed=$((passed + 1)) ;;
    "$SKIPPED") not_run=$((not_run + 1)) && skipped "$name: this machine cannot run it" ;;
    *) failed+=("$name;") ;;
    esac
}

# It replays the stored cases first, and writes new ones beside them.
rm -rf "$TARGET/faultlab-cases" && cp -r tools/labs/faultlab/tests/regressions "$TARGET/faultlab-cases"
sample "$LABS/faultlab" lives --nodes 100 --seed "$SEED" --threads 1 --cases "$TARGET/faultlab-cases"
sample "$LABS/faultlab" mutants ConfirmedBeforeSync --clean --threads 1

sample "$LABS/clusterlab" runs --runs 20 --seed "$SEED"
sample "$LABS/clusterlab" runs --runs 3 --seed "$SEED" --disks engine
mapfile -t seeds <tools/labs/clusterlab/tests/failed-seeds.txt
for seed in "${seeds[@]}"; do
    sample "$LABS/clusterlab" runs --runs 1 --seed "$seed"
done

sample "$LABS/brokersim" runs --runs 2 --seed "$SEED"
sample "$LABS/brokersim" runs --single --runs 6 --seed "$SEED"
sample "$LABS/brokersim" run 12 --single --small --scene restarts --features topics
sample "$LABS/brokersim" run 3 --single --small --scene flipped-bits --features topics
for seed in 12 936; do
    sample "$LABS/brokersim" run "$seed" --single --features topics
done
sample "$LABS/brokersim" run 223 --small --scene storm --features topics
sample "$LABS/brokersim" mutants failover_forgets_windows read_skips_ahead

# Kills by the clock would be more on a slow machine. So this has only the one at its end, and B11 has three.
PLIMSOLL_BIN=$PROGRAM sample "$LABS/brokerlab" million --messages 3000 --publishers 4 --consumers 4 --depth 300 --lines 32 --kill-every 0
PLIMSOLL_BIN=$PROGRAM sample "$LABS/brokerlab" small --only B11

sample python3 tools/labs/clusterlab/brokers "$PROGRAM" handovers --rounds 2

printf '\nsamples: %d passed, %d failed, %d skipped\n' "$passed" "${#failed[@]}" "$not_run"
((${#failed[@]} == 0)) || fail "${failed[*]}"
