#!/usr/bin/env bash
# Writes deploy/docker/root.tar, the file system of the container image:
#
#   deploy/docker/stage.sh [BIN_DIR]
#
# BIN_DIR has the statically linked server and CLI. Without it, the script compiles them, which requires make, a
# musl C compiler and Rust's musl target. It also requires GNU tar, binutils, and the packages ca-certificates
# and tzdata of Debian, Ubuntu or Alpine.
set -euo pipefail
umask 022
# The order of the certificates must not depend on the locale.
export LC_ALL=C
bin_dir=${1:+$(realpath "$1")}
cd "$(dirname "$0")/../.."

fail() { echo "$*" >&2; exit 1; }

# The bundle in /etc/ssl would also have this machine's private CAs.
certificates=(/usr/share/ca-certificates/mozilla/*.crt)
[ -e "${certificates[0]}" ] || fail "${certificates[0]} is missing: install ca-certificates; see docs/install.md"
[ -e /usr/share/zoneinfo/Etc/UTC ] || fail "/usr/share/zoneinfo is missing: install tzdata"

if [ -z "$bin_dir" ]; then
    target=$(uname -m)-unknown-linux-musl
    # shellcheck source=deploy/release/common.sh
    . deploy/release/common.sh
    build_programs "$target"
    bin_dir=${CARGO_TARGET_DIR:-target}/$target/release
fi

root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
mkdir -p "$root"/{etc/{ssl/certs,ticketing},home,run,usr/{bin,share/doc/ticketing},var/lib}
mkdir -m 700 "$root"/{home/nonroot,root,var/lib/ticketing}
mkdir -m 1777 "$root"/{tmp,var/tmp}
ln -s ../run "$root/var/run"

for program in ticketing-server ticketing; do
    headers=$(readelf --program-headers "$bin_dir/$program")
    [[ $headers != *INTERP* ]] || fail "$bin_dir/$program is not statically linked: use a musl build"
    install -m 755 -s "$bin_dir/$program" "$root/usr/bin"
done
install -m 644 deploy/docker/server.toml "$root/etc/ticketing"
install -m 644 LICENSE "$root/usr/share/doc/ticketing"
awk 1 "${certificates[@]}" >"$root/etc/ssl/certs/ca-certificates.crt"
# The last two repeat the zones, and the first is this machine's.
tar -C /usr/share --exclude={localtime,posix,right} -c zoneinfo | tar -C "$root/usr/share" -x
cat >"$root/etc/passwd" <<'END'
root:x:0:0:root:/root:/sbin/nologin
nonroot:x:65532:65532:nonroot:/home/nonroot:/sbin/nologin
nobody:x:65534:65534:nobody:/nonexistent:/sbin/nologin
END
printf '%s\n' root:x:0: nonroot:x:65532: nobody:x:65534: >"$root/etc/group"

# Only root could change the owners on disk. The output is reproducible.
owned=(home/nonroot var/lib/ticketing)
pack=(tar --directory "$root" --file "$PWD/deploy/docker/root.tar" --sort=name --mtime=@0 --numeric-owner)
"${pack[@]}" --create --owner=0 --group=0 "${owned[@]/#/--exclude=}" etc home root run tmp usr var
"${pack[@]}" --append --owner=65532 --group=65532 "${owned[@]}"
