#!/usr/bin/env bash
# Installs the cargo commands that .ci/run uses, where they are missing or older. Takes conda-forge's builds if micromamba is
# there, and else compiles them. Arguments such as cargo-deny choose among them.
set -euo pipefail
readonly CARGO_DIR=${CARGO_HOME:-$HOME/.cargo}

# is_there NAME VERSION: in this version or a later one.
is_there() {
    local found
    read -r _ found _ < <(cargo "${1#cargo-}" --version 2>/dev/null) && printf '%s\n' "$2" "$found" | sort --version-sort --check=quiet
}

download() {
    local prefix=$CARGO_DIR/conda/$1-$2
    command -v micromamba >/dev/null &&
        micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$1=$2" &&
        mkdir -p "$CARGO_DIR/bin" && ln -sf "$prefix/bin/$1" "$CARGO_DIR/bin/$1"
}

# They run for seconds, and optimising them takes minutes.
compile() {
    CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
        cargo install --quiet --force --locked "$1" --version "$2"
}

declare -A versions=([cargo-nextest]=0.9.132 [cargo-deny]=0.19.0 [cargo-fuzz]=0.13.2)
(($# > 0)) || set -- "${!versions[@]}"
for tool in "$@"; do
    version=${versions[$tool]}
    # Neither conda-forge nor Debian 12 has cargo-fuzz.
    is_there "$tool" "$version" || { [[ $tool != cargo-fuzz ]] && download "$tool" "$version"; } || compile "$tool" "$version"
    cargo "${tool#cargo-}" --version | sed -n 1p
done
