#!/usr/bin/env bash
# Checks the chart's output for common platforms, without a cluster: deploy/helm/check.sh [CHART]
#
# HELM can name the program.
set -euo pipefail
here=$(dirname "$0")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
chart=$work/charts/ticketing
mkdir "$work/charts"
cp -RL "${1:-$here/ticketing}" "$chart"
status=0

# render CASE [FLAG...]: sets `output` to the manifests, or to Helm's error.
render() {
    name=$1
    output=$("${HELM:-helm}" template ticketing "$chart" --set image=x,existingSecret=s,bootstrap=true "${@:2}" 2>&1) || true
}

# expect COUNT PATTERN: asserts the number of matching lines.
expect() {
    local count
    count=$(grep -cE -- "$2" <<<"$output") || true
    if [ "$count" != "$1" ]; then
        echo "$name: $count lines match '$2', expected $1" >&2
        grep -A 3 '^Error' <<<"$output" >&2 || true
        status=1
    fi
}

ids='(runAsUser|runAsGroup|fsGroup):'
render defaults
expect 2 'publishNotReadyAddresses: true'
expect 1 'initialDelaySeconds: 35'
expect 3 'port: 52[23]5, appProtocol: tcp'
expect 3 'opaque-ports: 5225,5235'
expect 3 '- apiVersion: v1|kind: PersistentVolumeClaim|volumeMode: Filesystem'
expect 6 "$ids 65532"
expect 0 '\[::\]'
checksum=$(grep -oE '[0-9a-f]{64}' <<<"$output")

render "values that --reuse-values omits" --set ipv6=null,service=null,podLabels=null,affinity=null
expect 1 "$checksum"

render "a threshold for stuck jobs" --set monitoring.alerts=true,monitoring.stuckJobSeconds=7200
expect 1 'hold_age_seconds > 7200'

render IPv6 --set ipv6=true
expect 3 '"\[::\]:(5225|5235|9225)"'

render "platform values" --values "$here/check-values.yaml" --set-string 'podAnnotations.config\.linkerd\.io/opaque-ports=1'
expect 2 'team: shop'
expect 2 'key: spot'
expect 1 'app: batch'
expect 1 'topologyKey: kubernetes.io/hostname'
expect 1 'owner: platform'
expect 1 'opaque-ports: "1"'

render "the selector's label" --set 'podLabels.app\.kubernetes\.io/name=other'
expect 1 'podLabels cannot set'

render "a client CA without tenants" --set tls.serverSecret=t,tls.clientCASecret=ca
expect 1 'requires tenantsSecret.*certificate_san'
render "a client CA with tenants" --set tls.serverSecret=t,tls.clientCASecret=ca,tenantsSecret=p,adminSecret=a
expect 1 'kind: StatefulSet'

render OpenShift --set podSecurityContext.runAsUser=null,podSecurityContext.runAsGroup=null,podSecurityContext.fsGroup=null
expect 0 "$ids"
expect 2 'runAsNonRoot: true'
render "OpenShift with existing volumes" --api-versions security.openshift.io/v1
expect 6 "$ids 65532"

chart=$work
cat >"$chart/Chart.yaml" <<END
apiVersion: v2
name: platform
version: 1.0.0
dependencies: [{ name: ticketing, version: "*", condition: ticketing.enabled }]
END
render subchart --set ticketing.enabled=true,ticketing.image=x,ticketing.existingSecret=s,global.team=shop
expect 1 'kind: StatefulSet'
render "disabled subchart" --set ticketing.enabled=false
expect 0 .
exit $status
