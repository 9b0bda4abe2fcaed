#!/usr/bin/env bash
# Deploys a cluster on Kubernetes using the documented commands, then tests a rolling update and a drain:
#
#   tests/manual/kubernetes.sh BIN_DIR [ROOT.tar]
#
# Kubernetes (kubernetes-up.sh) runs in an isolated system: see machine.sh for the requirements. The base
# images are the stubs from docker.sh, so nothing is compiled.
set -euo pipefail
export CONDA_PACKAGES="kubernetes-server=1.34 kubernetes-client=1.34 coredns"
[ "${1:-}" = --inside ] || exec "$(dirname "$0")/machine.sh" "$0" "$@"
pages=/clone
# shellcheck source=tests/manual/blocks.sh
. tests/manual/blocks.sh
# shellcheck source=tests/manual/docker.sh
. tests/manual/docker.sh
# shellcheck source=tests/manual/kubernetes-up.sh
. tests/manual/kubernetes-up.sh

k() { kubectl --namespace ticketing "$@"; }
trap '[ $? = 0 ] || { k get events,pods; k logs --selector app.kubernetes.io/name --prefix; }' EXIT
start_docker
start_kubernetes

servers=$(echo ticketing-{0,1,2}.ticketing.ticketing.svc:5225 | tr ' ' ,)
client() { kubectl exec client -- ticketing --server "$servers" "$@"; }
all_ready() { k rollout status statefulset/ticketing --timeout 4m; }

step "push the image and set its name in both manifests"
docker build --quiet --file deploy/docker/Dockerfile --tag $registry/ticketing:1 --tag $registry/ticketing:2 .
docker push --quiet --all-tags $registry/ticketing
sed -i "s|image: ticketing|image: $registry/ticketing:1|" deploy/kubernetes/{cluster,init}.yaml

step "initialize the cluster"
follow docs/install.md "kubectl apply" 's/rollout status/& --timeout 4m/'
k wait --for condition=Complete job/ticketing-init

step "a client in another namespace acquires a lock"
secret=$(k get secret ticketing --template '{{index .data "client-secret" | base64decode}}')
# The server is the image's only long-running program, so an unused one keeps the client pod alive.
kubectl run client --image $registry/ticketing:1 --env "TICKETING_CLIENT_SECRET=$secret"
kubectl wait --for condition=Ready pod/client --timeout 2m
token=$(client acquire payroll --lease 4m --token-only)

step "the leader shows the lock, and the followers name the leader"
leader=$(client ping | grep -o '{[^{]*"leads":true' | grep -o 'ticketing-[0-2]')
for pod in ticketing-{0,1,2}; do
    response=$(follow docs/install.md "kubectl exec" "s/ticketing-0/$pod/" 2>&1) || [ "$pod" != "$leader" ]
    if [ "$pod" = "$leader" ]; then grep "$token"; else grep "$leader"; fi <<<"$response"
done

step "a rolling update preserves the lock and keeps granting others"
k set image statefulset/ticketing server=$registry/ticketing:2
all_ready &
rollout=$!
while [ -e /proc/$rollout ]; do client acquire report --lease 1 --wait 8 >/dev/null; done
wait $rollout
exits 102 client acquire payroll --wait 1
client release payroll --token "$token"

step "only one node can be drained at a time, and the other two keep granting"
drain() { kubectl drain "$@" --pod-selector app.kubernetes.io/name=ticketing; }
drain node-1 --timeout 1m
exits 1 drain node-2 --timeout 5s 2>&1 | grep "disruption budget"
token=$(client acquire payroll --lease 4m --wait 8 --token-only)
kubectl uncordon node-1 node-2
all_ready

step "the lock survives deleting all pods at once"
k delete pod ticketing-{0,1,2}
client acquire report --wait 2m
exits 102 client acquire payroll --wait 1
client release payroll --token "$token"

step passed
