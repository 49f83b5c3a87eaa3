#!/usr/bin/env bash
# Tests the dashboard in headless Chromium, against brokers that the tests start.
#
#   .ci/checks/check-dashboard.sh PROGRAM [OPTIONS OF NODE]     for example: target/release/plimsoll --test-name-pattern=disk
#
# Needs node 20, chromium on PATH (or named in CHROMIUM), and the registry of npm. The test of a filled disk needs root.
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [OPTIONS OF NODE]}")
export PLIMSOLL
shift
cd "$ROOT/dashboard/tests/browser"

clean_up() {
    if [[ -n ${SMALL_DISK:-} ]]; then umount --lazy "$SMALL_DISK"; fi
}
unset SMALL_DISK

mkdir "$SCRATCH/disk"
if ((EUID == 0)) && mount -t tmpfs -o size=64m tmpfs "$SCRATCH/disk"; then
    export SMALL_DISK=$SCRATCH/disk
else
    skipped "the dashboard's banner on a filled disk: a tmpfs cannot be mounted"
fi

node_tools "$PWD"
TMPDIR=$SCRATCH node --test-reporter=spec "$@" all.js
