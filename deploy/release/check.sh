#!/usr/bin/env bash
# Checks in seconds what operators get: deploy/release/check.sh FOLDER_OF_COMMANDS
#
# Builds the Debian package from commands that are built, in any profile. The long test, with a
# systemd that runs it, is deploy/debian/test.sh. Needs what is looked for here; actionlint and
# docker-compose, which Debian does not have, only add to it.
set -euo pipefail
for tool in cargo-deb dpkg-deb help2man lintian shellcheck systemd-analyze; do
    if ! command -v "$tool" >/dev/null; then
        echo "$tool is missing (Debian: apt install dpkg help2man lintian shellcheck systemd; cargo install --locked cargo-deb)" >&2
        exit 1
    fi
done
commands=$(realpath "$1")
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

shellcheck tests/manual/*.sh deploy/*/*.sh deploy/debian/{postinst,prerm,postrm}
if command -v actionlint >/dev/null; then actionlint; fi
if command -v docker-compose >/dev/null; then
    docker-compose --file deploy/docker/compose.yaml --profile init config --quiet
fi

# Both services are fenced in alike.
common() { sed '1,/^# From here on/d' "deploy/debian/$1"; }
diff <(common ticketing-server.service) <(common ticketing-server@.service)

package=$(deploy/debian/build.sh "$commands" "$work" --fast)
lintian --allow-root --fail-on warning --suppress-tags initial-upload-closes-no-bugs "$package"

# The services as the package lays them out, and beside them what they want of a system.
root=$work/root
dpkg-deb --extract "$package" "$root"
mkdir "$root/bin"
cp /bin/sh "$root/bin"
cp /lib/systemd/system/*.target "$root/usr/lib/systemd/system"
for unit in ticketing-server.service ticketing-server@a.service; do
    # It warns of a misspelt setting, and goes on.
    warnings=$(systemd-analyze verify --man=no --recursive-errors=no --root="$root" "$unit" 2>&1)
    if [ -n "$warnings" ]; then
        echo "$warnings" >&2
        exit 1
    fi
    # 2.0 is OK; a unit without any fence has 9.6.
    systemd-analyze security --no-pager --offline=yes --root="$root" --threshold=20 "$unit" | tail -n 1
done
