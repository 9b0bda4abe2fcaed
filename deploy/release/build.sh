#!/usr/bin/env bash
# Builds both commands for a target that runs on this machine, and packs them into dist/: an archive
# that is unpacked into any prefix, and for glibc the Debian package.
#
#   deploy/release/build.sh x86_64-unknown-linux-gnu
#
# Needs a C compiler, make, help2man and GNU tar; for glibc cargo-deb and dpkg-dev, for musl its C compiler
# (Debian: musl-tools).
#
# Windows gets the two commands in a zip file. Linux can build it, too: x86_64-pc-windows-gnu, with
# gcc-mingw-w64-x86-64 and python3.
set -euo pipefail
target=$1
cd "$(dirname "$0")/../.."

case $target in
# A page of memory has up to 64 KiB there, depending on the kernel, and jemalloc must know the largest.
aarch64-*-linux-*) export JEMALLOC_SYS_WITH_LG_PAGE=16 ;;
# So that nobody has to install Microsoft's runtime first.
*-windows-msvc) export RUSTFLAGS="-C target-feature=+crt-static" ;;
esac
cargo build --release --locked --target "$target" --package ticketing-server --package ticketing-cli
commands=target/$target/release

version=$(cargo pkgid --package ticketing-server | sed 's/.*[#@]//')
name=ticketing-$version-$target
if [[ $target == *-windows-* ]]; then
    mkdir -p "dist/$name"
    cp "$commands/ticketing.exe" "$commands/ticketing-server.exe" CHANGELOG.md LICENSE "dist/$name"
    cd dist
    python3 -m zipfile --create "$name.zip" "$name"
    rm -r "$name"
    exit
fi
deploy/release/stage.sh "$commands" "dist/$name"
# The same bytes, whoever packs them when; and nobody's files, once root unpacks them.
"$(command -v gtar || command -v tar)" --directory dist --sort=name --mtime="@$(git log -1 --format=%ct)" \
    --owner=0 --group=0 --numeric-owner --create "$name" | gzip -9n >"dist/$name.tar.gz"
rm -r "dist/$name"

case $target in
*-linux-gnu) deploy/debian/build.sh "$commands" dist ;;
esac
