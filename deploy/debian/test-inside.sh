#!/bin/bash
# The test steps of test.sh. They run in its container, an otherwise idle Debian system.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive
pages=/test
cd "$pages"
# shellcheck source=tests/release/manual/blocks.sh
. ./blocks.sh

trap '[ $? = 0 ] || journalctl --no-pager --lines 60 --unit "ticketing*"' EXIT

fail() {
    echo "FAILED: $*"
    exit 1
}

is_ready() { ticketing-server status --json --admin "$1" | grep -q '"ready": *true'; }

main_pid() { systemctl show --property MainPID --value "$1"; }

step "install: the server starts immediately, on loopback"
follow docs/install.md "apt install ./dist" "1,/build.sh/d; s/amd64/$(dpkg --print-architecture)/"
await is_ready 127.0.0.1:9225
[ "$(ps -o user= -p "$(main_pid ticketing-server)")" = ticketing ] || fail "the server does not run as the user ticketing"

step "units: valid and sandboxed"
systemd-analyze verify --man=no ticketing-server.service ticketing-server@a.service
systemd-analyze security --no-pager --threshold=20 ticketing-server.service | tail -n 1
systemd-analyze security --no-pager --threshold=20 ticketing-server@a.service | tail -n 1

step "runbook: find expired leases and connected clients"
export TICKETING_SERVERS=127.0.0.1:5225
ticketing acquire payroll --lease 250
ticketing acquire forgotten --lease 1
journal_has_key() { follow docs/alerts.md "lease expired" | grep forgotten; }
await journal_has_key
follow docs/alerts.md "--since" | grep listening
exec 3<>/dev/tcp/127.0.0.1/5225
follow docs/alerts.md "ss -Htn" | grep -xE ' *[0-9]+ 127.0.0.1'
exec 3<&-

step "status page: reachable remotely only through a tunnel"
ip netns add laptop
ip link add server up type veth peer laptop netns laptop
ip address add 10.0.1.1/24 dev server
ip -n laptop -batch - <<<$'address add 10.0.1.2/24 dev laptop\nlink set laptop up\nlink set lo up'
ssh-keygen -q -t ed25519 -N '' -f ~root/.ssh/id_ed25519
cp ~root/.ssh/{id_ed25519.pub,authorized_keys}
echo "10.0.1.1 $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >~root/.ssh/known_hosts
browse() { nsenter --net=/run/netns/laptop curl --silent --fail --max-time 30 "http://$1"; }
if browse 10.0.1.1:9225; then fail "the status page is reachable from other machines"; fi
# -N: no interactive shell.
serve docs/operations/routine.md "ssh -L" "s|^|nsenter --net=/run/netns/laptop |; s/HOST/-N 10.0.1.1/"
await browse 127.0.0.1:9225
browse 127.0.0.1:9225/locks | grep payroll
stop

step "secret: created by root as documented, and unreadable by other users"
follow docs/install.md "sudo editor" "s/editor/sed -i 's|^#client-secret-file|client-secret-file|'/"
if setpriv --reuid=nobody --clear-groups cat /etc/ticketing/client-secret 2>/dev/null; then
    fail "the secret is world-readable"
fi
await is_ready 127.0.0.1:9225
export TICKETING_CLIENT_SECRET_FILE=/etc/ticketing/client-secret
token=$(ticketing acquire upgrade --lease 250 --token-only)

step "reload: rotates the secret without a restart"
before=$(main_pid ticketing-server)
cp /etc/ticketing/client-secret /tmp/first-secret
openssl rand -hex 32 >/etc/ticketing/client-secret
systemctl reload ticketing-server
await ticketing ping
if TICKETING_CLIENT_SECRET_FILE=/tmp/first-secret ticketing ping >/dev/null 2>&1; then
    fail "the old secret is still accepted"
fi
[ "$(main_pid ticketing-server)" = "$before" ] || fail "the server was restarted"

step "upgrade: restarts the server, preserving its configuration and held locks"
dpkg --install /test/next.deb
await is_ready 127.0.0.1:9225
[ "$(main_pid ticketing-server)" != "$before" ] || fail "the server was not restarted"
grep -q '^client-secret-file' /etc/ticketing/server.toml || fail "the configuration was lost"
ticketing release upgrade --token "$token"

step "cluster: three nodes on one machine"
openssl rand -hex 32 >/etc/ticketing/peer-secret
for host in 1 2 3; do ip address add "10.0.0.$host/32" dev lo; done
# These overrides are needed only because the nodes share a machine.
for node in a:9225 b:9226 c:9227; do
    mkdir "/etc/systemd/system/ticketing-server@${node%:*}.service.d"
    cat >"/etc/systemd/system/ticketing-server@${node%:*}.service.d/one-machine.conf" <<EOF
[Service]
StateDirectory=ticketing/cluster/%i
Environment=TICKETING_ADMIN=127.0.0.1:${node#*:} TICKETING_DATA_DIR=/var/lib/ticketing/cluster/%i
EOF
done
systemctl daemon-reload
for node in a b c; do follow docs/install.md "enable --now" "s/@a/@$node/"; done
for port in 9225 9226 9227; do await bash -c ": </dev/tcp/127.0.0.1/$port"; done
follow docs/install.md "init --config"
export TICKETING_SERVERS=10.0.0.1:5225,10.0.0.2:5225,10.0.0.3:5225
ticketing hold cluster -- echo "locked by a cluster"

step "upgrade: also restarts cluster nodes"
before=$(main_pid ticketing-server@a)
dpkg --install /test/next.deb
[ "$(main_pid ticketing-server@a)" != "$before" ] || fail "the node was not restarted"
await ticketing hold cluster --wait 5 -- true

step "remove: stops all servers, preserving data and configuration"
systemctl cat ticketing-server >/tmp/packaged.service
dpkg --remove ticketing
if pgrep ticketing-serv; then fail "a server is still running"; fi
[ -e /var/lib/ticketing/server ] || fail "the data was deleted"
[ -e /etc/ticketing/server.toml ] || fail "the configuration was deleted"

step "purge: leaves only the operator's secrets"
dpkg --purge ticketing
[ ! -e /var/lib/ticketing ] || fail "the data was not deleted"
[ "$(ls -x /etc/ticketing)" = "client-secret  peer-secret" ] || fail "unexpected contents of /etc/ticketing: $(ls /etc/ticketing)"
[ -z "$(find /etc/systemd/system -name 'ticketing*.service')" ] || fail "a service is still enabled"

rm -r /etc/ticketing
userdel ticketing
unset TICKETING_SERVERS TICKETING_CLIENT_SECRET_FILE
hash -r

step "archive: a standalone server and a development cluster"
serve docs/install.md "sudo tar" "1,/build.sh/d; s/x86_64-unknown-linux-musl/$(uname -m)-unknown-linux-gnu/"
ticketing hold archive --server 127.0.0.1:5225 -- true
stop
serve docs/operations/cluster.md "ticketing-server dev" "s/ dev / dev >output /"
await grep "Take a lock" output
sed -n 's/^Connect: //p; s/^Take a lock: //p' output | sh | grep mine
stop

step "manual setup: a user, a secret and TLS"
follow docs/operations/tls.md "CN=Ticketing CA"
follow docs/operations/tls.md "CN=locks.example.com"
echo 10.0.0.1 locks.example.com >>/etc/hosts
client=(ticketing --server locks.example.com:5225 --tls-ca ca.pem --secret-file /etc/ticketing/client-secret)
serve docs/install.md useradd "/^cargo install/d"
token=$("${client[@]}" acquire by-hand --lease 250 --token-only)
stop

step "documented systemd unit: recovers the held lock"
block docs/install.md toml listen >/etc/ticketing/server.toml
sed 's|/usr/bin|/usr/local/bin|' /tmp/packaged.service >/etc/systemd/system/ticketing-server.service
systemctl daemon-reload
follow docs/install.md "# as root"
await is_ready 127.0.0.1:9225
"${client[@]}" release by-hand --token "$token"

step passed
