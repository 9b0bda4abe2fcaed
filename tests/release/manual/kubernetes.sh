#!/usr/bin/env bash
# Runs the commands of docs/operations/kubernetes.md on a real Kubernetes, under the load of client pods:
#
#   [SCENARIOS="install drain"] [PREVIOUS_SERVER=FILE] tests/release/manual/kubernetes.sh BIN_DIR [ROOT.tar]
#
# The scenarios are in kubernetes-scenarios.sh. `shell` only pushes the images and waits, for use with nsenter.
# `ipv6` must be the first of its run, whose pods and Services then have only IPv6 addresses.
# PREVIOUS_SERVER is the latest release's ticketing-server; without it, the upgrade changes only the image's name.
# HELM_VERSION selects Helm 3 or 4. Kubernetes (kubernetes-up.sh) runs in an isolated system: see machine.sh for
# the requirements.
set -euo pipefail
if [ "${1:-}" != --inside ]; then
    here=$(dirname "$0")
    FILES=$(mktemp -d)
    trap 'rm -r "$FILES"' EXIT
    cp "${PREVIOUS_SERVER:-${1:?specify BIN_DIR}/ticketing-server}" "$FILES/previous-server"
    # The latest release.
    git -C "$here/../../.." archive de2b2541:deploy kubernetes docker/server.toml helm monitoring | tar -C "$FILES" -x
    export FILES ARGUMENTS=${SCENARIOS:-} TIME_LIMIT=${TIME_LIMIT:-7200}
    export CONDA_PACKAGES="kubernetes-server=1.34 kubernetes-client=1.34 coredns kubernetes-helm=${HELM_VERSION:-4}"
    "$here/machine.sh" "$0" "$@"
    exit
fi
shift
shopt -s inherit_errexit
pages=/clone
if [ "${1:-}" = ipv6 ]; then family=6; else family=4; fi
# shellcheck source=tests/release/manual/blocks.sh
. tests/release/manual/blocks.sh
# shellcheck source=tests/release/manual/docker.sh
. tests/release/manual/docker.sh
# shellcheck source=tests/release/manual/kubernetes-up.sh
. tests/release/manual/kubernetes-up.sh
# shellcheck source=tests/release/manual/kubernetes-scenarios.sh
. tests/release/manual/kubernetes-scenarios.sh

# push_variant NAME: adds /variants/NAME.tar to the project's image.
push_variant() {
    printf 'FROM %s\nADD %s /\n' "$IMAGE" "$1.tar" | docker build --quiet --tag "$registry/ticketing:$1" --file - /variants
    docker push --quiet "$registry/ticketing:$1"
}

push_images() {
    docker build --quiet --file deploy/docker/Dockerfile --tag "$IMAGE" .
    docker push --quiet "$IMAGE"
    mkdir /variants
    install -D /files/previous-server /images/released/usr/bin/ticketing-server
    install -D /files/docker/server.toml /images/released/etc/ticketing/server.toml
    # The release's server can be linked dynamically.
    image released /bin/true /lib/*-linux-gnu/{libm.so.6,libgcc_s.so.1,libpthread.so.0,libdl.so.2} >/variants/released.tar
    install -D tests/release/manual/kubernetes-client.sh /images/client/client
    image client /bin/bash /usr/bin/{cat,sleep} >/variants/client.tar
    push_variant released
    push_variant client
}

if [ ! -e /k8s ]; then
    # The pods have their own cgroups, so this gives them priority over Kubernetes and Helm.
    renice 5 $$
    start_docker
    start_kubernetes
    push_images
    # The clients' machine takes part in no failure.
    kubectl cordon node-5
fi

# Several namespaces can run at once, because each has its own context.
mkdir -p "/k8s/$namespace"
kubectl config view --flatten >"/k8s/$namespace/config"
KUBECONFIG=/k8s/$namespace/config
kubectl config set-context --current --namespace "$namespace"

trap '[ $? = 0 ] || diagnose' EXIT
[ $# != 0 ] || set -- "${scenarios[@]}"
for scenario; do
    step "scenario $scenario"
    scenario_started=$SECONDS
    "scenario_$scenario"
    step "scenario $scenario took $((SECONDS - scenario_started)) s"
done
step passed
