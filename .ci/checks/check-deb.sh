#!/usr/bin/env bash
# Builds the Debian package, unpacks it, checks its unit and links, and runs the main job with its program. Takes seconds, and needs
# no root. .ci/checks/check-installation.sh really installs it.
#
#   .ci/checks/check-deb.sh PROGRAM
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
program=$(realpath -e "${1:?usage: $0 PROGRAM}")
cd "$ROOT"
tree=$SCRATCH

package=$(packaging/build-deb.sh "$program" "$tree")
dpkg-deb --extract "$package" "$tree"
zgrep -A 9 '^==== tokio-[0-9]' "$tree/usr/share/doc/plimsoll/crate-licences.gz" | grep Copyright >/dev/null
.ci/checks/check-docs.py "$tree/usr/share/doc/plimsoll"
.ci/checks/main-job.sh "$tree/usr/bin/plimsoll"

if command -v systemd-analyze >/dev/null; then
    sed "s|=/usr/bin/plimsoll|=$tree/usr/bin/plimsoll|" "$tree/lib/systemd/system/plimsoll.service" >"$tree/plimsoll.service"
    # Without --recursive-errors, an unknown key is only a warning.
    systemd-analyze verify --man=no --recursive-errors=no "$tree/plimsoll.service"
else
    skipped "the unit of the Debian package: systemd-analyze is missing"
fi
