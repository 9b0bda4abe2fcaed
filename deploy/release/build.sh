#!/usr/bin/env bash
# Builds the server and the CLI for a target that runs on this machine. Writes to dist/ an archive that can
# be extracted into any prefix, an archive of debug files, and for glibc targets the Debian package.
#
#   deploy/release/build.sh x86_64-unknown-linux-gnu [BIN_DIR]
#
# With BIN_DIR, packages those unstripped binaries instead. `cargo xtask dist` passes its portable ones.
#
# Requires a C compiler, make, help2man and GNU tar. glibc targets also require cargo-deb and dpkg-dev, and
# musl targets a musl C compiler (Debian: musl-tools).
#
# Windows targets produce zip files. To cross-compile x86_64-pc-windows-gnu on Linux, install
# gcc-mingw-w64-x86-64 and python3.
set -euo pipefail
target=$1
cd "$(dirname "$0")/../.."
# shellcheck source=deploy/release/common.sh
. deploy/release/common.sh

bin_dir=${2:-target/$target/release}
if [ $# = 1 ]; then build_programs "$target"; fi

name=ticketing-$(workspace_version)-$target
debug=$dist/$name-debug
rm -rf "${dist:?}/$name" "$debug"
if [[ $target == *-windows-* ]]; then
    mkdir -p "$dist/$name" "$debug"
    cp "$bin_dir"/ticketing{,-server}.exe CHANGELOG.md UPGRADING.md LICENSE "$dist/$name"
    if [[ $target == *-msvc ]]; then
        cp "$bin_dir"/ticketing{,_server}.pdb "$debug"
    else
        objcopy=${target%%-*}-w64-mingw32-objcopy
        for file in ticketing{,-server}.exe; do
            "$objcopy" --only-keep-debug "$bin_dir/$file" "$debug/$file.debug"
            "$objcopy" --strip-all --add-gnu-debuglink="$debug/$file.debug" "$dist/$name/$file"
        done
    fi
    cd "$dist"
    for directory in "$name" "$name-debug"; do
        python3 -m zipfile --create "$directory.zip" "$directory"
        rm -r "$directory"
    done
    exit
fi
deploy/release/stage.sh "$bin_dir" "$dist/$name"
archive "$name" "$dist" "$name"
save_debug_info "$target" "$debug" "$bin_dir"/ticketing{,-server}
archive "$name-debug" "$debug" .
rm -r "${dist:?}/$name" "$debug"

if [[ $target == *-linux-gnu ]]; then
    if command -v cargo-deb >/dev/null; then
        deploy/debian/build.sh "$bin_dir" "$dist"
    else
        echo "skipped the Debian package: requires cargo-deb (cargo install --locked cargo-deb)" >&2
    fi
fi
