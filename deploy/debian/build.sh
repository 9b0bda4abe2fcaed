#!/usr/bin/env bash
# Builds the Debian package from prebuilt binaries and prints its path:
#
#   deploy/debian/build.sh BIN_DIR OUTPUT_DIR [CARGO_DEB_FLAG]...
#
# server/Cargo.toml lists the package contents. Requires cargo-deb, dpkg-dev and help2man.
set -euo pipefail
bin_dir=$(realpath "$1")
output_dir=$(realpath "$2")
shift 2
cd "$(dirname "$0")/../.."

stage=dist/debian
deploy/release/stage.sh "$bin_dir" "$stage"

version=$("$stage/bin/ticketing-server" --version | cut -d ' ' -f 2)
cat >"$stage/changelog" <<EOF
ticketing ($version-1) stable; urgency=medium

  * Release $version: see changelog.gz in this directory.

 -- The Ticketing authors <ticketing-lock@users.noreply.github.com>  $(LC_ALL=C date -uR -d "@$(git log -1 --format=%ct)")
EOF
# Follow Debian's layout, in which the file `copyright` holds the license.
mv "$stage/share/doc/ticketing/CHANGELOG.md" "$stage/share/doc/ticketing/changelog"
rm "$stage/share/doc/ticketing/LICENSE"
gzip -9n "$stage"/share/man/man?/*.? "$stage"/share/doc/ticketing/{changelog,UPGRADING.md}

# The dependencies are Debian's libraries. A GCC from elsewhere can put its own libgcc_s first, which no package owns.
multiarch=$(dpkg-architecture --query DEB_HOST_MULTIARCH)
LD_LIBRARY_PATH=/lib/$multiarch \
    cargo deb --quiet --locked --package ticketing-server --no-build --no-strip --output "$output_dir/" "$@"
rm -r "$stage"
