#!/usr/bin/env bash
# Looks for known vulnerabilities in the crates that Plimsoll uses. It needs their database from the network, so .ci/run leaves it out.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
.ci/checks/install-cargo-tools.sh cargo-deny
cargo deny --workspace check advisories
