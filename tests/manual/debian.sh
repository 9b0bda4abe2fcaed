#!/usr/bin/env bash
# Packs commands that are built, in any profile, and gives the packages to deploy/debian/test.sh:
#
#   tests/manual/debian.sh FOLDER_OF_COMMANDS
#
# Needs root, cargo-deb, and Debian's help2man, mmdebstrap and systemd-container.
set -euo pipefail
commands=$(realpath "$1")
cd "$(dirname "$0")/../.."
dist=$(mktemp -d)
trap 'rm -r "$dist"' EXIT

deploy/debian/build.sh "$commands" "$dist" --fast
name=ticketing-$("$commands/ticketing" --version | cut -d ' ' -f 2)-$(uname -m)-unknown-linux-gnu
deploy/release/stage.sh "$commands" "$dist/$name"
tar --directory "$dist" --create "$name" | gzip --fast >"$dist/$name.tar.gz"
deploy/debian/test.sh "$dist"
