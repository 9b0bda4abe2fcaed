#!/usr/bin/env bash
# Runs a script of this clone on a Debian of its own, which has Docker and no way to any network:
#
#   tests/manual/machine.sh SCRIPT FOLDER_OF_COMMANDS [ROOT.tar]
#
# There the script gets the argument --inside, a copy of the clone in /clone, and the commands in
# /usr/local/bin. All that it starts ends with it. What it has in /log is shown if it fails.
#
# Needs root and mmdebstrap. ROOT.tar is kept between runs: it is made if it is missing. Packages of
# conda-forge in CONDA_PACKAGES are installed too, which needs micromamba.
set -euo pipefail
umask 022
clone=$(realpath "$(dirname "$0")/../..")
script=$(realpath --relative-to "$clone" "$1")
commands=${2:?name the folder with ticketing and ticketing-server}
work=$(mktemp -d)
# On a disk, making and deleting all these files takes minutes.
mount -t tmpfs -o mode=711 tmpfs "$work"
root=$work/root
tar=${3:-$work/root.tar}
cgroups=()
machine=

clean_up() {
    if [ -n "$machine" ]; then kill -KILL "$machine" || true; fi
    for cgroup in "${cgroups[@]}"; do
        # It is busy until its last process is gone.
        await find "$cgroup" -depth -type d -delete || true
    done
    umount --lazy "$work"
    rmdir "$work"
}
# shellcheck source=tests/manual/blocks.sh
. "$clone/tests/manual/blocks.sh"
trap clean_up EXIT

step "a machine"
if [ ! -e "$tar" ]; then
    TMPDIR=$work mmdebstrap --quiet --variant=apt --include=docker.io,docker-cli,docker-buildx,docker-compose \
        --include=docker-registry,etcd-server,containernetworking-plugins,binutils,iproute2,mount,openssl,tini \
        trixie "$work/new.tar"
    mv "$work/new.tar" "$tar"
fi
chmod 700 "$work"
mkdir -p "$root"/{clone,log}
tar -C "$root" -xf "$tar"
if [ -n "${CONDA_PACKAGES:-}" ]; then
    xargs micromamba create --quiet --yes --root-prefix "$work/conda" --prefix "$root/opt/conda" \
        --override-channels --channel conda-forge <<<"$CONDA_PACKAGES"
fi
cp "$commands"/ticketing{,-server} "$root/usr/local/bin"
git -C "$clone" ls-files -z --cached --others --exclude-standard |
    tar -C "$clone" --null --files-from - --ignore-failed-read -c | tar -C "$root/clone" -x
echo 127.0.0.1 localhost machine >"$root/etc/hosts"
echo nameserver 127.0.0.1 >"$root/etc/resolv.conf"

# A control group in each hierarchy, which is all that the machine sees of it.
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    # In version 2 a group with processes, as ours is, hands no controllers down.
    cgroups=("/sys/fs/cgroup/ticketing-$$")
else
    while IFS=: read -r _ controllers ours; do
        [ -z "$controllers" ] || cgroups+=("/sys/fs/cgroup/${controllers#name=}$ours/ticketing-$$")
    done </proc/self/cgroup
fi
mkdir "${cgroups[@]}"

# The first process of the machine. systemd-nspawn would not let it write to control groups of version 1.
boot() {
    mount --bind "$1" "$1"
    cd "$1"
    # Docker and the kubelet would tune the kernel. They may tune their network alone.
    mount -t proc proc proc
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    mount -t sysfs -o ro sysfs sys
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        mount -t cgroup2 cgroup2 sys/fs/cgroup
        mkdir sys/fs/cgroup/init
        echo 0 >sys/fs/cgroup/init/cgroup.procs
        sed 's/\</+/g' sys/fs/cgroup/cgroup.controllers >sys/fs/cgroup/cgroup.subtree_control
    else
        mount -t tmpfs tmpfs sys/fs/cgroup
        cut -d: -f2 /proc/self/cgroup | grep . | while read -r controllers; do
            mount --mkdir -t cgroup -o "${controllers/name=/none,name=}" cgroup "sys/fs/cgroup/${controllers#name=}"
        done
    fi
    mount -t devpts -o newinstance devpts dev/pts
    pivot_root . mnt
    umount --lazy /mnt
    mount --make-rshared /
    hostname machine
    ip link set lo up
    cd /clone
    exec tini -- timeout 1200 "$2" --inside
}

# join ROOT SCRIPT CGROUP...
join() {
    for cgroup in "${@:3}"; do
        if [ -e "$cgroup/tasks" ] && [ -e "$cgroup/cpuset.cpus" ]; then
            cp "$cgroup"/../cpuset.{cpus,mems} "$cgroup"
        fi
        echo 0 >"$cgroup/cgroup.procs"
    done
    exec unshare --cgroup bash -euc "$(declare -f boot); boot \"\$@\"" - "$1" "$2"
}

env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/conda/bin \
    unshare --mount --net --uts --ipc --pid --kill-child \
    bash -euc "$(declare -f boot join); join \"\$@\"" - "$root" "$script" "${cgroups[@]}" &
machine=$!
status=0
wait "$machine" || status=$?
machine=
if [ "$status" != 0 ]; then
    tail -n 5 "$root"/log/*
    exit "$status"
fi
