#!/usr/bin/env bash
# Builds the Debian package from a program that was built for this machine, and prints the
# package's path.
#
#   packaging/build-deb.sh PROGRAM DIRECTORY
#
#   REVISION            the package's revision (1)
#   MAINTAINER          "Name <address>" (the author of the last commit)
#   SOURCE_DATE_EPOCH   the date of all files (that of the last commit)
#
# Needs cargo and dpkg-dev, but not root.
set -euo pipefail
if (($# != 2)); then
    echo "usage: $0 PROGRAM DIRECTORY" >&2
    exit 2
fi
program=$(realpath -e "$1")
mkdir -p "$2"
output=$(realpath "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022

# A tilde makes a pre-release sort before its release.
version=$("$program" --version | cut -d ' ' -f 2 | tr - '~')-${REVISION:-1}
maintainer=${MAINTAINER:-$(git log -1 --format='%an <%ae>')}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# The tools of dpkg-dev expect this layout.
tree=$scratch/debian/tmp

# put PATH: writes standard input to this file of the package.
put() {
    mkdir -p "$(dirname "$tree/$1")"
    if [[ $1 == *.gz ]]; then gzip -9n; else cat; fi >"$tree/$1"
}

install -D "$program" "$tree/usr/bin/plimsoll"
strip --remove-section=.comment "$tree/usr/bin/plimsoll"
put lib/systemd/system/plimsoll.service <packaging/plimsoll.service
put etc/plimsoll/plimsoll.toml <packaging/debian/plimsoll.toml
"$program" man | put usr/share/man/man1/plimsoll.1.gz
"$program" completions bash | put usr/share/bash-completion/completions/plimsoll
"$program" completions zsh | put usr/share/zsh/vendor-completions/_plimsoll
"$program" completions fish | put usr/share/fish/vendor_completions.d/plimsoll.fish

# The program's help refers to the manual. The rest is what the manual links to.
for page in ./*.md amqp/*.md docs/README.md docs/*/*.* docs/reference/http/*.md \
    {broker,cluster,dashboard,fuzz,benches/*,clients/*,tools/*,tools/labs/*,tools/plimsoll/tests/released}/*.md \
    limits.example.toml examples/{workers/worker.*,openraft/src/lib.rs} monitoring/{alerts.yml,grafana.json} \
    packaging/{plimsoll.service,container/plimsoll.toml,compose/*,kubernetes/*,proxies/*}; do
    [[ -f $page ]] || continue
    install -D -m 644 "$page" "$tree/usr/share/doc/plimsoll/$page"
done
cat packaging/debian/copyright LICENSE-MIT | put usr/share/doc/plimsoll/copyright
packaging/crate-licences.sh | put usr/share/doc/plimsoll/crate-licences.gz
put usr/share/doc/plimsoll/changelog.gz <CHANGELOG.md
tee "$scratch/debian/changelog" <<END | put usr/share/doc/plimsoll/changelog.Debian.gz
plimsoll ($version) unstable; urgency=medium

  * The changes are listed in changelog.gz.

 -- $maintainer  $(date -uR -d "@$SOURCE_DATE_EPOCH")
END
put usr/share/lintian/overrides/plimsoll <packaging/debian/lintian-overrides

install -D -t "$tree/DEBIAN" packaging/debian/{postinst,prerm,postrm}
put DEBIAN/conffiles <packaging/debian/conffiles
(cd "$tree" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) | put DEBIAN/md5sums
echo "Maintainer: $maintainer" | cat - packaging/debian/control >"$scratch/debian/control"
cd "$scratch"
dpkg-shlibdeps "$tree/usr/bin/plimsoll"
dpkg-gencontrol
package=$output/plimsoll_${version}_$(dpkg --print-architecture).deb
dpkg-deb --root-owner-group -Zgzip -z6 --build "$tree" "$package" >/dev/null
echo "$package"
