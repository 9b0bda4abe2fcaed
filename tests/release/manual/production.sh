#!/usr/bin/env bash
# Follows docs/operations/production.md with the unmodified files of deploy/production:
#
#   tests/release/manual/production.sh BIN_DIR
#
# The machines share the loopback interface of a private network namespace, and each has its own directories.
# Functions stand in for scp, sudo and systemctl. deploy/debian/test.sh runs the units under systemd itself.
#
# Requires root, and the Debian packages curl, git, iproute2, jq, openssl, prometheus and systemd.
set -euo pipefail
bin_dir=$(realpath "${1:?usage: production.sh BIN_DIR}")
if [ $$ != 1 ] || [ "${2:-}" != --inside ]; then
    work=$(mktemp -d)
    trap 'rmdir "$work"' EXIT
    for scenario in generator walkthrough names_and_ipv6; do
        # Every process and mount ends with these namespaces.
        timeout --foreground --signal KILL 600 unshare --net --pid --mount-proc --kill-child \
            "$0" "$bin_dir" --inside "$work" "$scenario" </dev/null
    done
    echo "== passed in $SECONDS s"
    exit
fi
work=$3
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/blocks.sh
. "$pages/tests/release/manual/blocks.sh"
page=docs/operations/production.md
generate=$pages/deploy/production/generate.sh
declare -A machines=([10.0.0.1]=a [10.0.0.2]=b [10.0.0.3]=c [10.0.0.4]=monitoring)

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# rejects PATTERN COMMAND...: the command must fail with a matching message.
rejects() {
    local output
    if output=$("${@:2}" 2>&1); then fail "succeeded: ${*:2}"; fi
    grep -E -- "$1" <<<"$output" || fail "${*:2}: expected \"$1\" in: $output"
}

# on MACHINE COMMAND...: runs a command or function with that machine's directories, in a clean environment.
on() {
    env -i PATH="$PATH" HOME="$work/$1/home" pages="$pages" root="$work/$1" \
        unshare --mount bash -euo pipefail -c "$(declare -f); enter; \"\$@\"" - "${@:2}"
}

enter() {
    for directory in /etc/ticketing /etc/prometheus /var/lib; do mount --bind "${root:?}$directory" "$directory"; done
    cd
}

sudo() { "$@"; }

scp() {
    local target=${*: -1}
    cp "${@:1:$#-1}" "$work/${machines[${target%%:*}]}/home/${target#*:}"
}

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
        reload) kill -HUP "$(cat "$root/pid")" ;;
        *) fail "unsupported: systemctl $*" ;;
    esac
}

# Prepares the machines as their packages do. The overlay keeps the changes out of this system's /etc.
create_machines() {
    mkdir "$work"/{bin,upper,overlay}
    install "$bin_dir"/ticketing{,-server} "$work/bin"
    PATH=$work/bin:$PATH
    mount -t overlay -o "lowerdir=/etc,upperdir=$work/upper,workdir=$work/overlay" overlay /etc
    systemd-sysusers "$pages/deploy/debian/sysusers.d/ticketing.conf"
    mkdir -p /etc/ticketing
    ip link set lo up
    for address in "${!machines[@]}"; do
        ip address add "$address/32" dev lo
        mkdir -p "$work/${machines[$address]}"/{home,etc/ticketing,etc/prometheus,var/lib}
    done
    for node in a b c; do
        on $node systemd-tmpfiles --create "$pages/deploy/debian/tmpfiles.d/ticketing.conf"
        # On one loopback interface, the standalone servers cannot have their usual ports.
        sed 's/:[59]225/:0/' "$pages/deploy/debian/server.toml" >"$work/$node/etc/ticketing/server.toml"
        on $node systemctl start ticketing-server
    done
}

status() { on "$1" follow $page "status --config"; }

is_healthy() {
    local text
    text=$(status "$1") && grep -E '^ready +yes' <<<"$text" && ! grep -i warning <<<"$text"
}

api() { curl --silent --show-error --fail --max-time 30 "http://127.0.0.1:9090/api/v1/$1" | jq --exit-status "${@:2}"; }

has_result() { api "query?query=$(jq -rn --arg query "$1" '$query | @uri')" '.data.result != []'; }

all_targets_are_up() { [ "$(on monitoring follow $page 'up{job' | grep -c '=> 1 ')" = 3 ]; }

is_down_pending() { on monitoring follow $page ALERTS | grep 'TicketingDown.*pending.*10.0.0.1:9225'; }

holds() { ticketing hold shop/report -- echo "lock acquired" | grep -x "lock acquired"; }

# serves_certificate ADDRESS FILE. The peer port presents its certificate before it rejects this client.
serves_certificate() {
    { timeout 30 openssl s_client -connect "$1" </dev/null || true; } | openssl x509 | cmp - "$2"
}

# deploy [SED]: follows steps 1 to 5. SED replaces the addresses.
deploy() {
    local domain
    follow $page "scp -rp" "/^scp/b; ${1:-}"
    for node in a b c; do on $node follow $page "enable --now" "s/@a/@$node/"; done
    on a follow $page "init --config" | tee "$work/init"
    domain=$(grep -Eom1 '[0-9a-f]{32}' "$work/init")
    for node in a b c; do await is_healthy $node || fail "$(status $node)"; done
    follow $page "ticketing hold" "s/=DOMAIN/=$domain/; ${1:-}"
    follow $page "ticketing ls" "${1:-}"
    ticketing hold shop/listed -- ticketing ls | grep shop/listed
    on monitoring follow $page "restart prometheus"
    await all_targets_are_up
}

test_walkthrough() {
    local files=$HOME/ticketing-production token
    step "deployment with the documented addresses"
    create_machines
    deploy

    step "secrets: no CA key leaves the workstation, and other users can read nothing"
    for key in "$files"/private/{,peer-}ca-key.pem; do
        if sed -n 3p "$key" | grep -rlFf - "$work"/{a,b,c,monitoring}/etc "$files/client"; then fail "$key was copied"; fi
    done
    if find "$work"/*/{etc,home} -type f -perm /o=rw ! -name server.toml | grep .; then fail "accessible to all users"; fi

    step "Prometheus: every rule is loaded, and no alert is pending"
    api rules "[.data.groups[].rules[]] | length == $(grep -cE '^ *- (alert|record):' "$pages/deploy/monitoring/alerts.yml")"
    # Rates need several samples, and the nodes compare their settings only periodically.
    await has_result 'count(count_over_time(ticketing_build_info[5m]) >= 3) == 3'
    await api rules "all(.data.groups[].rules[]; .health == \"ok\" and
        .lastEvaluation > \"$(date --date '1 second' +%FT%T)\")"
    # The two latency alerts measure the machine that runs this test.
    api alerts '[.data.alerts[].labels.alertname] - ["TicketingCommitsSlow", "TicketingDiskSlow"] == []' ||
        fail "$(api alerts .data.alerts)"
    for node in a b c; do await is_healthy $node; done

    step "wrong credentials fail"
    rejects 'auth|secret' ticketing hold shop/report --secret-file "$files/private/admin-secret" -- true
    rejects 'auth|secret' env -u TICKETING_CLIENT_SECRET_FILE ticketing hold shop/report -- true
    rejects 'auth|denied' ticketing hold billing/report -- true
    rejects certificate ticketing hold shop/report --tls-ca "$files/private/peer-ca.pem" -- true
    rejects TLS env -u TICKETING_TLS_CA ticketing ping
    rejects secret ticketing ls --admin-secret-file "$files/client/shop-web.secret"
    rejects 401 curl --silent --show-error --fail --max-time 30 --cacert "$files/client/ca.pem" https://10.0.0.1:9225/metrics

    step "failure drill: locks are available, and an alert is pending"
    on a follow $page "systemctl stop"
    holds
    await is_down_pending
    on a follow $page "systemctl start"
    await is_healthy a

    step "renewal: every port serves a new certificate"
    follow $page "rm ~/ticketing-production"
    for address in 10.0.0.{1,2,3}; do
        node=${machines[$address]}
        for file in cert.pem peer-cert.pem; do rejects differ cmp "$files/$node/$file" "$work/$node/etc/ticketing/$file"; done
        on "$node" follow $page "systemctl reload"
        await serves_certificate "$address:5225" "$files/$node/cert.pem"
        await serves_certificate "$address:9225" "$files/$node/cert.pem"
        await serves_certificate "$address:5235" "$files/$node/peer-cert.pem"
    done

    step "durability: a lock survives a restart of all nodes"
    token=$(ticketing acquire shop/durable --lease 250 --token-only)
    for node in a b c; do on $node systemctl stop ticketing-server@$node; done
    for node in a b c; do on $node systemctl start ticketing-server@$node; done
    for node in a b c; do await is_healthy $node; done
    ticketing release shop/durable --token "$token"
}

# A named node listens on every IPv4 address, so it can share the interface only with IPv6 nodes.
test_names_and_ipv6() {
    step "deployment with a DNS name and IPv6 addresses"
    create_machines
    echo "10.0.0.1 a.locks.test" >"$work/hosts"
    mv "$work/hosts" /etc/hosts
    for address in fd00::{2,3}; do ip address add "$address/128" dev lo nodad; done
    deploy 's/10.0.0.1/a.locks.test/; s/10.0.0.\([23]\):/[fd00::\1]:/g; s/10.0.0.\([23]\)/fd00::\1/g'
}

checksums() { find . -type f -exec sha256sum {} + | sort; }

test_generator() {
    local before
    cd
    step "generate.sh: invalid arguments create nothing"
    rejects "three hosts" "$generate" out a b
    rejects "listed twice" "$generate" out a b A
    for host in "" c:5225 10.0.0.3:5225 10.0.0.256 10.0.3 10.0.0.03 0.0.0.0 :: 1::2::3 "[::1]" c,d "c d" c/d -c c. c.1 '*.c'; do
        rejects "invalid host" "$generate" out a b "$host"
    done
    [ ! -e out ] || fail "the directory was created"

    step "generate.sh: resumes after a failure of openssl"
    mkdir broken
    printf '#!/bin/sh\necho partial; echo no entropy >&2; exit 1\n' >broken/openssl
    chmod +x broken/openssl
    rejects "cannot create .*ca-key.pem: no entropy" env PATH="$PWD/broken:$PATH" "$generate" "my files" a b c
    rm -r broken
    (umask 0 && bash -x "$generate" "my files" a b c 2>"$work/trace")

    step "generate.sh: secrets are private, ignored by git, and never arguments"
    if find "my files" -perm /go=rwx | grep .; then fail "accessible to other users"; fi
    git init --quiet
    if git status --porcelain | grep .; then fail "not ignored"; fi
    if cat "my files"/private/* | grep -qFf - "$work/trace"; then fail "a secret was an argument"; fi

    step "generate.sh: never overwrites a file, or creates one that does not match the others"
    cd "my files"
    echo "# edited" >>a/cluster.toml
    before=$(checksums)
    "$generate" . a b c | grep "Created 0 files"
    rejects "belongs to the hosts a b c" "$generate" . a c b
    rejects "not empty" "$generate" a a b c
    for file in private private/* a/key.pem c/peer-key.pem; do
        mv "$file" "$work/moved"
        rejects "$file.* is missing" "$generate" . a b c
        mv "$work/moved" "$file"
    done
    mkdir .lock
    rejects "cannot lock" "$generate" . a b c
    [ "$(checksums)" = "$before" ] || fail "the files changed"
}

umask 022
mount -t tmpfs -o mode=755 tmpfs "$work"
trap '[ $? = 0 ] || find "$work" -maxdepth 2 -name log -exec tail -n 15 {} +' EXIT
trap 'exit 130' INT
unset "${!TICKETING_@}" TZ {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export HOME=$work/workstation/home
mkdir -p "$HOME"
cd "$pages"
"test_$4"
