# shellcheck shell=bash
# Kubernetes with three nodes, on the machine of machine.sh. Each node has its own kubelet, containerd
# and disk. They share one network, which enforces no policies, and all parts share one identity.

registry=localhost:5000
export KUBECONFIG=/k8s/config

start_kubernetes() {
    mkdir /k8s
    spare_the_kernel
    start_registry
    start_network
    start_control_plane
    start_names
    for number in 1 2 3; do start_node "$number"; done
    await kubectl wait --for condition=Ready node/node-{1,2,3}
}

# A kubelet insists on reading the kernel's log, and on tuning it. It gets plain files for both.
spare_the_kernel() {
    touch /dev/kmsg
    for setting in kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}} vm/{overcommit_memory,panic_on_oom}; do
        install -D "/proc/sys/$setting" "/k8s/$setting"
        mount --bind "/k8s/$setting" "/proc/sys/$setting"
    done
}

start_registry() {
    echo "{ version: 0.1, storage: { inmemory: {} }, http: { addr: '$registry' } }" >/k8s/registry
    docker-registry serve /k8s/registry &>/log/registry &
    image pause /bin/sleep | docker import --change 'ENTRYPOINT ["/bin/sleep", "infinity"]' - $registry/pause:1
    await docker push $registry/pause:1
}

start_network() {
    ip link add pods address 02:00:00:00:00:01 up type bridge
    ip address add 10.1.0.1/24 dev pods
    # Docker has closed it.
    iptables --policy FORWARD ACCEPT
    install -D /dev/stdin /etc/cni/net.d/pods.conf <<END
{ "cniVersion": "1.0.0", "name": "pods", "type": "bridge", "bridge": "pods",
  "ipam": { "type": "host-local", "subnet": "10.1.0.0/24" } }
END
}

start_control_plane() {
    openssl req -quiet -x509 -newkey rsa -nodes -subj /O=system:masters/CN=admin \
        -addext subjectAltName=IP:10.1.0.1 -keyout /k8s/key -out /k8s/cert
    kubectl config set-cluster test --server https://10.1.0.1:6443 --certificate-authority /k8s/cert
    kubectl config set-credentials test --client-certificate /k8s/cert --client-key /k8s/key
    kubectl config set-context test --cluster test --user test
    kubectl config use-context test
    etcd --data-dir /k8s/etcd --unsafe-no-fsync &>/log/etcd &
    kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 10.1.0.1 \
        --service-cluster-ip-range 10.2.0.0/24 --kubelet-preferred-address-types InternalIP \
        --service-account-issuer test --service-account-{key,signing-key}-file=/k8s/key \
        --{tls-cert-file,client-ca-file,kubelet-client-certificate}=/k8s/cert \
        --{tls-private-key-file,kubelet-client-key}=/k8s/key &>/log/apiserver &
    await kubectl get --raw /readyz
    for part in controller-manager scheduler; do
        "kube-$part" --kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0 &>"/log/$part" &
    done
}

# Answers are kept for as long as clusters commonly keep them.
start_names() {
    cat >/k8s/Corefile <<END
. {
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG test
        ttl 30
    }
    cache 30
}
END
    coredns -conf /k8s/Corefile &>/log/coredns &
}

start_node() {
    local name=node-$1 folder=/k8s/node-$1
    mkdir -p "$folder/disk"
    findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET | xargs -I{} mkdir "{}/$name"
    cat >"$folder/containerd.toml" <<END
version = 2
root = "$folder/containerd"
state = "/run/$name"
grpc.address = "/run/$name/socket"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$registry/pause:1"
cni.bin_dir = "/usr/lib/cni"
# A test takes no precedence over other processes when memory runs out.
restrict_oom_score_adj = true
END
    cat >"$folder/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/$name/socket
cgroupRoot: /$name
podLogsDir: $folder/logs
port: 1025$1
healthzPort: 0
authentication: { x509: { clientCAFile: /k8s/cert } }
clusterDNS: [10.1.0.1]
clusterDomain: cluster.local
# It takes the memory and the disk as they are.
oomScoreAdj: 0
failSwapOn: false
evictionHard: { nodefs.available: "0%" }
imageGCHighThresholdPercent: 100
END
    containerd --config "$folder/containerd.toml" &>"/log/containerd-$1" &
    await test -S "/run/$name/socket"
    kubelet --config "$folder/kubelet.yaml" --kubeconfig $KUBECONFIG --hostname-override "$name" \
        --node-ip 10.1.0.1 --root-dir "$folder/kubelet" --cert-dir "$folder" &>"/log/kubelet-$1" &
    await kubectl get node "$name"
    kubectl create --filename - <<END
apiVersion: v1
kind: PersistentVolume
metadata: { name: $name }
spec:
  capacity: { storage: 1Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $folder/disk }
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [$name] }]
END
}
