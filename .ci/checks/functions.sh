# shellcheck shell=bash
# The checks of .ci/run that have no script of their own.

readonly COMPARISON=(--manifest-path benches/compare/Cargo.toml --target-dir "$TARGET_DIR")
readonly BROKERS=(--manifest-path benches/brokers/Cargo.toml --locked --no-default-features --target-dir "$TARGET_DIR")

toolchain() {
    cargo --version
    cargo fmt --version || rustup component add rustfmt
    cargo clippy --version || rustup component add clippy
    .ci/checks/install-cargo-tools.sh cargo-deny
}

# The fuzz targets are not in the workspace.
format() {
    cargo fmt --all --check
    cargo fmt --manifest-path fuzz/Cargo.toml --check
}

# Cargo reads every member of the workspace, also those that the image does not build.
image_sources() {
    local copy=$SCRATCH/image patterns
    mapfile -t patterns < <(sed -n 's/^!/:(glob)/p' .dockerignore)
    mkdir "$copy"
    git ls-files -z -- "${patterns[@]}" | xargs -0 cp --parents -t "$copy"
    cargo tree --locked --manifest-path "$copy/tools/plimsoll/Cargo.toml" --depth 0
}

# What the README's first commands need to build.
first_builds() {
    local line tree=(cargo tree --locked --edges "normal,build" --prefix none)
    for line in '-p plimsoll-log -- demo' '-p plimsoll-command --no-default-features -- serve'; do
        grep -qF "cargo run $line" README.md
    done
    "${tree[@]}" -p plimsoll-log >"$SCRATCH/engine"
    "${tree[@]}" -p plimsoll-command --no-default-features >"$SCRATCH/trial"
    # The crate cc compiles C, and Luau is written in C++.
    if grep -E '^(plimsoll-broker|cc )' "$SCRATCH/engine" || grep -E '^(mlua|luau|sqlx)' "$SCRATCH/trial"; then
        echo "a first command needs those crates"
        return 1
    fi
}

# The README's command. A test that hangs must fail here and not at the end of the machine's time.
first_tier() {
    timeout --kill-after=30 2400 cargo test --workspace --no-fail-fast 2>&1 | tee "$SCRATCH/tests.log"
}

lints() {
    cargo clippy --workspace --all-targets -- -D warnings
    # The second tier, which `--all-targets` leaves out.
    cargo clippy --workspace --test lab --test sim --test mounts -- -D warnings
    # Without what the tests switch on, and without scripts.
    cargo clippy -p plimsoll -p plimsoll-command --no-default-features -- -D warnings
    # Without the client, which the command switches on.
    cargo clippy -p plimsoll-log -- -D warnings
}

documentation() {
    RUSTDOCFLAGS=-Dwarnings cargo doc --workspace --no-deps
}

# lab NAME SECONDS ARGUMENTS…: runs a lab as the second tier has built it, and ends it ten minutes after its time.
lab() {
    timeout --kill-after=30 $(($2 + 600)) "$TARGET_DIR/lab/$1" "${@:3}"
}

# The runs are counted, so that a faster machine does not judge a change by other seeds.
simulated_clusters() {
    lab clusterlab $((CLUSTER_RUNS / 10)) runs --runs "$CLUSTER_RUNS" --seed "$LIVES_SEED"
    lab clusterlab 10 runs --disks engine --runs 250 --seed "$LIVES_SEED"
}

# Whole brokers in network namespaces. The machine may be busy, so it is not judged for how long service stops.
brokers_in_a_cluster() {
    python3 tools/labs/clusterlab/brokers "$PROGRAM" faults --rounds 4 --untimed
    python3 tools/labs/clusterlab/brokers "$PROGRAM" small-disk --sync-after 6
}

# These mostly wait.
cluster_faults() {
    python3 tools/labs/clusterlab/brokers "$PROGRAM" full-disks --seconds 15
    python3 tools/labs/clusterlab/brokers "$PROGRAM" damage --seconds 25
    python3 tools/labs/clusterlab/brokers "$PROGRAM" handovers --rounds 5
    python3 tools/labs/clusterlab/brokers "$PROGRAM" broken-link
    python3 tools/labs/clusterlab/brokers "$PROGRAM" leaving
    python3 tools/labs/clusterlab/brokers "$PROGRAM" stuck-messages
    python3 tools/labs/clusterlab/brokers "$PROGRAM" throttles --rounds 3 --untimed
    python3 tools/labs/clusterlab/brokers "$PROGRAM" new-secret --untimed
    python3 tools/labs/clusterlab/brokers "$PROGRAM" new-addresses --untimed
    python3 tools/labs/clusterlab/brokers "$PROGRAM" restart-behind --gib 0.1 --untimed
}

# The smallest disks that each file system allows, and large ones.
retries_on_full_disks() {
    local disk disks=(ext4:64M xfs:300M ext4:20G xfs:20G)
    if mkfs.xfs -qN -n parent=1 -d "file,name=$SCRATCH/xfs,size=300m" &>/dev/null; then
        disks+=(xfs-parent:300M)
    else
        echo "SKIPPED retries on XFS with parent pointers: mkfs.xfs is older than 6.10" >>"$TARGET_DIR/skipped.txt"
    fi
    for disk in "${disks[@]}"; do
        python3 tools/labs/clusterlab/brokers "$PROGRAM" retries --nodes 1 --fs "${disk%:*}" --disk "${disk#*:}"
    done
    python3 tools/labs/clusterlab/brokers "$PROGRAM" retries --nacks 300000
}

memory_limits() {
    .ci/checks/check-memory.sh "$PROGRAM"
    JOBS=2000000 .ci/checks/check-memory.sh "$PROGRAM" outage
}

guides() {
    EXAMPLES=$TARGET_DIR/debug/examples scripts/broker-transcript.sh "$PROGRAM"
}

# The client's examples, which the first tier has built, and the command, with a broker at $1.
client_programs() {
    seq 100 | "$TARGET_DIR/debug/examples/produce" "$1" numbers
    "$TARGET_DIR/debug/examples/consume" "$1" numbers | tee "$SCRATCH/consumed"
    grep -qx '100 done, 0 given back' "$SCRATCH/consumed"
    "$PROGRAM" queue --url "$1" show numbers
}

# What the README has first: a broker, and the four lines that it prints.
main_job() {
    local dir=$SCRATCH/main-job code=0 tries
    mkdir "$dir"
    # The loop below may look before the broker's shell has made it.
    touch "$dir/greeting"
    "$PROGRAM" serve --examples --data "$dir/data" --listen 127.0.0.1:0 >"$dir/greeting" 2>"$dir/log" &
    broker=$!
    # Whatever fails below, the broker does not stay.
    trap 'kill -KILL "$broker" 2>/dev/null || true' EXIT
    for ((tries = 0; tries < 300; tries++)); do
        sed -n '/^Try it:$/,$s/^  //p' "$dir/greeting" >"$dir/lines"
        (($(wc -l <"$dir/lines") < 4)) || break
        kill -0 "$broker" 2>/dev/null || break
        sleep 0.1
    done
    cat "$dir/greeting" "$dir/log"
    (($(wc -l <"$dir/lines") == 4))
    # The README shows the same ones.
    sed 's/127\.0\.0\.1:[0-9]*/127.0.0.1:7272/' "$dir/lines" | while IFS= read -r line; do
        grep -qF -- "$line" README.md || {
            echo "not in README.md: $line"
            return 1
        }
    done
    timeout 60 bash -euo pipefail "$dir/lines" 2>"$dir/curl" | tee "$dir/said" || {
        cat "$dir/curl"
        return 1
    }
    local expected
    for expected in '"result":"created"' '"duplicate":false' '"payload":"hello"' '"result":"done"'; do
        grep -qF "$expected" "$dir/said" || {
            echo "nothing said $expected"
            return 1
        }
    done
    client_programs "$(sed -n '1s/.* at //p' "$dir/greeting")"
    kill -TERM "$broker"
    wait "$broker" || code=$?
    trap - EXIT
    echo "ended with exit code $code"
    ((code == 0))
}

# The engine by itself.
append_and_read() {
    local data=$SCRATCH/data text=Cargo.lock
    "$PROGRAM" append "$data" access <"$text"
    "$PROGRAM" read "$data" access >"$SCRATCH/read"
    cmp "$text" "$SCRATCH/read"
    # A second life appends behind the first.
    "$PROGRAM" append "$data" access <"$text"
    "$PROGRAM" read "$data" access >"$SCRATCH/read"
    cat "$text" "$text" | cmp - "$SCRATCH/read"
    echo "read back what was appended: 2 x $(wc -l <"$text") lines"
}

# Each file of a release has its checksum and both licences.
release_files() {
    local file names
    scripts/make-release.sh "$SCRATCH/release"
    cd "$SCRATCH/release" || return
    sha256sum --check --quiet SHA256SUMS
    for file in *.crate *.tar.gz *.tgz *.whl; do
        if [[ $file == *.whl ]]; then names=$(python3 -m zipfile --list "$file"); else names=$(tar -tf "$file"); fi
        [[ $names == *LICENSE-MIT* && $names == *LICENSE-APACHE* ]] || { echo "$file lacks a licence" && false; }
    done
    names=$(tar -tf plimsoll-[0-9]*.crate)
    if grep -E '^[^/]*/(\.ci|broker|clients|packaging|scripts|tools)/' <<<"$names"; then
        echo "those files are not the engine's"
        return 1
    fi
}

# cargo_fuzz COMMAND ARGUMENTS…
cargo_fuzz() {
    .ci/checks/install-cargo-tools.sh cargo-fuzz
    # Short runs gain less from optimising, and from line numbers, than those cost.
    local -x CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_DEBUG=false
    # The nightly compiler instruments for the address sanitizer too; the stable one has no run-time library for it.
    if cargo +nightly --version >/dev/null 2>&1; then
        cargo +nightly fuzz "$1" --codegen-units 16 "${@:2}"
    else
        RUSTC_BOOTSTRAP=1 cargo fuzz "$1" --codegen-units 16 -s none "${@:2}"
    fi
}

# fuzz TARGET [OPTIONS OF THE BUILD…]
fuzz() {
    local target=$1 log=$SCRATCH/fuzz-$1
    local inputs=("fuzz/corpus/$target")
    mkdir -p "${inputs[0]}"
    if [[ -d fuzz/seeds/$target ]]; then
        inputs+=("fuzz/seeds/$target")
    fi
    if ! cargo_fuzz run "${@:2}" "$target" "${inputs[@]}" -- -max_total_time="$FUZZ_SECONDS" -seed="$FUZZ_SEED" -timeout=20 -print_final_stats=1 >"$log" 2>&1; then
        grep -m 1 -A 4 -E 'panicked at|ERROR: ' "$log" || true
        tail -n 120 "$log"
        return 1
    fi
    grep -E '^(stat::number_of_executed_units|stat::average_exec_per_sec|Done )' "$log"
}

openraft_store() {
    local example=(--manifest-path examples/openraft/Cargo.toml)
    cargo fmt "${example[@]}" --check
    example+=(--locked --target-dir "$TARGET_DIR/openraft")
    cargo clippy "${example[@]}" --all-targets -- -D warnings
    cargo test "${example[@]}"
}

# The benchmarks are outside the workspace, so no other step looks at them. With its peers this one is only checked: to link them
# takes minutes.
comparison() {
    cargo fmt --manifest-path benches/compare/Cargo.toml --all --check
    cargo clippy "${COMPARISON[@]}" --workspace --all-targets -- -D warnings
    cargo clippy "${COMPARISON[@]}" --no-default-features --all-targets -- -D warnings
    cargo test "${COMPARISON[@]}" --no-default-features
    cargo run "${COMPARISON[@]}" --no-default-features -- --quick --only single-1k --systems plimsoll,floor --rounds 1 \
        --dir "$SCRATCH/comparison" --out "$SCRATCH/comparison"
}

# Without the peers' clients. It also checks that every message arrives once.
brokers() {
    cargo fmt --manifest-path benches/brokers/Cargo.toml --check
    cargo clippy "${BROKERS[@]}" --all-targets -- -D warnings
    cargo test "${BROKERS[@]}"
    cargo run "${BROKERS[@]}" -- --quick --only flow-16,drain,topic-3 --plimsoll "$PROGRAM" --dir "$SCRATCH"
}
