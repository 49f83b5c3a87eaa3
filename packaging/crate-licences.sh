#!/usr/bin/env bash
# Prints the licence texts of all crates in the program. Fails if a crate has none.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export LC_ALL=C

manifests=$(cargo metadata --quiet --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" |
    grep -o '"manifest_path":"[^"]*' | cut -d '"' -f 4)
# Plimsoll's own crates are listed with their paths.
tree=(cargo tree --quiet --locked -p plimsoll-command --prefix none)
# A build dependency brings Luau's source. The package mlua-sys lacks the licence file of its repository, which is mlua's.
# Those of fxhash, maud and raft-proto lack theirs. They can be had under Apache-2.0, whose text is the same for all.
crates=$({ "${tree[@]}" --edges normal,no-proc-macro && "${tree[@]}" | grep '^luau0-src '; } |
    awk '!/ \(\/|^mlua-sys |^fxhash |^maud |^raft-proto / { print $1 "-" substr($2, 2) }' | sort -u)
for crate in $crates; do
    directory=$(dirname "$(grep -m 1 -F "/$crate/Cargo.toml" <<<"$manifests")")
    files=$(find "$directory" -type f -regextype posix-extended \
        -iregex '.*/((un)?licen[cs]e|copying|copyright|notice)[^/]*|.*/LICENSES/[^/]*' ! -name '*.rs' -printf '%P\n' | sort)
    if [[ $directory != */"$crate" || -z $files ]]; then
        echo "found no licence text of the crate $crate" >&2
        exit 1
    fi
    while read -r file; do
        printf '==== %s: %s\n\n%s\n\n' "$crate" "$file" "$(<"$directory/$file")"
    done <<<"$files"
done
printf '==== %s\n\n%s\n\n' 'fxhash, maud, raft-proto: Apache-2.0' "$(<LICENSE-APACHE)" 'uPlot, in the dashboard' "$(<dashboard/assets/uPlot.LICENSE)"
