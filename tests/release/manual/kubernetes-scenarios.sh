# shellcheck shell=bash
# The scenarios of kubernetes.sh. Those from `bad_values` to `dead_machine` use the cluster and the clients that
# `install` starts. The others begin with an empty namespace.
# shellcheck disable=SC2034 # The documented commands read some of the variables.

scenarios=(install bad_values resize rotation drain deleted_volume dns_outage dead_machine
    two_pods upgrade chart_upgrade bootstrap options manifests)
namespace=${NAMESPACE:-ticketing}
journal=/k8s/$namespace/journal/lines
IMAGE=${registry:?}/ticketing:1
CHART=/clone/deploy/helm/ticketing
servers=(--selector "app.kubernetes.io/name=ticketing")

# runbook WORDS [SED]
runbook() { follow docs/operations/kubernetes.md "$1" "s/--namespace ticketing/--namespace $namespace/; ${2:-}"; }
clients() { kubectl --namespace "$namespace-clients" "$@"; }
client() { clients exec client-1 -- ticketing "$@"; }
upgrade() { helm upgrade ticketing $CHART --reuse-values "$@"; }
status() { kubectl exec "$1" -- ticketing-server status "${@:2}"; }
field() { kubectl get "$1" --output "jsonpath={$2}"; }
pod_ids() { kubectl get pods "$@" --output 'jsonpath={.items[*].metadata.uid}'; }
is_helm_3() { [[ $(helm version --short) == v3* ]]; }
all_ready() { kubectl rollout status statefulset/ticketing --timeout 6m; }

leader_pod() {
    local pod
    # Three rounds, in case of an election.
    for pod in {,,}ticketing-{0,1,2}; do
        if prints '"role":"leader"' kubectl exec "$pod" -- ticketing-server status --json &>/dev/null; then
            echo "$pod"
            return
        fi
    done
    return 1
}

# prints PATTERN COMMAND...: asserts that the output matches, whatever the exit code.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    grep --extended-regexp --max-count 1 -- "$1" <<<"$output" || { echo "no match for $1 in: $output" >&2 && return 1; }
}

# rejects PATTERN COMMAND...: asserts that the command fails with this cause.
rejects() {
    local output
    if output=$("${@:2}" 2>&1); then echo "unexpected success: ${*:2}" >&2 && return 1; fi
    prints "$1" echo "$output"
}

# Like `await`, for up to five minutes. It polls slowly, because kubectl would take the servers' CPU.
eventually() {
    local end=$((SECONDS + 300))
    until "$@" &>/dev/null; do
        [ $SECONDS -lt $end ] || { "$@"; return; }
        sleep 3
    done
}

diagnose() {
    kubectl get events --field-selector type=Warning
    kubectl get pods,jobs,pvc --output wide
    kubectl logs "${servers[@]}" --prefix
    clients logs --selector run --prefix
    grep -v '^[a-z]* counter [0-9]\{4\}' "$journal"
}

reset() {
    kubectl delete namespace "$namespace" "$namespace-clients" --ignore-not-found
    rm -f "$journal"
}

create_namespace() {
    kubectl create namespace "$namespace"
    kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted
}

# publish_secret [FLAG...]: makes standard input the clients' secret. The flags can add other files.
publish_secret() {
    clients create secret generic client --from-file client-secret=/dev/stdin "$@" --dry-run=client --output yaml |
        clients apply --filename -
}

# start_clients VARIABLES [FLAG...]: starts two client pods. Standard input is their secret.
start_clients() {
    kubectl create namespace "$namespace-clients"
    install -d -m 777 "$(dirname "$journal")"
    publish_secret "${@:2}"
    eventually clients get serviceaccount default
    for pod in client-{1,2}; do
        clients create --filename - <<END
apiVersion: v1
kind: Pod
metadata: { name: $pod, labels: { run: client } }
spec:
  nodeName: node-5
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  containers:
    - name: client
      image: $registry/ticketing:client
      command: [/client]
      env: [$(sed -nE 's/^ *(TICKETING_\w+)=(.*)/{ name: \1, value: "\2" },/p' <<<"$1" | tr -d '\n')]
      volumeMounts: [{ name: journal, mountPath: /journal }, { name: secret, mountPath: /etc/ticketing }]
  volumes:
    - { name: journal, hostPath: { path: $(dirname "$journal") } }
    - { name: secret, secret: { secretName: client } }
END
    done
    eventually grep "start singleton" "$journal"
    eventually grep "start scheduler" "$journal"
    check_clients
}

client_secret() { field "secret/$1" .data.client-secret | base64 --decode; }
default_variables() {
    printf '%s\n' "TICKETING_SERVERS=locks.$namespace.svc:5225" TICKETING_CLIENT_SECRET_FILE=/etc/ticketing/client-secret
}

# Fails on any client error or loss, on overlapping holders, and on a token that does not increase.
check_journal() {
    awk '
        function fail(cause) { print "journal line " NR ": " cause ": " $0; failed = 1 }
        $1 == "error" { fail("error or loss") }
        $1 == "start" {
            if (holder[$2]) fail("overlap")
            # Tokens are compared as strings, because they exceed the precision of awk.
            if (length($3) == length(last[$2]) && $3 "" <= last[$2]) fail("token did not increase")
            holder[$2] = last[$2] = $3 ""
            holds++
        }
        $1 == "end" { if (holder[$2] != $3 "") fail("overlap"); holder[$2] = "" }
        END { print holds " holds"; exit failed }
    ' "$journal"
}

has_grown() { [ "$(tail -n "+$1" "$journal" | grep "^end counter" | cut -d' ' -f4 | sort -u | wc -l)" = 2 ]; }

# Both clients must still get locks, and the servers must confirm the first grants of the long-running ones.
check_clients() {
    eventually has_grown $(($(wc -l <"$journal") + 1))
    check_journal
    prints "\"token\":\"$(grep -m 1 "^start scheduler" "$journal" | cut -d' ' -f3)\"" client leader scheduler
    prints '"holders":1,.*"waiters":1' client leader singleton
}

scenario_shell() { sleep infinity; }

scenario_install() {
    reset
    local started=$SECONDS
    runbook "helm install ticketing"
    # A recreated namespace looks like this installation, so it must outlast the longest lease.
    [ $((SECONDS - started)) -ge 250 ]
    kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted 2>&1 | (! grep Warning)
    [ "$(kubectl get nodes --output 'jsonpath={.items[*].metadata.name}' \
        --selector "kubernetes.io/hostname in ($(kubectl get pods "${servers[@]}" \
        --output 'jsonpath={range .items[*]}{.spec.nodeName},{end}')),topology.kubernetes.io/zone in (b,c)")" = "node-3 node-4" ]
    local notes before
    notes=$(helm get notes ticketing)
    prints "turn bootstrap off" echo "$notes"
    eval "$(grep "get secret" <<<"$notes")" | start_clients "$notes"

    step "turning bootstrap off removes the Job and restarts nothing"
    before=$(pod_ids "${servers[@]}")
    runbook "bootstrap=false"
    [ -z "$(kubectl get jobs --output name)" ]
    all_ready
    [ "$(pod_ids "${servers[@]}")" = "$before" ]

    step "the leader's pod shows a lock"
    runbook "ticketing show" "s/payroll/singleton/; s/ticketing-0/$(leader_pod)/"

    step "clients need the secret, and no runbook can use the admin port between pods"
    exits 110 clients exec client-1 -- /bin/bash -c 'unset TICKETING_CLIENT_SECRET_FILE; ticketing hold a -- sleep 0'
    exits 1 kubectl exec ticketing-0 -- ticketing-server status --admin "ticketing-1.ticketing.$namespace.svc:9225"
    check_clients
}

scenario_bad_values() {
    local before
    before=$(pod_ids ticketing-{0,1})
    kubectl create secret generic no-key --from-literal tls.crt=x --dry-run=client --output yaml | kubectl apply --filename -
    rejects "replicas.*3, 5" upgrade --set replicas=4
    rejects "Secret absent does not exist" upgrade --set existingSecret=absent
    rejects "Secret no-key has no key tls.key" upgrade --set tls.serverSecret=no-key
    rejects "requires adminSecret" upgrade --set tenantsSecret=no-key
    rejects "init.* not allowed" upgrade --set settings.init=true
    rejects "below 100m" upgrade --set resources.limits.cpu=20m,resources.requests.cpu=20m
    rejects "below 128Mi" upgrade --set resources.limits.memory=16Mi,resources.requests.memory=16Mi
    rejects "set image" upgrade --set image=
    kubectl create secret generic other --from-literal client-secret=other \
        --from-file peer-secret=<(field secret/ticketing .data.peer-secret | base64 --decode)
    rejects "Secret other lacks the client-secret" upgrade --set existingSecret=other
    kubectl create secret generic utf-16 --from-file client-secret=<(client_secret ticketing | iconv -t UTF-16) \
        --from-file peer-secret=<(field secret/ticketing .data.peer-secret | base64 --decode)
    upgrade --set existingSecret=utf-16 --dry-run=server >/dev/null
    kubectl create secret generic tls --from-literal tls.crt=x --from-literal tls.key=x --from-literal ca.crt=x
    rejects "would add the tls Secret" upgrade --set tls.serverSecret=tls
    rejects "would add the peer-tls Secret" upgrade --set tls.peerSecret=tls

    step "a GitOps sync cannot regenerate the Secret"
    rejects "set existingSecret" helm template ticketing $CHART --namespace "$namespace" --set "image=$IMAGE"
    rejects immutable kubectl patch secret ticketing --patch '{"stringData":{"client-secret":"other"}}'

    step "a rollout stops at a broken node"
    rejects . upgrade --set settings.max-helt=5 --wait --timeout 30s
    eventually prints "unexpected argument '--max-helt" kubectl describe pod ticketing-2
    check_clients
    POD=ticketing-2 runbook "partition 5"
    [ "$(pod_ids ticketing-{0,1})" = "$before" ]

    step "a rollout that stops at another pod than the last is undone without an outage"
    before=$(pod_ids ticketing-0)
    upgrade --set "nodeSelector.kubernetes\.io/hostname=$(field pod/ticketing-2 .spec.nodeName)"
    eventually kubectl wait --for condition=PodScheduled=false pod/ticketing-1 --timeout 5s
    rejects "would lose the quorum" upgrade --set settings.max-hold=7200
    POD=ticketing-1 runbook "partition 5"
    [ "$(pod_ids ticketing-0)" = "$before" ]
    [ -z "$(field pod/ticketing-2 .spec.nodeSelector)" ]
    check_clients
}

has_voters() { [ "$(status ticketing-0 | grep -cE ' (voter|leader) +ticketing-')" = "$1" ]; }

scenario_resize() {
    local before
    before=$(pod_ids ticketing-{0,1,2})
    step "a grow that lacks a machine is cancelled"
    upgrade --set replicas=5
    eventually prints Unschedulable kubectl get pods "${servers[@]}" --output yaml
    # Members that have lost their volumes look the same.
    kubectl delete pvc data-ticketing-{3,4} --wait=false
    rejects "still be a member" upgrade --set replicas=3
    runbook "replicas=3"
    [ "$(field statefulset/ticketing .spec.replicas)" = 3 ]
    kubectl wait --for delete pod/ticketing-{3,4} --timeout 2m

    step "grow and shrink"
    kubectl uncordon node-5
    runbook "replicas=5"
    all_ready
    has_voters 5
    check_clients
    rejects "still be a member" upgrade --set replicas=3
    # A restarted member is unready for 35 seconds.
    kubectl delete pod ticketing-{3,4}
    rejects "still be a member" upgrade --set replicas=3
    all_ready
    runbook "replicas=3"
    kubectl cordon node-5
    has_voters 3
    [ "$(pod_ids ticketing-{0,1,2})" = "$before" ]
    check_clients
}

# has_reloaded TIME: whether all three nodes have reloaded since then.
has_reloaded() {
    [ "$(kubectl logs "${servers[@]}" --prefix --since-time "$1" --tail -1 | grep reloaded | cut -d' ' -f1 | sort -u | wc -l)" = 3 ]
}
has_secret() { [ "$(clients exec "$1" -- cat /etc/ticketing/client-secret)" = "$2" ]; }

scenario_rotation() {
    local started old new output
    cd "/k8s/$namespace" || return
    started=$(date -u +%FT%TZ)
    runbook "SECRET=ticketing-rotated"
    umask 022
    eventually has_reloaded "$started"
    runbook "grep reload"
    eventually prints "first of two client secrets" status "$(leader_pod)"
    old=$(head -n 1 client-secret) new=$(tail -n 1 client-secret)
    publish_secret <<<"$new"
    for pod in client-{1,2}; do eventually has_secret "$pod" "$new"; done
    output=$(runbook "rollout restart")
    if grep "first of two" <<<"$output"; then return 1; fi
    started=$(date -u +%FT%TZ)
    runbook "sed -i"
    eventually has_reloaded "$started"
    cd /clone || return
    check_clients

    step "a rollback does not restore the old secret"
    upgrade | prints "get secret ticketing-rotated" cat
    helm rollback ticketing --wait
    [ "$(client_secret ticketing-rotated)" = "$new" ]
    exits 110 clients exec client-1 -- /bin/bash -c \
        "unset TICKETING_CLIENT_SECRET_FILE; TICKETING_CLIENT_SECRET=$old ticketing hold a -- sleep 0"
    check_clients
}

seconds() { date --date "$(field "$@")" +%s; }

# Updates and drains proceed once a pod is ready, so that must not precede the expiry of its old address in DNS.
has_outlasted_dns() {
    local started ready
    started=$(seconds "pod/$1" '.status.containerStatuses[0].state.running.startedAt')
    ready=$(seconds "pod/$1" '.status.conditions[?(@.type=="Ready")].lastTransitionTime')
    echo "$1 was ready after $((ready - started)) s"
    [ $((ready - started)) -gt 30 ]
}

scenario_drain() {
    local pod
    if [ "$(leader_pod)" = ticketing-2 ]; then kubectl exec ticketing-2 -- ticketing-server transfer; fi
    pod=$(leader_pod)
    local nodes=("$(field "pod/$pod" .spec.nodeName)" "$(field pod/ticketing-2 .spec.nodeName)")
    kubectl drain "${nodes[0]}" --timeout 1m
    rejects "disruption budget" kubectl drain "${nodes[1]}" --timeout 5s
    rejects "would lose the quorum" upgrade --set settings.max-hold=7200
    # This one restarts nothing.
    upgrade --set monitoring.namespace=other
    check_clients
    kubectl uncordon "${nodes[@]}"
    all_ready
    has_outlasted_dns "$pod"
    check_clients
}

scenario_deleted_volume() {
    local POD volume
    POD=$(leader_pod)
    volume=$(field "pvc/data-$POD" .spec.volumeName)
    runbook 'kubectl delete pvc "data-'
    eventually kubectl wait --for condition=Ready "pod/$POD" --timeout 5s
    [ "$(field "pvc/data-$POD" .spec.volumeName)" != "$volume" ]
    has_voters 3
    check_clients
}

server_pid() {
    local id
    id=$(field "pod/$1" '.status.containerStatuses[0].containerID')
    cat "/run/$(field "pod/$1" .spec.nodeName)/io.containerd.runtime.v2.task/k8s.io/${id#*//}/init.pid"
}

scenario_dns_outage() {
    local pod
    pod=$(leader_pod)
    kill -KILL "$(cat /k8s/coredns.pid)"
    kill -KILL "$(server_pid "$pod")"
    [[ $(leader_pod) == ticketing-[!"${pod#*-}"] ]]
    # Longer than the clients' leases, so that they must renew with the new leader.
    sleep 25
    check_journal
    start_dns
    eventually kubectl wait --for condition=Ready "pod/$pod" --timeout 5s
    [ "$(field "pod/$pod" '.status.containerStatuses[0].restartCount')" != 0 ]
    check_clients
}

scenario_dead_machine() {
    local POD NODE pid
    POD=$(leader_pod)
    NODE=$(field "pod/$POD" .spec.nodeName)
    pid=$(server_pid "$POD")
    # Without its link, the pod sends no resets, as after a power failure.
    kill -KILL "$(cat "/k8s/$NODE/kubelet.pid")"
    nsenter --target "$pid" --net ip link set eth0 down
    kill -KILL "$pid"
    eventually kubectl wait --for condition=Ready=false "pod/$POD" --timeout 5s
    check_clients
    # The Service still sends a third of the connections to that machine.
    clients exec client-1 -- /bin/bash -ec 'for _ in {1..20}; do ticketing hold new -- sleep 0; done'
    runbook "kubectl delete node"
    runbook 'kubectl delete pvc "data-'
    eventually kubectl wait --for condition=Ready "pod/$POD" --timeout 5s
    [ "$(field "pod/$POD" .spec.nodeName)" != "$NODE" ]
    has_voters 3
    check_clients
    start_kubelet "$NODE"
    eventually kubectl wait --for condition=Ready "node/$NODE"

    step "the journal reveals a loss"
    kubectl exec "$(leader_pod)" -- ticketing release singleton --force --reason test
    eventually rejects "error or loss" check_journal
}

install_chart() { helm install ticketing $CHART --set "image=$IMAGE" "$@"; }

# start_cluster [FLAG...]: installs the chart without the wait for old leases, and starts the clients.
start_cluster() {
    reset
    create_namespace
    install_chart "$@"
    eventually kubectl exec ticketing-0 -- ticketing-server init --restart-grace 0
    all_ready
    client_secret ticketing | start_clients "$(default_variables)"
}

# holds_through COMMAND SECONDS: a holder works for that long while COMMAND, given the leader's pod, deletes pods.
holds_through() {
    local leader holder pod key=$1-$SECONDS
    leader=$(leader_pod)
    # The worst case: DNS caches the addresses just before they change.
    kill -KILL "$(cat /k8s/coredns.pid)"
    await test ! -e "/proc/$(cat /k8s/coredns.pid)"
    start_dns
    for pod in ticketing-{0,1,2}; do await getent ahosts "$pod.ticketing.$namespace.svc.cluster.local"; done
    client hold "$key" -- /client work "$2" &
    holder=$!
    await grep "start $key" "$journal"
    "$1" "$leader"
    wait "$holder"
    all_ready
    # The other clients' leases can be shorter than the restart, so only their progress is required.
    eventually has_grown $(($(wc -l <"$journal") + 1))
}

next_pod() { echo "ticketing-$(((${1#*-} + 1) % 3))"; }

# The survivor has the old addresses of both pods, and one of them can become the leader, long before it is ready.
delete_leader_and_follower() {
    local pods=("$1" "$(next_pod "$1")") pids
    pids=("$(server_pid "${pods[0]}")" "$(server_pid "${pods[1]}")")
    # A graceful stop could transfer the leadership to the survivor, which is the case below.
    kill -STOP "${pids[@]}"
    kubectl delete pod "${pods[@]}" --wait=false
    kill -KILL "${pids[@]}"
}

# The survivor has the longest log, so it votes for neither pod, and must reach one before DNS has its address.
delete_followers() { kubectl delete pod "$(next_pod "$1")" "$(next_pod "$(next_pod "$1")")"; }

scenario_two_pods() {
    start_cluster
    step "the default lease survives, because the Service reaches an unready leader"
    holds_through delete_leader_and_follower 45
    step "it also survives, because the survivor dials the addresses that the pods connect from"
    holds_through delete_followers 45
}

scenario_ipv6() {
    start_cluster --set ipv6=true
    prints '^[0-9a-f:]+$' field pod/ticketing-0 '.status.podIPs[*].ip'
    runbook "ticketing show" "s/payroll/singleton/; s/ticketing-0/$(leader_pod)/"
    holds_through delete_leader_and_follower 45
    holds_through delete_followers 45
}

scenario_chart_upgrade() {
    local claims
    CHART=/files/helm/ticketing IMAGE=$registry/ticketing:released start_cluster --set storage.className=local
    claims=$(field statefulset/ticketing .spec.volumeClaimTemplates)

    step "the released chart's values and image work, without this chart's defaults"
    upgrade
    all_ready
    has_outlasted_dns ticketing-1
    [ "$(field statefulset/ticketing .spec.volumeClaimTemplates)" = "$claims" ]
    check_clients

    step "Kubernetes accepts the platform values"
    runbook "--reset-then-reuse-values" 's|--wait|--values deploy/helm/check-values.yaml &|'
    runs "$IMAGE"
    [ "$(field pod/ticketing-0 .metadata.labels.team) $(field service/locks .metadata.annotations.owner)" = "shop platform" ]
    check_clients
}

# localize IMAGE FILE...: edits plain manifests as a reader would.
localize() {
    sed -i -E "s|image: \"?ticketing\"?$|image: $1|; s/\.ticketing\.svc/.$namespace.svc/g
        s/namespace: \"?ticketing\"?/namespace: $namespace/; /^kind: Namespace/,/name:/s/ticketing/$namespace/" "${@:2}"
}
runs() { [ "$(kubectl get pods "${servers[@]}" --output 'jsonpath={.items[*].spec.containers[0].image}')" = "$1 $1 $1" ]; }

adopt() {
    local edit=
    if is_helm_3; then edit='s/ --server-side=false//'; fi
    runbook "--take-ownership" "$edit"
}

scenario_upgrade() {
    local previous=$registry/ticketing:released directory=/k8s/$namespace
    reset
    step "Helm adopts a cluster from the released manifests"
    cp /files/kubernetes/{cluster,init}.yaml "$directory"
    localize "$previous" "$directory"/{cluster,init}.yaml
    runbook "kubectl apply --filename deploy" "s|deploy/kubernetes|$directory|"
    client_secret ticketing | start_clients "$(default_variables)"
    IMAGE=$previous adopt
    all_ready
    check_clients

    step "upgrade the version and a setting, roll back, and upgrade again"
    runbook "--reset-then-reuse-values" 's/--wait/--set settings.max-held=12345 &/'
    runs "$IMAGE"
    check_clients
    runbook "helm rollback ticketing --wait"
    runs "$previous"
    check_clients
    runbook "--reset-then-reuse-values" 's/--wait/--set settings.max-held=12345 &/'
    runs "$IMAGE"
    prints 12345 kubectl logs ticketing-0
    check_clients
    rejects "Secret ticketing is missing|cannot be imported" helm upgrade ticketing $CHART --set "image=$IMAGE"
}

domain() { status ticketing-0 --json | grep -o '"identity":"[^"]*"'; }
is_blank() { prints "no node belongs to a cluster" kubectl logs ticketing-0 && prints '"role":"blank"' status ticketing-0 --json; }
lose_all_volumes() {
    kubectl delete pvc --all --wait=false
    kubectl delete pod ticketing-{0,1,2}
    eventually is_blank
}

scenario_bootstrap() {
    local secret first notes
    reset
    create_namespace
    step "nothing is initialized without bootstrap"
    install_chart
    eventually is_blank
    secret=$(client_secret ticketing)

    step "an upgrade repairs pods and a Job that have the wrong image, and then waits for old leases"
    upgrade --set "bootstrap=true,image=$registry/absent"
    kubectl delete pod ticketing-{0,1}
    upgrade --set "image=$IMAGE" | prints "delete pods" cat
    runbook "kubectl delete pods"
    eventually prints "old leases" status ticketing-0
    kubectl wait --for condition=Complete job/ticketing-init-3 --timeout 8m
    all_ready
    first=$(domain)

    step "an upgrade does not advise deleting orphaned pods, which still serve"
    kubectl delete statefulset ticketing --cascade=orphan
    notes=$(upgrade)
    [[ $notes != *"delete pods"* ]]

    step "a reinstallation resumes the cluster"
    helm uninstall ticketing --wait
    # That upgrade disabled the Job. Test the case in which none has, so that the Job runs again.
    kubectl delete configmap ticketing-initialized
    install_chart --set bootstrap=true
    eventually prints "$first" domain
    eventually prints "already" kubectl logs job/ticketing-init

    step "after the loss of the Job and all volumes, no upgrade or rollback initializes a cluster"
    # The Job is still retrying, so wait until its pods are gone too.
    kubectl delete job ticketing-init --cascade=foreground
    lose_all_volumes
    upgrade | prints "bootstrap=true was ignored" cat
    [ -z "$(kubectl get jobs --output name)" ]
    helm rollback ticketing 1
    kubectl wait --for condition=Complete job/ticketing-init --timeout 2m
    is_blank
    is_helm_3 || helm rollback ticketing 2
    upgrade --set bootstrap=false
    upgrade --set bootstrap=true
    [ -z "$(kubectl get jobs --output name)" ]
    is_blank

    step "a deliberate initialization waits for old leases"
    kubectl exec ticketing-0 -- ticketing-server init --new-identity
    eventually prints "old leases" status ticketing-0
    [ "$(client_secret ticketing)" = "$secret" ]

    step "a lost Secret is not regenerated, and an installation does not ignore an earlier cluster"
    kubectl delete secret ticketing
    rejects "Secret ticketing is missing" upgrade
    helm uninstall ticketing --wait
    kubectl delete pvc --all
    rejects "kubectl delete configmap ticketing-initialized" install_chart --set bootstrap=true
}

# issue NAME CA SAN: writes NAME.crt and NAME.key.
issue() {
    local new=(openssl req -quiet -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes)
    [ -e "$2.crt" ] || "${new[@]}" -subj "/CN=$2" -keyout "$2.key" -out "$2.crt"
    "${new[@]}" -subj "/CN=$1" -keyout "$1.key" -out "$1.crt" -CA "$2.crt" -CAkey "$2.key" \
        -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth -addext "subjectAltName=$3"
}

create_tls_secrets() {
    issue server ca "DNS:locks.$namespace.svc,DNS:*.ticketing.$namespace.svc"
    issue peer peer-ca "DNS:*.ticketing.$namespace.svc"
    kubectl create secret generic server --from-file tls.crt=server.crt,tls.key=server.key
    kubectl create secret generic peer --from-file tls.crt=peer.crt,tls.key=peer.key,ca.crt=peer-ca.crt
}

scenario_options() {
    reset
    create_namespace
    cd "/k8s/$namespace" || return
    create_tls_secrets
    issue misnamed ca "DNS:locks.$namespace.svc"
    issue app app-ca URI:spiffe://test/app
    for secret in app.secret client-secret peer-secret password; do openssl rand -hex 32 >$secret; done
    cat >tenants.toml <<END
[tenant.shop]
prefixes = ["shop/"]
[credential.app]
tenant = "shop"
secret_file = "app.secret"
certificate_san = "spiffe://test/app"
acquire = ["shop/"]
END
    local create=(kubectl create secret generic)
    "${create[@]}" own --from-file client-secret,peer-secret
    "${create[@]}" misnamed --from-file tls.crt=misnamed.crt,tls.key=misnamed.key
    "${create[@]}" app-ca --from-file ca.crt=app-ca.crt
    "${create[@]}" tenants --from-file tenants.toml,app.secret
    "${create[@]}" admin --from-file password --from-literal username=prometheus
    install_chart --wait --timeout 10m --set bootstrap=true,existingSecret=own,tenantsSecret=tenants,adminSecret=admin \
        --set "settings.event-log=/dev/stdout,settings.event-log-prefix=\$(TICKETING_SLOT)" \
        --set tls.serverSecret=server,tls.peerSecret=peer,tls.clientCASecret=app-ca,monitoring.dashboard=true
    start_clients "$(helm get notes ticketing)" --from-file ca.crt,app.crt,app.key,app.secret <client-secret
    cd /clone || return

    step "a tenant needs its certificate, and the admin API its password"
    local tenant=(hold --secret-file /etc/ticketing/app.secret shop/a)
    client "${tenant[@]}" --tls-cert /etc/ticketing/app.crt --tls-key /etc/ticketing/app.key -- sleep 0
    exits 110 client "${tenant[@]}" -- sleep 0
    exits 110 client hold shop/a -- sleep 0
    runbook "ticketing show" "s/payroll/singleton/; s/ticketing-0/$(leader_pod)/"
    kubectl exec ticketing-0 -- ticketing-server resize --abort
    rejects "would remove the (client-ca|tls) Secret" upgrade --set tls.serverSecret=,tls.clientCASecret=
    rejects "misnamed is not for ticketing-0" upgrade --set tls.serverSecret=misnamed
    prints 'prefix=\$\(TICKETING_SLOT' tr '\0' ' ' <"/proc/$(server_pid ticketing-0)/cmdline"
    rejects "requires authentication" ticketing-server status --admin "$(field pod/ticketing-0 .status.podIP):9225"
    check_clients
}

scenario_manifests() {
    local directory=/k8s/$namespace
    reset
    cp deploy/kubernetes/{cluster,init}.yaml "$directory"
    localize "$IMAGE" "$directory"/{cluster,init}.yaml
    runbook "kubectl apply --filename deploy" "s|deploy/kubernetes|$directory|"
    runbook "kubectl create configmap"
    client_secret ticketing | start_clients "$(default_variables)"

    step "the locks survive the deletion of all pods"
    local token
    token=$(client acquire payroll --lease 4m --token-only)
    kubectl delete pod ticketing-{0,1,2}
    all_ready
    exits 102 client acquire payroll --wait 1
    client release payroll --token "$token"

    step "a recreated Job does not initialize empty nodes"
    kubectl delete job ticketing-init
    lose_all_volumes
    kubectl apply --filename "$directory/init.yaml"
    kubectl wait --for condition=Complete job/ticketing-init --timeout 2m
    is_blank

    step "a test cluster can skip the wait for old leases"
    runbook "init --restart-grace 0"
    kubectl wait --for condition=Ready pod/ticketing-{0,1,2} --timeout 2m

    step "TLS is enabled later, and the cluster remains"
    local first
    first=$(domain)
    adopt
    cd "$directory" || return
    create_tls_secrets
    cd /clone || return
    runbook "tls.serverSecret=server"
    [ "$(domain)" = "$first" ]
    prints "Verification: OK" openssl s_client -CAfile "$directory/ca.crt" -connect "$(field pod/ticketing-0 .status.podIP):5225" </dev/null
}
