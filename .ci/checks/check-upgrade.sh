#!/usr/bin/env bash
# Upgrades a cluster of each release to PROGRAM, one node at a time and under throttled load. Needs root, and the releases' commits.
#
#   .ci/checks/check-upgrade.sh PROGRAM
#   .ci/checks/check-upgrade.sh --no-run     only builds the releases
#
# The releases are built once, and kept in target/tools. A variable such as RELEASE_24d5fc9 may name a ready program.
# The exit code is 77 if this machine cannot run a cluster, or the clone lacks a commit.
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
(($# == 1)) || fail "usage: $0 PROGRAM | --no-run"
[[ $1 == --no-run || -x $1 ]] || fail "$1 is no program"
# Those with clusters. The nodes of 2173a34 have no RPC, so only they reach the modules named `legacy`.
readonly RELEASES=(f57e418b a2ae316 24d5fc9 2173a34) SKIPPED=77

# build COMMIT DIRECTORY: unoptimised and without scripts. The releases share their dependencies, and nothing with today's build.
build() (
    local flags=(--config profile.dev.debug=false --config profile.dev.build-override.debug=false) package
    for package in plimsoll plimsoll-broker plimsoll-cluster raft; do
        flags+=(--config "profile.dev.package.$package.opt-level=0")
    done
    # With the times of the commit, cargo would take one release's crates for those of the next.
    rm -rf "$SCRATCH/source" && mkdir -p "$SCRATCH/source" "$2" && cd "$SCRATCH/source" &&
        git -C "$ROOT" archive "$1" | tar -x --touch &&
        CARGO_INCREMENTAL=0 cargo build --quiet --locked -p plimsoll-command --no-default-features --target-dir "$SCRATCH/target" "${flags[@]}" &&
        cp "$SCRATCH/target/debug/plimsoll" "$2"
)

declare -A programs
for release in "${RELEASES[@]}"; do
    ready=RELEASE_$release directory=$TOOLS/release-$release
    programs[$release]=${!ready:-$directory/plimsoll}
    if [[ -z ${!ready:-} ]]; then
        git -C "$ROOT" cat-file -e "$release^{commit}" || { skipped "upgrades: this clone lacks $release" && exit "$SKIPPED"; }
        install_once "$directory" "$release" build "$release" "$directory" || fail "$release cannot be built"
    fi
done
[[ $1 != --no-run ]] || exit 0

for release in "${RELEASES[@]}"; do
    echo "from $release:"
    python3 "$ROOT/tools/labs/clusterlab/brokers" "$1" upgrade --earlier "${programs[$release]}" --seconds 15 || exit
done
echo "from ${RELEASES[0]}, under whole applications:"
EARLIER=${programs[${RELEASES[0]}]} "$ROOT/.ci/checks/check-applications.sh" "$1" upgrade || exit
