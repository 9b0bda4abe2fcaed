#!/usr/bin/env bash
# Runs a script from this clone in an isolated Debian system that has Docker and no external network:
#
#   tests/release/manual/machine.sh SCRIPT BIN_DIR [ROOT.tar]
#
# The script gets the argument --inside, a copy of the clone in /clone, and the binaries in /usr/local/bin.
# They must be statically linked, because they are also staged for the container image.
# All of its processes are killed when it exits. If it fails, the files in /log are printed.
#
# Requires root, mmdebstrap and the tools of deploy/docker/stage.sh. ROOT.tar caches the root file system and is
# created if it is missing. The conda-forge packages in CONDA_PACKAGES are also installed, which requires
# micromamba. The directory FILES is copied to /files, the words of ARGUMENTS follow --inside, and TIME_LIMIT is in
# seconds (default: 1200).
set -euo pipefail
umask 022
clone=$(realpath "$(dirname "$0")/../../..")
script=$(realpath --relative-to "$clone" "$1")
bin_dir=${2:?specify the directory that contains ticketing and ticketing-server}
work=$(mktemp -d)
# On disk, creating and deleting this many files takes minutes.
mount -t tmpfs -o mode=711 tmpfs "$work"
root=$work/root
tar=${3:-$work/root.tar}
cgroups=()
machine=

clean_up() {
    if [ -n "$machine" ]; then kill -KILL "$machine" || true; fi
    for cgroup in "${cgroups[@]}"; do
        # A cgroup is busy until its last process has exited.
        await find "$cgroup" -depth -type d -delete || true
    done
    umount --lazy "$work"
    rmdir "$work"
}
# shellcheck source=tests/release/manual/blocks.sh
. "$clone/tests/release/manual/blocks.sh"
trap clean_up EXIT

step "create the isolated system"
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
cp "$bin_dir"/ticketing{,-server} "$root/usr/local/bin"
git -C "$clone" ls-files -z --cached --others --exclude-standard |
    tar -C "$clone" --null --files-from - --ignore-failed-read -c | tar -C "$root/clone" -x
"$root/clone/deploy/docker/stage.sh" "$bin_dir"
[ -z "${FILES:-}" ] || cp -r "$FILES" "$root/files"
echo 127.0.0.1 localhost machine >"$root/etc/hosts"
echo nameserver 127.0.0.1 >"$root/etc/resolv.conf"

# Create a cgroup in each hierarchy. The isolated system sees it as the root.
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    # In cgroup v2, a group that has processes, such as ours, cannot delegate controllers.
    cgroups=("/sys/fs/cgroup/ticketing-$$")
else
    while IFS=: read -r _ controllers ours; do
        [ -z "$controllers" ] || cgroups+=("/sys/fs/cgroup/${controllers#name=}$ours/ticketing-$$")
    done </proc/self/cgroup
fi
mkdir "${cgroups[@]}"

# PID 1 of the isolated system. systemd-nspawn would not allow writes to cgroup v1 hierarchies.
boot() {
    mount --bind "$1" "$1"
    cd "$1"
    # Docker and the kubelet write sysctls. Allow only those of their network namespace.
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
    read -ra words <<<"$ARGUMENTS"
    exec tini -- timeout "$TIME_LIMIT" "$2" --inside "${words[@]}"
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
    ARGUMENTS="${ARGUMENTS:-}" TIME_LIMIT="${TIME_LIMIT:-1200}" \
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
