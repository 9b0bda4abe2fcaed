#!/usr/bin/env bash
# Installs, uses, upgrades, removes and purges the Debian package, then sets up a server from the archive,
# using the documented commands. Runs in a Debian container that has systemd and no network:
#
#   deploy/debian/test.sh PACKAGE_DIR [ROOT.tar]
#
# Requires root, mmdebstrap and systemd-container. ROOT.tar caches the root file system and is created if
# it is missing. The test steps are in test-inside.sh.
set -euo pipefail
dist=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
tar=$(realpath -m "${2:-$work/root.tar}")
here=$(dirname "$(realpath "$0")")

if [ ! -e "$tar" ]; then
    mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --include=systemd-sysv,procps,sudo,openssl,iproute2,openssh-server,curl bookworm "$work/new.tar"
    mv "$work/new.tar" "$tar"
fi
root=$work/root
mkdir "$root"
tar -C "$root" --exclude='./dev/*' -xf "$tar"
# Allow packages to start services.
rm -f "$root/usr/sbin/policy-rc.d"

mkdir -p "$root/test/dist"
cp "$dist"/*.deb "$dist"/*-linux-gnu.tar.gz "$root/test/dist"
cp -r "$here/../../docs" "$here/../../tests/release/manual/blocks.sh" "$root/test"
echo localhost >"$root/etc/hostname"
echo 127.0.0.1 localhost >"$root/etc/hosts"

# Repack the package with a higher version, for the upgrade test.
dpkg-deb --raw-extract "$dist"/*.deb "$work/next"
sed -i 's/^Version: .*/&.1/' "$work/next/DEBIAN/control"
dpkg-deb --root-owner-group -Znone --build "$work/next" "$root/test/next.deb" >/dev/null

install -m 755 "$here/test-inside.sh" "$root/test/steps"
cat >"$root/etc/systemd/system/test.service" <<'EOF'
[Unit]
After=multi-user.target
# The container exits when the test does, with the same exit code.
SuccessAction=exit
FailureAction=exit

[Service]
Type=oneshot
ExecStart=/test/steps
StandardOutput=append:/test/log
StandardError=append:/test/log
TimeoutStartSec=600
EOF
mkdir -p "$root/etc/systemd/system/graphical.target.wants"
ln -s ../test.service "$root/etc/systemd/system/graphical.target.wants/test.service"

status=0
systemd-nspawn --quiet --directory="$root" --machine="ticketing-$$" --private-network --register=no \
    --keep-unit --console=pipe --boot </dev/null >"$work/console" 2>&1 || status=$?
cat "$root/test/log" || cat "$work/console"
exit "$status"
