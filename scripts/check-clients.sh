#!/usr/bin/env bash
# Packs the clients for Python and Node, installs the packages, checks their types, and runs clients/tests with each.
#
#   scripts/check-clients.sh PROGRAM [ARGUMENTS OF UNITTEST]     for example: target/release/plimsoll -k restart
#
# Uses the python3 and the node on PATH. Needs openssl, and the registries of pip and npm for the build tools.
source "$(dirname "${BASH_SOURCE[0]}")/../tools/testkit/shell/testkit.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [ARGUMENTS OF UNITTEST]}")
shift
cd "$ROOT"
export PLIMSOLL PYTHONDONTWRITEBYTECODE=1

check_python() {
    python_tools
    python3 -m venv --without-pip venv
    # Pip builds the wheel from the source package, so a file that either lacks is noticed.
    (cd ../clients/python && "$PYTHON_TOOLS/python" -c 'import flit_core.buildapi as api; api.build_sdist(".")')
    "$PYTHON_TOOLS/pip" install --prefix venv --no-index --no-build-isolation ../clients/python/plimsoll_client-*.tar.gz
    cp "$ROOT/clients/tests/driver.py" .
    "$PYTHON_TOOLS/mypy" --strict --python-executable venv/bin/python ../clients/python/src
    "$PYTHON_TOOLS/mypy" --strict --python-executable venv/bin/python driver.py
    run_tests "$PWD/venv/bin/python" "$PWD/driver.py" python_only.py "$@"
}

check_node() {
    local tools=$SCRATCH/clients/node/node_modules
    (cd ../clients/node && npm ci --ignore-scripts && npm pack)
    echo '{}' >package.json
    npm install --offline ../clients/node/plimsoll-client-*.tgz
    cp "$ROOT/clients/tests/driver.mts" .
    "$tools/.bin/tsc" --strict --module nodenext --lib es2022 --typeRoots "$tools/@types" --types node driver.mts
    run_tests python3 "$PWD/driver.mjs" node_only.py "$@"
}

# run_tests PYTHON DRIVER ARGUMENTS…
run_tests() {
    cd "$ROOT/clients/tests"
    DRIVER=$2 PYTHONPATH=$ROOT/tools/testkit/python timeout 300 "$1" -m unittest test_*.py "${@:3}"
}

version=$("$PLIMSOLL" --version | cut -d ' ' -f 2)
if ! grep -qxF "version = \"$version\"" clients/python/pyproject.toml ||
    ! grep -qF "\"version\": \"$version\"" clients/node/package.json; then
    fail "both clients must have the broker's version, $version"
fi

# A copy keeps old build output out of the packages, and new output out of the checkout.
git ls-files -z --cached --others --exclude-standard clients 'LICENSE-*' | xargs -0 cp --parents -t "$SCRATCH"
declare -A checks
for language in python node; do
    mkdir "$SCRATCH/$language"
    (
        cd "$SCRATCH/$language"
        "check_$language" "$@"
    ) >"$SCRATCH/$language.log" 2>&1 &
    checks[$language]=$!
done
code=0
for language in python node; do
    wait "${checks[$language]}" || code=1
    sed "s/^/$language: /" "$SCRATCH/$language.log"
done
exit "$code"
