#!/usr/bin/env bash
# Runs amqp/tests, which use pika, Celery and Dramatiq, and the integration suite of kombu. With PLIMSOLL_FULL=1 it also runs the tests of
# lapin, and those of clusters, which need an optimised program.
#
#   .ci/checks/check-amqp.sh PROGRAM
#   .ci/checks/check-amqp.sh PROGRAM differential    random programs beside RabbitMQ (micromamba); SEEDS=0:2000 runs more than 50
#   .ci/checks/check-amqp.sh PROGRAM partitions      bindings that change while nodes are cut off or paused (root)
#   .ci/checks/check-amqp.sh PROGRAM suites          the tests of three more clients, beside RabbitMQ (root, micromamba, Debian 12, a JDK)
#
# Needs python3 3.11 or later, openssl, and at first the registries of pip and cargo. The tests of full disks need root.
# shellcheck source=../../tools/testkit/shell/testkit.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
# shellcheck source=amqp-tools.sh
source "$ROOT/.ci/checks/amqp-tools.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM}")
export PLIMSOLL PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$ROOT/tools/testkit/python SKIPPED=$TARGET/skipped.txt

amqp_clients

cd "$ROOT/amqp/tests"
case ${2:-} in
differential)
    if rabbitmq; then
        "$VENV/bin/python" -W ignore -m unittest differential differential_import differential_streams
    else
        skipped "AMQP beside RabbitMQ: it needs micromamba, and conda-forge"
    fi
    exit
    ;;
partitions)
    if unshare --net --mount ip link add hub type bridge; then
        PYTHONPATH+=:$ROOT/tools/labs/clusterlab/brokers timeout 900 unshare --net --mount "$VENV/bin/python" -W ignore -m unittest partitions
    else
        skipped "AMQP through partitions: it needs network namespaces"
    fi
    exit
    ;;
suites)
    if ! { unshare --net javac -version && grep -qs bookworm /etc/apt/sources.list.d/debian.sources && rabbitmq; }; then
        skipped "the suites of AMQP clients: they need network namespaces, a JDK, Debian 12, and micromamba"
        exit
    fi
    export SUITES=$TOOLS/suites
    install_once "$SUITES" "$(cat suites/{install.sh,requirements.txt,Run.java,docker_client.py} | cksum)" suites/install.sh "$SUITES"
    against() { RESULTS=$SUITES/$1 timeout 3600 unshare --net "$VENV/bin/python" -W ignore -m unittest "suites.run.Against.$1"; }
    # RabbitMQ's results are kept.
    install_once "$SUITES/rabbitmq" "$(cat suites/run.py "$TOOLS/rabbitmq/.installed" | cksum)" against rabbitmq
    against plimsoll
    python3 suites/compare.py "$SUITES"/{rabbitmq,plimsoll} || fail "see the logs in $SUITES/plimsoll"
    exit
    ;;
?*) fail "expected differential, partitions or suites, not $2" ;;
esac

# The tests in lapin's package, in a crate of their own, with the versions that the benchmark uses.
readonly LAPIN=$TOOLS/lapin BENCH=$ROOT/benches/brokers
lapin_tests() {
    cargo test --quiet --manifest-path "$LAPIN/Cargo.toml" --target-dir "$LAPIN/target" "$@"
}
install_lapin() {
    local manifest
    manifest=$(cargo metadata --format-version 1 --locked --filter-platform "$(rustc --print host-tuple)" \
        --manifest-path "$BENCH/Cargo.toml" | grep -o '"manifest_path":"[^"]*/lapin-[^"]*' | cut -d '"' -f 4) &&
        mkdir -p "$LAPIN/tests" && cp "$BENCH/Cargo.lock" "$LAPIN" && cp "$ROOT/amqp/tests/lapin.toml" "$LAPIN/Cargo.toml" &&
        cp "${manifest%/*}"/tests/{connection,publisher_confirms,channel_closed_by_broker,tokio}.rs "$LAPIN/tests" && lapin_tests --no-run
}
export CARGO_PROFILE_DEV_DEBUG=false
[[ -z ${PLIMSOLL_FULL:-} ]] ||
    install_once "$LAPIN" "$(cat "$BENCH/Cargo.lock" "$ROOT/amqp/tests/lapin.toml" | cksum)" install_lapin ||
    fail "lapin's tests need cargo's registry"

# The tests often wait, so their files run side by side. All at once, they would starve those that have a real clock.
test_files() {
    local file running=0
    for file in test_*.py; do
        [[ -n ${PLIMSOLL_FULL:-} || $file != test_cluster* ]] || continue
        ((running++ < 2 * $(nproc))) || wait -n
        { timeout 600 "$VENV/bin/python" -W ignore -m unittest "$file" || touch "$SCRATCH/$file.failed"; } >"$SCRATCH/$file.log" 2>&1 &
    done
    wait
}
test_files &
readonly FILES=$!

code=0
serve "$PLIMSOLL" --data "$SCRATCH/data" --amqp 127.0.0.1:0
[[ $greeting =~ amqp://127.0.0.1:([0-9]+) ]] || fail "no address for AMQP in $greeting"
readonly PORT=${BASH_REMATCH[1]}
[[ -z ${PLIMSOLL_FULL:-} ]] || AMQP_ADDR=amqp://127.0.0.1:$PORT/%2f lapin_tests || code=1
cd "$VENV/kombu"
# The tests that are left out connect to a port that is not the broker's.
RABBITMQ_HOST=127.0.0.1 RABBITMQ_5672_TCP=$PORT timeout 600 "$VENV/bin/python" -m pytest --quiet --tb=short -W ignore \
    -c /dev/null -o 'python_classes=test_*' --rootdir . -p no:cacheprovider t/integration/test_py_amqp.py \
    -k 'not test_failed and not Failover' || code=1
stop TERM

wait "$FILES"
cd "$SCRATCH"
grep -H '^Ran ' test_*.log || true
# These come last, because the end of the output may be all that somebody sees.
shopt -s nullglob
for failed in *.failed; do
    code=1
    sed "s/^/${failed%.failed}: /" "${failed%.failed}.log"
done
((code == 0)) || fail "see the tests above"
