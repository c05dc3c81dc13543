#!/usr/bin/env bash
# Builds the Debian package from existing binaries: `deb.sh QIANG QIANG_LOAD`. `./dev package` builds them and calls this.
# `deb.sh --tools` only installs the packaging tools.
#
# The stripped binaries and the generated files go to target/package/release, where cargo-deb and the Containerfile read
# them. The static files are in this folder. server/Cargo.toml lists where each file is installed.
set -euo pipefail

usage='usage: deb.sh QIANG QIANG_LOAD, or deb.sh --tools'
binary=${1:?$usage}
if [[ $binary != --tools ]]; then
    binary=$(realpath -e "$binary")
    load=$(realpath -e "${2:?$usage}")
fi
cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=$(realpath "${CARGO_TARGET_DIR:-../target}")
built=$target/package/release

say() { printf 'package: %s\n' "$*" >&2; }

# Installs cargo-deb, which builds the package. The version is pinned, so that its output does not change unexpectedly.
need_cargo_deb() {
    local version=3.8.0
    PATH=$target/tools/bin:$PATH
    if [[ $(cargo deb --version 2>/dev/null) != *" $version" ]]; then
        say "installing cargo-deb $version into $target/tools"
        cargo install --quiet --locked --root "$target/tools" --target-dir "$target/tools" "cargo-deb@$version"
    fi
}

# dpkg-shlibdeps determines the system libraries that the binary depends on.
need_dpkg_dev() {
    ! command -v dpkg-shlibdeps >/dev/null || return 0
    if ! command -v apt-get >/dev/null; then
        say "dpkg-shlibdeps is required but was not found: build the package on Debian or Ubuntu, or use ./dev optimize"
        exit 1
    fi
    local as_root=()
    ((EUID == 0)) || as_root=(sudo)
    say "installing dpkg-dev"
    "${as_root[@]}" apt-get -q install --yes --no-install-recommends dpkg-dev </dev/null >&2
}

need_dpkg_dev
need_cargo_deb
[[ $binary != --tools ]] || exit 0

version=$(cargo pkgid --package qiang | sed 's/.*[#@]//')
maintainer="${DEBFULLNAME:-$(git config user.name || echo "The qiang authors")}"
maintainer+=" <${DEBEMAIL:-$(git config user.email || echo "root@$(hostname --fqdn)")}>"
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
export SOURCE_DATE_EPOCH

rm -rf "$target/package"
mkdir -p "$built"
strip --strip-unneeded -o "$built/qiang" "$binary"
strip --strip-unneeded -o "$built/qiang-load" "$load"
"$built/qiang" man-pages "$built/man"
gzip -9n "$built"/man/*
for shell in bash fish zsh; do "$built/qiang" completions "$shell" >"$built/completions.$shell"; done
package/licences.sh --package qiang --package qiang-load | gzip -9n >"$built/third-party.gz"
gzip -9n <../CHANGELOG.md >"$built/changelog.gz"
gzip -9n >"$built/changelog.Debian.gz" <<TEXT
qiang ($version-1) unstable; urgency=medium

  * See changelog.gz for the changes.

 -- $maintainer  $(date --rfc-email --date="@$SOURCE_DATE_EPOCH")
TEXT

CARGO_TARGET_DIR=$target/package cargo deb --quiet --locked --no-build --no-strip --maintainer "$maintainer"
