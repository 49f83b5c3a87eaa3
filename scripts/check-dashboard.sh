#!/usr/bin/env bash
# Tests the dashboard in headless Chromium, against brokers that the tests start.
#
#   scripts/check-dashboard.sh PROGRAM [OPTIONS OF NODE]     for example: target/release/plimsoll --test-name-pattern=disk
#
# Needs node 20, chromium on PATH (or named in CHROMIUM), and the registry of npm. The test of a filled disk needs root.
set -euo pipefail
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [OPTIONS OF NODE]}")
export PLIMSOLL
shift
cd "$(dirname "${BASH_SOURCE[0]}")/.."

SCRATCH=$(mktemp -d)
readonly SCRATCH
clean_up() {
    if [[ -n ${SMALL_DISK:-} ]]; then umount --lazy "$SMALL_DISK"; fi
    rm -rf "$SCRATCH"
}
unset SMALL_DISK
trap clean_up EXIT

mkdir "$SCRATCH/disk"
if ((EUID == 0)) && mount -t tmpfs -o size=64m tmpfs "$SCRATCH/disk"; then
    export SMALL_DISK=$SCRATCH/disk
else
    mkdir -p "${CARGO_TARGET_DIR:-target}"
    echo "SKIPPED the dashboard's banner on a filled disk: a tmpfs cannot be mounted" | tee -a "${CARGO_TARGET_DIR:-target}/skipped.txt"
fi

cd dashboard/tests/browser
npm ci --prefer-offline --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
TMPDIR=$SCRATCH node --test-reporter=spec "$@" all.js
