#!/usr/bin/env bash
# Runs the documented PostgreSQL and Prometheus examples against the real programs:
#
#   tests/release/manual/integrations.sh BIN_DIR
#
# Requires root, for a network namespace with the documented addresses, and the Debian packages postgresql,
# prometheus and iproute2.
set -euo pipefail
if [ "${2:-}" != inside ]; then
    exec unshare --net sh -c 'ip link set lo up && exec "$@"' - pg_virtualenv -t "$0" "$1" inside
fi
PATH=$(realpath "$1"):$PATH
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/blocks.sh
. "$pages/tests/release/manual/blocks.sh"

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
cd "$work"
unset "${!TICKETING_@}"
for host in 1 2 3; do ip address add "10.0.0.$host/32" dev lo; done
HOME=$work TICKETING_ADMIN=0.0.0.0:9225 TICKETING_ADMIN_ALLOW_REMOTE=true serve docs/install.md "--path server" "/^cargo/d"
export TICKETING_SERVERS=127.0.0.1:5225
await ticketing ping

step "psql: a write succeeds unless its fencing token is stale"
block docs/reference/cli.md sql "report.sql" >report.sql
psql --command "CREATE TABLE report AS SELECT 1 AS id, '' AS body, 0::numeric(20) AS token"
follow docs/reference/cli.md "report.sql" | grep -x "UPDATE 1"
psql --command "UPDATE report SET token = 2 * token"
follow docs/reference/cli.md "report.sql" | grep -x "UPDATE 0"

step "Prometheus: loads the rules and scrapes every target"
cp "$pages/deploy/monitoring/alerts.yml" .
block docs/operations/monitoring.md yaml "scrape_configs" >prometheus.yml
echo "global: { scrape_interval: 2s }" >>prometheus.yml
promtool check config prometheus.yml
prometheus --config.file prometheus.yml --storage.tsdb.path metrics --log.level warn &
has_scraped() { promtool query instant http://127.0.0.1:9090 'count(ticketing_build_info)' | grep '=> 3 '; }
await has_scraped

step passed
