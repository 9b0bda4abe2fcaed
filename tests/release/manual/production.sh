#!/usr/bin/env bash
# Follows docs/operations/production.md and recovery.md with the unmodified files of deploy/production:
#
#   tests/release/manual/production.sh BIN_DIR
#
# SCENARIOS selects some of the `test_` functions, such as SCENARIOS="generator changes".
#
# The machines share the loopback interface of a private network namespace, and each has its own directories.
# Functions stand in for scp, ssh, sudo and systemctl. deploy/debian/test.sh runs the units under systemd itself.
#
# Requires root, and the Debian packages curl, git, iproute2, jq, openssl, prometheus, sqlite3 and systemd.
# The scenario `upgrade` reads 0.6.0 from the git history.
set -euo pipefail
bin_dir=$(realpath "${1:?usage: production.sh BIN_DIR}")
if [ $$ != 1 ] || [ "${2:-}" != --inside ]; then
    work=$(mktemp -d)
    trap 'rmdir "$work"' EXIT
    for scenario in ${SCENARIOS:-generator repeated_steps walkthrough names_and_ipv6 changes restored_backup upgrade}; do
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
recovery=docs/operations/recovery.md
generate=$pages/deploy/production/generate.sh
declare -A machines=([10.0.0.1]=a [10.0.0.2]=b [10.0.0.3]=c [10.0.0.4]=monitoring
    [10.0.1.2]=b1 [10.0.2.2]=b2 [10.0.2.3]=c2)
# The machines of the current members. The first letter is the member's name.
nodes=(a b c)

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
    target=${target//[][]/}
    cp "${@:1:$#-1}" "$work/${machines[${target%%:*}]}/home/${target#*:}"
}

ssh() { on "${machines[$1]}" eval "${*:2}"; }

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
            if [ "$1" = restart ] && [ -e "$root/pid" ]; then systemctl stop "$name"; fi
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
    for node in a b c b1 b2 c2; do
        on "$node" systemd-tmpfiles --create "$pages/deploy/debian/tmpfiles.d/ticketing.conf"
        # On one loopback interface, the standalone servers cannot have their usual ports.
        sed 's/:[59]225/:0/' "$pages/deploy/debian/server.toml" >"$work/$node/etc/ticketing/server.toml"
        on "$node" systemctl start ticketing-server
    done
}

status() { on "$1" follow $page "status --config"; }

# The warning of a slow member measures the machine that runs this test.
is_healthy() {
    local text
    text=$(status "$1") && grep -E '^ready +yes' <<<"$text" && ! grep -i warning <<<"$text" | grep -v "slow to respond"
}

api() { curl --silent --show-error --fail --max-time 30 "http://127.0.0.1:9090/api/v1/$1" | jq --exit-status "${@:2}"; }

has_result() { api "query?query=$(jq -rn --arg query "$1" '$query | @uri')" '.data.result != []'; }

# Requires a scrape after this call, so that it has used the current files.
await_scrapes() {
    await api targets "[.data.activeTargets[] | select(.health == \"up\" and
        .lastScrape > \"$(date --date '1 second' +%FT%T)\")] | length == 3"
}

all_targets_are_up() { [ "$(on monitoring follow $page 'up{job' | grep -c '=> 1 ')" = 3 ]; }

is_down_pending() { on monitoring follow $page ALERTS | grep 'TicketingDown.*pending.*10.0.0.1:9225'; }

holds() { ticketing hold shop/report -- echo "lock acquired" | grep -x "lock acquired"; }

# serves_certificate ADDRESS FILE. The peer port presents its certificate before it rejects this client.
serves_certificate() {
    { timeout 30 openssl s_client -connect "$1" </dev/null || true; } | openssl x509 | cmp - "$2"
}

await_healthy() {
    local node
    for node in "${nodes[@]}"; do await is_healthy "$node" || fail "$(status "$node")"; done
}

install_node() { on "$1" follow $page "enable --now" "s/@a/@${1:0:1}/"; }

# deploy [SED]: follows steps 1 to 5. SED replaces the addresses.
deploy() {
    local domain
    follow $page "scp -rp" "/scp -rp/b; ${1:-}"
    for node in a b c; do install_node "$node"; done
    on a follow $page "init --config" | tee "$work/init"
    domain=$(grep -Eom1 '[0-9a-f]{32}' "$work/init")
    await_healthy
    follow $page "ticketing hold" "s/=DOMAIN/=$domain/; ${1:-}"
    follow $page "ticketing ls" "${1:-}"
    ticketing hold shop/listed -- ticketing ls | grep shop/listed
    on monitoring follow $page "restart prometheus"
    await all_targets_are_up
}

test_walkthrough() {
    local token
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
    await_healthy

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

    step "durability: a lock survives a restart of all nodes"
    token=$(ticketing acquire shop/durable --lease 250 --token-only)
    for node in a b c; do on $node systemctl stop ticketing-server@$node; done
    for node in a b c; do on $node systemctl start ticketing-server@$node; done
    await_healthy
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

# copy_and_reload MACHINE...
copy_and_reload() {
    local node
    follow $page "copy()"
    for node; do on "$node" follow $page check-tenants; done
    on monitoring follow $page "reload prometheus"
}

# Follows the change procedure after its first step.
apply_change() {
    follow $page "saved addresses"
    copy_and_reload "${nodes[@]}"
    await_healthy
}

assert_directory_matches_nodes() {
    local node
    for node in "${nodes[@]}"; do diff -rq -x server.toml -x '*~' "$files/${node:0:1}" "$work/$node/etc/ticketing"; done
}

# is_revoked SECRET_FILE: every node rejects this secret.
is_revoked() {
    local address
    for address in ${TICKETING_SERVERS//,/ }; do
        (rejects 'auth|secret' ticketing ping --server "$address" --secret-file "$1") || return
    done
}

has_exited() { [ ! -e "/proc/$(cat "$work/$1/pid")/exe" ]; }

sql() { sqlite3 -bail "$work/database" "$@"; }

# fence_sql WORDS: prints a statement of the fencing page.
fence_sql() { block docs/concepts/fencing.md sql "$1"; }

create_database() { sql "$(fence_sql GLOB); CREATE TABLE orders (token TEXT)"; }

new_grant() { (follow $recovery token-check) | tail -n 1; }

# fenced_write "DOMAIN TOKEN": inserts an order behind the documented fence for SQLite.
fenced_write() {
    local domain=${1% *} token result
    token=$(printf %020u "${1#* }")
    result=$(sed "s/:key/'orders'/g; s/:domain/'$domain'/g; s/:token/'$token'/g" <<END | sql
BEGIN IMMEDIATE;
$(fence_sql "MAX(token, EXCLUDED");
INSERT INTO orders SELECT token FROM ticketing_fence WHERE domain = :domain AND token = :token;
SELECT CASE WHEN changes() THEN 'written' WHEN domain = :domain THEN 'stale fencing token' ELSE 'foreign domain' END
  FROM ticketing_fence;
COMMIT;
END
    )
    echo "$result"
    [ "$result" = written ]
}

# recreate_cluster WORDS [SED]: runs the `init` that contains WORDS, and then steps 4 to 6 of the runbook.
recreate_cluster() {
    local old=$TICKETING_EXPECT_DOMAIN highest domain grant
    highest=$(sql "$(block $recovery sql "MAX(token)")" | cut -d '|' -f 2)
    on a follow $recovery "$1" "s/\$HIGHEST_TOKEN/$highest --restart-grace 2/"
    await_healthy
    domain=$(on a follow $recovery "new fencing domain" | awk '$1 == "domain" { print $2 }')
    follow $recovery recovery-check "s/=DOMAIN/=$domain/; ${2:-}"
    grant=$(new_grant)
    [ "${grant#* }" -gt "$highest" ] || fail "the token of $grant is not above $highest"
    rejects "foreign domain" fenced_write "$grant"
    sql "$(fence_sql "NEW DOMAIN" | sed "s/NEW DOMAIN/$domain/; s/OLD DOMAIN/$old/")"
    fenced_write "$grant"
    rejects "foreign domain" fenced_write "$old $((10#$highest))"
}

test_changes() {
    local holder secret secrets=(shop-web.secret admin-secret peer-secret) address node
    step "deployment, and a hold that must survive every change"
    create_machines
    deploy
    # Like a real application, the holder has its own copy of the secret.
    cp "$files/client/shop-web.secret" "$work/application.secret"
    mkfifo "$work/finish"
    ticketing hold shop/survivor --secret-file "$work/application.secret" -- \
        sh -c "touch '$work/started'; cat '$work/finish'" &
    holder=$!
    await test -e "$work/started"

    step "an invalid tenants file is not installed"
    echo "[tenant.typo" >>"$files/private/tenants.toml"
    follow $page "saved addresses"
    follow $page "copy()"
    rejects "line [0-9]+" on a follow $page check-tenants
    sed -i '$d' "$files/private/tenants.toml"
    cmp "$files/private/tenants.toml" "$work/a/etc/ticketing/tenants.toml"

    step "new tenant"
    follow $page tenant.billing
    apply_change
    await follow $page billing/invoices

    step "rotation, first pass: the old and the new secrets work"
    cp -r "$files/private" "$work/old"
    # A secret that the operator has supplied can lack the final newline.
    truncate --size -1 "$files/private/shop-web.secret"
    for secret in "${secrets[@]}"; do follow $page "(echo; " "s/shop-web.secret/$secret/"; done
    follow $page "saved addresses"
    copy_and_reload a b c
    for node in a b c; do await eval "status $node | grep 'first of two secrets'"; done
    holds
    ticketing hold shop/report --secret-file "$work/old/shop-web.secret" -- true
    ticketing ls | grep shop/survivor
    await_scrapes
    cp "$files/client/shop-web.secret" "$work/application.secret"

    step "rotation, second pass: only the new secrets work"
    for secret in "${secrets[@]}"; do follow $page "sed -i" "s/shop-web.secret/$secret/"; done
    apply_change
    await is_revoked "$work/old/shop-web.secret"
    rejects secret ticketing ls --admin-secret-file "$work/old/admin-secret"
    if grep -lFf "$work/old/peer-secret" "$work"/[abc]/etc/ticketing/peer-secret; then fail "the old peer secret remains"; fi
    holds

    step "renewal: every port serves a new certificate"
    cp -r "$files"/[abc] "$work/old"
    follow $page "rm ~/ticketing-production"
    apply_change
    for address in 10.0.0.{1,2,3}; do
        node=${machines[$address]}
        for file in cert.pem peer-cert.pem; do rejects differ cmp "$files/$node/$file" "$work/old/$node/$file"; done
        await serves_certificate "$address:5225" "$files/$node/cert.pem"
        await serves_certificate "$address:9225" "$files/$node/cert.pem"
        await serves_certificate "$address:5235" "$files/$node/peer-cert.pem"
    done

    step "replacement at a new address: the new machine has every change, and can be the leader"
    follow $page 10.0.1.2
    copy_and_reload a c
    on a follow $page "replace b"
    install_node b1
    await has_exited b
    nodes=(a b1 c)
    await_healthy
    await on a ticketing-server transfer b --config /etc/ticketing/cluster.toml
    TICKETING_SERVERS=${TICKETING_SERVERS/10.0.0.2/10.0.1.2}
    holds
    follow $page billing/invoices
    is_revoked "$work/old/shop-web.secret"
    await_scrapes
    assert_directory_matches_nodes

    step "the hold has survived, and releases its lock at the new leader"
    kill -0 $holder
    : >"$work/finish"
    wait $holder
    ticketing hold shop/survivor --wait 0 -- true

    step "recovery from two lost nodes"
    create_database
    fenced_write "$(new_grant)"
    for node in b1 c; do kill -KILL "$(cat "$work/$node/pid")"; done
    openssl rand -hex 32 >"$files/private/peer-secret"
    follow $recovery generate.sh
    copy_and_reload a
    for node in b2 c2; do install_node "$node"; done
    on a follow $recovery "systemctl restart"
    nodes=(a b2 c2)
    recreate_cluster --force
    follow $page billing/invoices
    await_scrapes
    assert_directory_matches_nodes
}

# while_stopped COMMAND: runs a shell command on every node, while all of them are stopped.
while_stopped() {
    local node
    for node in a b c; do on $node systemctl stop ticketing-server@$node; done
    for node in a b c; do on $node sh -ec "$1"; done
    for node in a b c; do on $node systemctl start ticketing-server@$node; done
    await_healthy
}

test_restored_backup() {
    step "after a restore of all nodes, they look healthy, and the fence rejects new grants"
    create_machines
    deploy
    create_database
    while_stopped "cp -a /var/lib/ticketing/cluster backup"
    for _ in {1..10}; do fenced_write "$(new_grant)"; done
    while_stopped "rm -r /var/lib/ticketing/cluster; cp -a backup /var/lib/ticketing/cluster"
    for _ in 1 2; do rejects "stale fencing token" fenced_write "$(new_grant)"; done

    step "after the runbook, fenced writes succeed"
    for node in a b c; do on $node follow $recovery discarded-; done
    for node in a b c; do on $node follow $recovery "systemctl start" "s/@a/@$node/"; done
    for node in a b c; do await eval "{ status $node || true; } | grep ^ready"; done
    copy_and_reload a b c
    recreate_cluster "--new-identity --token-floor" "s/10.0.2./10.0.0./g"
}

test_upgrade() {
    local before
    step "a directory of 0.6.0, whose nodes have since received a tenant, a secret and a setting"
    create_machines
    git -c safe.directory="$pages" archive b48823f8 deploy/production deploy/monitoring | tar -x -C "$work"
    deploy "s|^deploy/|$work/&|"
    cp -a "$files" "$work/old"
    mkdir "$work/edits"
    cp "$files/a/tenants.toml" "$work/edits"
    follow $page tenant.billing "s|~/ticketing-production/private|$work/edits|"
    openssl rand -hex 32 >"$work/edits/shop-web.secret"
    for node in a b c; do
        on $node install -m 640 -g ticketing "$work"/edits/* /etc/ticketing
        echo "history = 5000" >>"$work/$node/etc/ticketing/cluster.toml"
        on $node systemctl reload ticketing-server@$node
    done
    echo "# edited" >>"$work/monitoring/etc/prometheus/prometheus.yml"

    step "the script warns until an import, and an address change from before the import is applied in full"
    cp -a "$files" "$work/moved"
    echo 10.0.0.1 10.0.1.2 10.0.0.3 >"$work/moved/cluster-hosts"
    for _ in 1 2; do "$generate" "$work/moved" 2>&1 | grep "warning: .*0.6.0"; done
    openssl verify -CAfile "$files/a/ca.pem" -verify_ip 10.0.1.2 "$work/moved/b/cert.pem"
    follow $page "fetch()" "/^fetch b/d; s|~/ticketing-production|$work/moved|; s/10.0.0.2/10.0.1.2/"
    if grep -F 10.0.0.2 "$work"/moved/{[abc]/cluster.toml,prometheus/prometheus.yml}; then fail "the old address remains"; fi
    [ ! -e "$work/moved/import-needed" ] || fail "the warning remains"

    step "an import changes nothing while the nodes disagree"
    follow $page "fetch()" /generate.sh/d
    cp "$work/old/c/shop-web.secret" "$files/import/c"
    before=$(cd "$files" && checksums)
    rejects "disagree.*c/shop-web.secret" "$generate" "$files"
    [ "$(cd "$files" && checksums)" = "$before" ] || fail "the files changed"

    step "after the import, the change procedure undoes nothing"
    follow $page "fetch()"
    assert_directory_matches_nodes
    cmp "$files"/replaced/*/private/shop-web.secret "$work/old/private/shop-web.secret"
    apply_change
    grep -x "# edited" "$work/monitoring/etc/prometheus/prometheus.yml"
    holds
    follow $page billing/invoices
    is_revoked "$work/old/private/shop-web.secret"
}

checksums() { find . -type f -exec sha256sum {} + | sort; }

test_repeated_steps() {
    step "repeating step 1 with a corrected address replaces the copied files"
    create_machines
    follow $page "scp -rp" "/generate.sh/s/10.0.0.2/10.0.1.2/"
    follow $page "scp -rp"
    for node in a b c; do diff -rq "$files/$node" "$work/$node/home/ticketing-files"; done
    diff -rq "$files/prometheus" "$work/monitoring/home/ticketing-files"

    step "repeating the commands for a new tenant does not define it twice"
    follow $page tenant.billing
    rejects "cannot overwrite" follow $page tenant.billing
    ticketing-server check-tenants "$files/private/tenants.toml"

    step "a run without checksums, as after 0.6.0, prints no errors from openssl"
    rm -r "$files/.checksums"
    cp "$files/a/tenants.toml" "$files/private"
    echo "# edited" >>"$files/prometheus/ticketing-alerts.yml"
    "$generate" "$files" 2>"$work/errors"
    if grep -v ^warning: "$work/errors"; then fail "unexpected errors"; fi
}

test_generator() {
    local before
    cd
    step "generate.sh: invalid arguments create nothing"
    rejects "three hosts" "$generate" out a b
    rejects "three hosts" "$generate" out
    rejects "listed twice" "$generate" out a b A
    for host in "" c:5225 10.0.0.3:5225 10.0.0.256 10.0.3 10.0.0.03 0.0.0.0 :: 1::2::3 "[::1]" c,d "c d" c/d -c c. c.1 '*.c'; do
        rejects "invalid host" "$generate" out a b "$host"
    done
    [ ! -e out ] || fail "the directory was created"

    step "generate.sh: names the lock that a killed first run has left"
    mkdir -p out/.lock
    rejects "cannot lock" "$generate" out a b c
    rm -r out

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
    if cat "my files"/private/*{secret,.pem} | grep -qFf - "$work/trace"; then fail "a secret was an argument"; fi

    step "generate.sh: never overwrites an edit, or creates a file that does not match the others"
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
    for file in b/{tenants.toml,peer-secret,peer-ca.pem} client/* prometheus/ticketing-{ca.pem,admin-secret}; do
        echo "# edited" >>"$file"
        rejects "$file .from private/" "$generate" . a moved c
        sed -i '$d' "$file"
    done
    for secrets in "" short "$(cat private/*secret)"; do
        echo "$secrets" >private/new.secret
        rejects "new.secret must have one secret" "$generate" .
    done
    rm private/new.secret
    mkdir -p import/a
    rejects "import/a is empty" "$generate" .
    mkdir import/a/secrets
    rejects "cannot import" "$generate" .
    rm -r import
    mkdir .lock
    rejects "cannot lock" "$generate" . a b c
    rmdir .lock
    [ "$(checksums)" = "$before" ] || fail "the files changed"

    step "generate.sh: clients get the newest secret, whatever the file's encoding"
    for encoding in UTF-8 UTF-16LE UTF-16BE; do
        printf '\xef\xbb\xbf# a comment\r\nthe-previous-secret\r\n the-secret-in-%s \r\n\r\n#old\r\n#\trotated-in-January' $encoding |
            iconv -f UTF-8 -t $encoding >private/new.secret
        "$generate" .
        echo "the-secret-in-$encoding" | cmp - client/new.secret
    done

    step "generate.sh: a shell can append to sources that were saved as UTF-16"
    echo the-previous-secret | iconv -f UTF-8 -t UTF-16 >private/new.secret
    iconv -f UTF-8 -t UTF-16 a/tenants.toml >private/tenants.toml
    "$generate" .
    cmp "$pages/deploy/production/tenants.toml" a/tenants.toml
    follow $page "(echo; " "s|~/.*|private/new.secret|"
    "$generate" .
    tail -n 1 private/new.secret | cmp - client/new.secret

    step "generate.sh: a move between any kinds of address keeps every key and edit"
    cp private/ca-key.pem private/ca-key.pem.bak
    echo "# db:5225 b.example:5225 110.0.0.2:5225" | tee -a [abc]/cluster.toml prometheus/*.yml >"$work/edit"
    sed -i '/^# edited/d' a/cluster.toml
    for host in 10.0.0.2 fd00::2 b.test 10.0.0.22 b; do
        printf '%s\r\n' A $host c >cluster-hosts
        before=$(checksums | cut -d ' ' -f 1 | uniq)
        "$generate" .
        if comm -23 - <(checksums | cut -d ' ' -f 1) <<<"$before" | grep .; then fail "a file was discarded"; fi
        "$generate" "$work/$host" a $host c
        for file in [abc]/cluster.toml prometheus/*.yml; do cat "$work/$host/$file" "$work/edit" | diff - "$file"; done
        if [[ $host == b* ]]; then flag=-verify_hostname; else flag=-verify_ip; fi
        for prefix in "" peer-; do openssl verify -CAfile "a/${prefix}ca.pem" $flag $host "b/${prefix}cert.pem"; done
    done
    if find a b c client prometheus -name '*ca-key*' | grep .; then fail "a CA key was copied"; fi
}

umask 022
mount -t tmpfs -o mode=755 tmpfs "$work"
trap '[ $? = 0 ] || find "$work" -maxdepth 2 -name log -exec tail -n 15 {} +' EXIT
trap 'exit 130' INT
unset "${!TICKETING_@}" TZ {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export HOME=$work/workstation/home
files=$HOME/ticketing-production
mkdir -p "$HOME"
cd "$pages"
"test_$4"
