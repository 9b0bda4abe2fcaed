# shellcheck shell=bash
# The machines of production.sh. They share the loopback interface, and each has its own directories.
# Functions stand in for scp, ssh, sudo and systemctl. deploy/debian/test.sh runs the units under systemd itself.
# shellcheck disable=SC2154 # production.sh sets the variables.

declare -A machines=([10.0.0.1]=a [10.0.0.2]=b [10.0.0.3]=c [10.0.0.4]=monitoring [10.0.0.5]=d [10.0.0.6]=e
    [10.0.1.2]=b1 [10.0.2.2]=b2 [10.0.2.3]=c2)

# on MACHINE COMMAND...: runs a command or function with that machine's directories, in a clean environment.
on() {
    env -i PATH="$PATH" HOME="$work/$1/home" pages="$pages" root="$work/$1" \
        unshare --mount bash -euo pipefail -c "$(declare -f); enter; \"\$@\"" - "${@:2}"
}

enter() {
    for directory in /etc/ticketing /etc/prometheus /var/lib; do mount --rbind "${root:?}$directory" "$directory"; done
    cd || exit
}

sudo() {
    if [ "$1" = -u ]; then setpriv --reuid "$2" --regid "$2" --clear-groups "${@:3}"; else "$@"; fi
}

scp() {
    local target=${*: -1}
    target=${target//[][]/}
    cp "${@:1:$#-1}" "$work/${machines[${target%%:*}]}/home/${target#*:}"
}

# It logs its arguments, as sudo would. A machine that has a file named `off` is unreachable.
ssh() {
    echo "$*" >>"$work/ssh-arguments"
    while [[ $1 == -* ]]; do
        if [ "$1" = -o ]; then shift; fi
        shift
    done
    if [ -e "$work/${machines[$1]}/off" ]; then
        echo "ssh: connect to host $1 port 22: No route to host" >&2
        return 255
    fi
    on "${machines[$1]}" eval "${*:2}"
}

# Lets scripts use that function too.
install_ssh() {
    printf '#!/bin/bash\nset -u\n%s\n%s\nssh "$@"\n' "$(declare -p machines work pages)" "$(declare -f)" >"$work/bin/ssh"
    chmod +x "$work/bin/ssh"
}

has_exited() { [ ! -e "/proc/$(cat "$work/$1/pid")/exe" ]; }

# Runs the machine's only service with the command, user and state directory of its real unit.
systemctl() {
    local name=${*: -1} unit user state command
    case $name in
        ticketing-server@*) unit=$pages/deploy/debian/ticketing-server@.service ;;
        ticketing-server) unit=$pages/deploy/debian/ticketing-server.service ;;
        *) unit=/lib/systemd/system/$name.service ;;
    esac
    case ${*:1:$#-1} in
        start | restart | "enable --now")
            if [ "$1" = restart ] && [ -e "/proc/$(cat "$root/pid" 2>/dev/null || echo none)/exe" ]; then systemctl stop "$name"; fi
            user=$(sed -n 's/^User=//p' "$unit")
            state=$(sed -n 's/^StateDirectory=//p' "$unit")
            command=$(sed -n "s/%i/${name#*@}/; s|^ExecStart=/usr/bin/||p" "$unit")
            install -d -m 700 -o "$user" "/var/lib/${state:-$name}"
            env --chdir / setpriv --reuid "$user" --regid "$user" --clear-groups sh -c "exec $command" >>"$root/log" 2>&1 &
            echo $! >"$root/pid"
            ;;
        stop | "disable --now")
            kill "$(cat "$root/pid")"
            await test ! -e "/proc/$(cat "$root/pid")/exe"
            ;;
        # A pattern that matches no running unit is not an error.
        reload) kill -HUP "$(cat "$root/pid")" || [[ $name == *'*' ]] ;;
        *) fail "unsupported: systemctl $*" ;;
    esac
}

# Prepares the machines as their packages do. The overlay keeps the changes out of this system's /etc.
create_machines() {
    mkdir "$work"/{bin,upper,overlay}
    install "$bin_dir"/ticketing{,-server} "$work/bin"
    PATH=$work/bin:$PATH
    install_ssh
    mount -t overlay -o "lowerdir=/etc,upperdir=$work/upper,workdir=$work/overlay" overlay /etc
    systemd-sysusers "$pages/deploy/debian/sysusers.d/ticketing.conf"
    mkdir -p /etc/ticketing
    ip link set lo up
    for address in "${!machines[@]}"; do
        ip address add "$address/32" dev lo
        mkdir -p "$work/${machines[$address]}"/{home,etc/ticketing,etc/prometheus,var/lib}
    done
}

# install_package MACHINE: it starts a standalone server.
install_package() {
    on "$1" systemd-tmpfiles --create "$pages/deploy/debian/tmpfiles.d/ticketing.conf"
    # On one loopback interface, the standalone servers cannot have their usual ports.
    sed 's/:[59]225/:0/' "$pages/deploy/debian/server.toml" >"$work/$1/etc/ticketing/server.toml"
    on "$1" systemctl start ticketing-server
}
