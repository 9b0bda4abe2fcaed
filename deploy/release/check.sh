#!/usr/bin/env bash
# Quick checks of the deployment files: deploy/release/check.sh BIN_DIR
#
# Builds the Debian package from prebuilt, unstripped binaries. deploy/debian/test.sh is the longer test,
# which runs the package under systemd. Requires the tools listed below.
set -euo pipefail
for tool in cargo-deb dpkg-deb dpkg-shlibdeps help2man lintian shellcheck systemd-analyze; do
    if ! command -v "$tool" >/dev/null; then
        echo "$tool is missing (Debian: apt install dpkg-dev help2man lintian shellcheck systemd; cargo install --locked cargo-deb)" >&2
        exit 1
    fi
done
bin_dir=$(realpath "$1")
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

shellcheck tests/release/manual/*.sh deploy/*/*.sh deploy/debian/{postinst,prerm,postrm}

# Both services must have the same sandbox settings.
common() { sed '1,/^# The rest of this file/d' "deploy/debian/$1"; }
diff <(common ticketing-server.service) <(common ticketing-server@.service)

package=$(deploy/debian/build.sh "$bin_dir" "$work" --fast)
lintian --allow-root --fail-on error,warning --suppress-tags initial-upload-closes-no-bugs "$package"

root=$work/root
dpkg-deb --extract "$package" "$root"

# The packaged binaries are stripped, and their build IDs lead to the separate symbols.
# shellcheck source=deploy/release/common.sh
. deploy/release/common.sh
save_debug_info linux "$work/debug" "$bin_dir"/ticketing{,-server}
has_symbols() { [[ $(readelf --section-headers "$1" 2>/dev/null) == *.symtab* ]]; }
for binary in "$root"/usr/bin/*; do
    if has_symbols "$binary" || ! has_symbols "$work/debug/$(debug_path "$binary")"; then
        echo "${binary#"$root"} is not stripped or has no matching debug file" >&2
        exit 1
    fi
done

# Verify the units as packaged, together with the system files that they depend on.
mkdir "$root/bin"
cp /bin/sh "$root/bin"
cp /lib/systemd/system/*.target "$root/usr/lib/systemd/system"
for unit in ticketing-server.service ticketing-server@a.service; do
    # A misspelled setting causes only a warning, not a failure.
    warnings=$(systemd-analyze verify --man=no --recursive-errors=no --root="$root" "$unit" 2>&1)
    if [ -n "$warnings" ]; then
        echo "$warnings" >&2
        exit 1
    fi
    # An exposure of 2.0 is rated OK. A unit without sandboxing scores 9.6.
    systemd-analyze security --no-pager --offline=yes --root="$root" --threshold=20 "$unit" | tail -n 1
done
