#!/usr/bin/env bash
# Measures this engine beside that of an earlier commit, in the turns of one run of benches/compare.
#
#   benches/features/compare-engines.sh COMMIT [OPTIONS OF plimsoll-compare]
#   benches/features/compare-engines.sh 06809b9 --quick --rounds 21
#
# Both engines are linked into a copy of that program. TMPDIR picks the disk. Needs git and python3.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
if (($# == 0)) || ! commit=$(git rev-parse --quiet --verify "$1^{commit}"); then
    echo "usage: benches/features/compare-engines.sh COMMIT [OPTIONS OF plimsoll-compare]" >&2
    exit 2
fi
shift
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/earlier" "$scratch/compare"
git archive "$commit" | tar -x -C "$scratch/earlier"
# One lock file cannot hold two packages of one name and version.
sed -i '0,/^version = .*/s//version = "0.0.1"/' "$scratch/earlier/Cargo.toml"
cp -r benches/compare/{Cargo.toml,Cargo.lock,src,slowsync} "$scratch/compare"
ln -s "$PWD" "$scratch/present"

cd "$scratch/compare"
sed -i 's|^plimsoll = .*|plimsoll = { path = "../present" }\nearlier = { package = "plimsoll", path = "../earlier" }|' Cargo.toml
sed -e 's/plimsoll::/earlier::/g' -e 's/"plimsoll\([-"]\)/"earlier\1/g' src/systems/plimsoll.rs >src/systems/earlier.rs
# Of each engine, only the variant with its default options.
sed -i -e 's/^mod plimsoll;/mod earlier;\n&/' \
    -e 's/all.extend(plimsoll::systems());/all.extend([plimsoll::systems().remove(0), earlier::systems().remove(0)]);/' src/systems/mod.rs
cargo build --quiet --release --no-default-features --target-dir target
sync
target/release/plimsoll-compare --systems plimsoll,earlier --dir "$scratch/data" --out "$scratch/out" "$@" >&2

python3 - "$scratch/out/results.csv" <<'PYTHON'
import collections, csv, statistics, sys

rows = collections.defaultdict(lambda: collections.defaultdict(dict))
for row in csv.DictReader(open(sys.argv[1])):
    engine, _, point = row["system"].partition(",")
    rows[row["workload"] + point, row["unit"]][row["round"]][engine] = float(row["value"])
print("this engine, as a ratio to the earlier one: median of the rounds, and quartiles")
for (name, unit), rounds in rows.items():
    ratios = [both["plimsoll"] / both["earlier"] for both in rounds.values() if len(both) == 2]
    low, middle, high = statistics.quantiles(ratios * (2 if len(ratios) == 1 else 1), n=4, method="inclusive")
    print(f"{name:<24}{unit:<11}{middle:.2f} ({low:.2f} to {high:.2f})")
PYTHON
