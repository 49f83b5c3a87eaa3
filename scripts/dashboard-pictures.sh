#!/usr/bin/env bash
# Makes the pictures of docs/operating/dashboard.md from a broker with made-up traffic.
#
#   scripts/dashboard-pictures.sh PROGRAM [SECONDS]
#
# The traffic runs for 600 seconds by default, which fills the charts. Needs what scripts/check-dashboard.sh needs, but not root.
set -euo pipefail
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [SECONDS]}")
export PLIMSOLL
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly PICTURES=$PWD/docs/pictures
mkdir -p "$PICTURES"
cd dashboard/tests/browser
npm ci --prefer-offline --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
node pictures.js "$PICTURES" "${2:-600}"
