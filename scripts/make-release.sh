#!/usr/bin/env bash
# Makes all files of a release from the last commit, with their checksums in SHA256SUMS: the crates, the static archive and its wheel,
# the Debian package, and the clients for Python and Node. It publishes nothing.
#
#   scripts/make-release.sh DIRECTORY
#
# The directory must be new or empty. Needs what packaging/static/build.py and packaging/build-deb.sh need, npm, and the registries.
source "$(dirname "${BASH_SOURCE[0]}")/../tools/testkit/shell/testkit.sh"
(($# == 1)) || fail "usage: $0 DIRECTORY"
output=$(realpath -m "$1")
[[ ! -e $output || -z $(ls -A "$output") ]] || fail "$output is not empty"
cd "$ROOT"
# A run of CI notes its groups in that file.
changed=$(git status --porcelain -- . ':!.ci/passed')
[[ -z $changed ]] || fail "commit these first: $changed"
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH
files=$SCRATCH/files
mkdir "$files"

# .ci/checks/check-packages.sh builds them.
published=$(cargo metadata --no-deps --format-version 1 |
    python3 -c 'import json, sys; print(*(crate["name"] for crate in json.load(sys.stdin)["packages"] if crate["publish"] != []))')
read -ra crates <<<"$published"
cargo package --quiet --locked --no-verify --target-dir "$SCRATCH/target" "${crates[@]/#/--package=}"
cp "$SCRATCH"/target/package/*.crate "$files"

# A copy keeps old build output out of the packages.
git archive HEAD clients/{node,python} | tar -x -C "$SCRATCH"
python_tools
(cd "$SCRATCH/clients/python" && "$PYTHON_TOOLS/python" -c 'import sys
from flit_core import buildapi
buildapi.build_sdist(sys.argv[1])
buildapi.build_wheel(sys.argv[1])' "$files")
(cd "$SCRATCH/clients/node" && npm ci --ignore-scripts --include=dev && npm pack --pack-destination "$files") >/dev/null

cargo build --locked --release
packaging/build-deb.sh "$TARGET/release/plimsoll" "$files" >/dev/null
packaging/static/build.py "$files" >/dev/null

# Only a whole release gets there.
(cd "$files" && sha256sum -- * >"$SCRATCH/SHA256SUMS")
mkdir -p "$output"
mv "$files"/* "$SCRATCH/SHA256SUMS" "$output"
cat "$output/SHA256SUMS"
