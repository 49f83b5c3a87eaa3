#!/usr/bin/env bash
# Upgrades a cluster of the last release to PROGRAM, one node at a time and under throttled load. Needs root, and that release's commit.
#
#   .ci/checks/check-upgrade.sh PROGRAM
#   .ci/checks/check-upgrade.sh --no-run     only builds the release
#
# The release is built once, and kept in target/tools. EARLIER may name a ready program.
# The exit code is 77 if this machine cannot run a cluster, or the clone lacks the commit.
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
(($# == 1)) || fail "usage: $0 PROGRAM | --no-run"
[[ $1 == --no-run || -x $1 ]] || fail "$1 is no program"
readonly RELEASE=f57e418b SKIPPED=77
readonly DIRECTORY=$TOOLS/release-$RELEASE

# Unoptimised and without scripts. It shares nothing with today's build.
build() (
    local flags=(--config profile.dev.debug=false --config profile.dev.build-override.debug=false) package
    for package in plimsoll plimsoll-broker plimsoll-cluster raft; do
        flags+=(--config "profile.dev.package.$package.opt-level=0")
    done
    mkdir -p "$SCRATCH/source" "$DIRECTORY" && cd "$SCRATCH/source" &&
        git -C "$ROOT" archive "$RELEASE" | tar -x &&
        CARGO_INCREMENTAL=0 cargo build --quiet --locked -p plimsoll-command --no-default-features --target-dir "$SCRATCH/target" "${flags[@]}" &&
        cp "$SCRATCH/target/debug/plimsoll" "$DIRECTORY"
)

if [[ -z ${EARLIER:-} ]]; then
    git -C "$ROOT" cat-file -e "$RELEASE^{commit}" || { skipped "upgrades: this clone lacks $RELEASE" && exit "$SKIPPED"; }
    install_once "$DIRECTORY" "$RELEASE" build || fail "$RELEASE cannot be built"
    export EARLIER=$DIRECTORY/plimsoll
fi
[[ $1 != --no-run ]] || exit 0

echo "from $RELEASE:"
python3 "$ROOT/tools/labs/clusterlab/brokers" "$1" upgrade --earlier "$EARLIER" --seconds 15 || exit
echo "from $RELEASE, under whole applications:"
"$ROOT/.ci/checks/check-applications.sh" "$1" upgrade
