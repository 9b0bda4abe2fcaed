#!/usr/bin/env bash
# Packages prebuilt binaries of any profile and runs deploy/debian/test.sh on the result:
#
#   tests/manual/debian.sh BIN_DIR
#
# Requires root, cargo-deb, and the Debian packages help2man, mmdebstrap and systemd-container.
set -euo pipefail
bin_dir=$(realpath "$1")
cd "$(dirname "$0")/../.."
dist=$(mktemp -d)
trap 'rm -r "$dist"' EXIT

deploy/debian/build.sh "$bin_dir" "$dist" --fast
name=ticketing-$("$bin_dir/ticketing" --version | cut -d ' ' -f 2)-$(uname -m)-unknown-linux-gnu
deploy/release/stage.sh "$bin_dir" "$dist/$name"
tar --directory "$dist" --create "$name" | gzip --fast >"$dist/$name.tar.gz"
deploy/debian/test.sh "$dist"
