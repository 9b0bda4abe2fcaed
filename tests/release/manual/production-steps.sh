# shellcheck shell=bash
# The manual's steps that the scenarios of production.sh share, and the assertions about their results.
# shellcheck disable=SC2154 # production.sh sets the variables.

# The machines of the current members. The first letter is the member's name.
nodes=(a b c)

status() { on "$1" follow "$page" "status --config"; }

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
        .lastScrape > \"$(date --date '1 second' +%FT%T)\")] | length == ${#nodes[@]}"
}

all_targets_are_up() { [ "$(on monitoring follow "$page" 'up{job' | grep -c '=> 1 ')" = ${#nodes[@]} ]; }

is_down_pending() { on monitoring follow "$page" ALERTS | grep 'TicketingDown.*pending.*10.0.0.1:9225'; }

holds() { ticketing hold shop/report -- echo "lock acquired" | grep -x "lock acquired"; }

# serves_certificate ADDRESS FILE. The peer port presents its certificate before it rejects this client.
serves_certificate() {
    { timeout 30 openssl s_client -connect "$1" </dev/null || true; } | openssl x509 | cmp - "$2"
}

await_healthy() {
    local node
    for node in "${nodes[@]}"; do await is_healthy "$node" || fail "$(status "$node")"; done
}

check_cluster() { follow "$page" check.sh; }

install_node() {
    install_package "$1"
    on "$1" follow "$page" "enable --now" "s/@a/@${1:0:1}/"
}

# deploy [SED]: follows steps 1 to 5. SED replaces the addresses.
deploy() {
    local domain
    follow "$page" "scp -rp" "/scp -rp/b; ${1:-}"
    for node in a b c; do install_node "$node"; done
    on a follow "$page" "init --config" | tee "$work/init"
    domain=$(grep -Eom1 '[0-9a-f]{32}' "$work/init")
    await_healthy
    follow "$page" "ticketing hold" "s/=DOMAIN/=$domain/; ${1:-}"
    follow "$page" "ticketing ls" "${1:-}"
    ticketing hold shop/listed -- ticketing ls | grep shop/listed
    on monitoring follow "$page" "restart prometheus"
    await all_targets_are_up
}

# copy_and_reload MACHINE...
copy_and_reload() {
    local node
    follow "$page" "copy()"
    for node; do on "$node" follow "$page" check-tenants; done
    on monitoring follow "$page" "reload prometheus"
}

restart_node() { on "$1" follow "$page" "the node's own name" "s/@a/@${1:0:1}/; ${2:-}"; }

# apply_change [restart]: follows the change procedure after its edit.
apply_change() {
    local node
    follow "$page" "saved addresses"
    copy_and_reload "${nodes[@]}"
    if [ "${1:-}" = restart ]; then
        for node in "${nodes[@]}"; do restart_node "$node"; done
    fi
    check_cluster
}

# add_setting LINE: appends it to the settings of every node.
add_setting() { echo "$1" | tee -a "$files"/[a-e]/cluster.toml; }

# The command would wait for a failed node indefinitely.
resize_cluster() { on a follow "$page" "resize --cluster" "s/^sudo/& timeout 120/"; }

grow() {
    follow "$page" "10.0.0.5 10.0.0.6"
    copy_and_reload a b c
    install_node d
    install_node e
    nodes=(a b c d e)
    resize_cluster
}

# assert_directory_matches_nodes [DIFF_FLAG...]
assert_directory_matches_nodes() {
    local node
    for node in "${nodes[@]}"; do diff -rq -x server.toml -x '*~' "$@" "$files/${node:0:1}" "$work/$node/etc/ticketing"; done
}

# is_revoked SECRET_FILE: every node rejects this secret.
is_revoked() {
    local address
    for address in ${TICKETING_SERVERS//,/ }; do
        (rejects 'auth|secret' ticketing ping --server "$address" --secret-file "$1") || return
    done
}

leader() { status a | awk '$3 == "leader" { print $1 }' | grep .; }

# Starts a hold that must survive until `finish_hold`. Like a real application, it has its own copy of the files.
start_hold() {
    mkdir "$work/application"
    update_application
    mkfifo "$work/finish"
    ticketing hold shop/survivor --secret-file "$work/application/shop-web.secret" --tls-ca "$work/application/ca.pem" -- \
        sh -c "touch '$work/started'; cat '$work/finish'" &
    holder=$!
    await test -e "$work/started"
}

update_application() { cp "$files"/client/{ca.pem,shop-web.secret} "$work/application"; }

finish_hold() {
    step "the hold has survived, and releases its lock"
    kill -0 "$holder"
    : >"$work/finish"
    wait "$holder"
    ticketing hold shop/survivor --wait 0 -- true
}
