#!/usr/bin/env bash
# Runs whole applications on full disks, and through deploys, outages and rolling restarts: tools/labs/applab/README.md.
#
#   .ci/checks/check-applications.sh PROGRAM [short|all|outbox|rolling|upgrade|rabbitmq] [ARGUMENTS OF UNITTEST]
#
# Needs root, loop devices, mkfs.ext4, python3 3.11 or later, node, PostgreSQL, faketime, and at first the registries of pip and npm.
# shellcheck source=../../tools/testkit/shell/testkit.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
# shellcheck source=amqp-tools.sh
source "$ROOT/.ci/checks/amqp-tools.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [short|all|outbox|rolling|upgrade|rabbitmq] [ARGUMENTS OF UNITTEST]}")
export PLIMSOLL NODE_PROJECT=$SCRATCH SKIPPED=$TARGET/skipped.txt PYTHONDONTWRITEBYTECODE=1
export PYTHONPATH=$ROOT/tools/testkit/python:$ROOT/clients/python/src
[[ -z ${EARLIER:-} ]] || EARLIER=$(realpath -e "$EARLIER")
PATH+=:/usr/sbin:/sbin
cd "$ROOT/tools/labs/applab"

# .ci/run counts a step with this exit code as skipped.
skip() {
    skipped "the application test: it needs $1"
    exit 77
}

# No mount and no process outlives these namespaces.
isolated() { unshare --mount-proc --pid --kill-child "$@"; }

mkdir "$SCRATCH"/{tmp,node_modules}
{ truncate -s 8M "$SCRATCH/image" && mkfs.ext4 -q "$SCRATCH/image" && isolated mount -o loop "$SCRATCH"/{image,tmp}; } ||
    skip "root, loop devices and mkfs.ext4"

case ${2:-short} in
short) cases=(test_full_disk.Short test_ordinary.Deploy test_relay.{Rows,Groups,Refusals,Setup,Crashes} test_orders.Few) ;;
all) cases=(discover) ;;
outbox) cases=(test_relay test_orders) ;;
rolling)
    { command -v haproxy >/dev/null && debian_tool nginx nginx; } || skip "HAProxy and nginx"
    cases=(rolling.Unnoticed)
    ;;
upgrade)
    : "${EARLIER:?must name the program of a release}"
    command -v haproxy >/dev/null || skip HAProxy
    cases=(rolling.Upgrade)
    ;;
rabbitmq)
    rabbitmq || skip "micromamba, and conda-forge"
    cases=(compare) PYTHONPATH+=:$ROOT/amqp/tests
    ;;
*) fail "expected short, all, outbox, rolling, upgrade or rabbitmq, not $2" ;;
esac

readonly CLIENT=$TOOLS/node-client SOURCE=$ROOT/clients/node NODE_TOOLS=$ROOT/tools/lint/node_modules
build_client() {
    "$NODE_TOOLS/.bin/tsc" --project "$SOURCE" --noCheck --declaration false --typeRoots "$NODE_TOOLS/@types" --outDir "$CLIENT/dist" &&
        cp "$SOURCE/package.json" "$CLIENT"
}
amqp_clients
(cd "$ROOT" && node_tools tools/lint)
install_once "$CLIENT" "$(find "$SOURCE"/{src,*.json} -type f -exec cat {} + | cksum)" build_client
cp -r "$CLIENT" "$SCRATCH/node_modules/plimsoll-client"
cp app_node.mjs app_orders.mjs "$SCRATCH"

# Django and the drivers for PostgreSQL, in the versions of the clients' tests.
readonly DRIVERS=$TOOLS/drivers
for_python=$(grep -E '^(django==|psycopg\[|opentelemetry-sdk)' "$ROOT/clients/tests/requirements.txt")
for_node=$(grep '^pg@' "$ROOT/clients/tests/node/packages.txt")
install_drivers() {
    xargs "$VENV/bin/pip" install --target "$DRIVERS" <<<"$for_python" && npm install --prefix "$DRIVERS" --ignore-scripts "$for_node"
}
install_once "$DRIVERS" "$("$VENV/bin/python" --version) $for_python $for_node" install_drivers
ln -s "$DRIVERS/node_modules/pg" "$SCRATCH/node_modules"
PYTHONPATH+=:$DRIVERS

# The disks' images are in memory, because beside a build a sync can take seconds. The shell stays, to reap orphans.
# shellcheck disable=SC2016 # The inner shell expands them.
TMPDIR=$SCRATCH/tmp isolated bash -c 'mount -t tmpfs tmpfs "$TMPDIR" && "$@"; exit' - \
    "$VENV/bin/python" -u -W ignore -m unittest "${cases[@]}" "${@:3}" || fail "see the cases above"
