#!/usr/bin/env bash
# Installs the cargo commands that .ci/run uses, in fixed versions, where they are not there in these.
set -euo pipefail

install() {
    local name=$1 version=$2 found
    found=$(cargo "${name#cargo-}" --version 2>/dev/null || true)
    if [[ $found == "$name $version" ]]; then
        echo "$found is there"
    else
        # They run for seconds, and optimising them takes minutes.
        CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
            cargo install --locked "$name" --version "$version"
    fi
}

install cargo-deny 0.20.2
install cargo-fuzz 0.13.2
