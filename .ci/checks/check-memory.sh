#!/usr/bin/env bash
# Runs brokers in control groups with small memory limits: tools/labs/memorylab/README.md.
#
#   .ci/checks/check-memory.sh PROGRAM [ARGUMENTS OF UNITTEST]
#
# Needs root, python3 3.11 or later, and at first the registry of pip.
# shellcheck source=../../tools/testkit/shell/testkit.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
# shellcheck source=amqp-tools.sh
source "$ROOT/.ci/checks/amqp-tools.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [ARGUMENTS OF UNITTEST]}")
export PLIMSOLL PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$ROOT/tools/testkit/python:$ROOT/amqp/tests
cd "$ROOT/tools/labs/memorylab"

if ! python3 -c 'import control_group; control_group.MemoryGroup(64).close()'; then
    skipped "the memory test: it needs root, and a control group with a memory limit"
    # .ci/run counts a step with this exit code as skipped.
    exit 77
fi
amqp_clients
ulimit -n "$(ulimit -Hn)"
"$VENV/bin/python" -u -W ignore -m unittest "${@:2}" || fail "see the cases above"
