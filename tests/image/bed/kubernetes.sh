#!/bin/bash
# kubernetes.sh up | worker NUMBER: start a cluster with three workers, or boot the host hNUMBER.
# The host `lan` has the switch, the control plane and the DNS server.
. "$(dirname "$0")/common.sh"
KEYS=$RUN/lan
lan() { host on lan "$@"; }

certificates() {
    local new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    local signed="$new -CA ca.crt -CAkey ca.key -addext basicConstraints=critical,CA:FALSE"
    cd "$KEYS"
    $new -keyout ca.key -out ca.crt -subj /CN=bed -addext keyUsage=critical,keyCertSign
    $signed -keyout api.key -out api.crt -subj /CN=api -addext "subjectAltName=IP:$LAN,IP:10.96.0.1"
    $signed -keyout admin.key -out admin.crt -subj /O=system:masters/CN=admin
    openssl genrsa -out accounts.key 2048
    cat > kubeconfig <<END
apiVersion: v1
kind: Config
current-context: bed
clusters: [{name: bed, cluster: {server: "https://$LAN:6443", certificate-authority: $KEYS/ca.crt}}]
users: [{name: admin, user: {client-certificate: $KEYS/admin.crt, client-key: $KEYS/admin.key}}]
contexts: [{name: bed, context: {cluster: bed, user: admin}}]
END
}

control_plane() {
    host daemon lan etcd --data-dir etcd --unsafe-no-fsync --log-level warn
    # The two features need a newer etcd than this one.
    host daemon lan kube-apiserver --feature-gates WatchList=false,SizeBasedListCostEstimate=false \
        --etcd-servers http://127.0.0.1:2379 --advertise-address $LAN --bind-address $LAN \
        --service-cluster-ip-range 10.96.0.0/16 --authorization-mode RBAC --client-ca-file ca.crt \
        --tls-cert-file api.crt --tls-private-key-file api.key \
        --kubelet-client-certificate admin.crt --kubelet-client-key admin.key \
        --kubelet-preferred-address-types InternalIP \
        --service-account-issuer https://kubernetes.default.svc \
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
    within 300 lan kubectl get --raw /readyz
    local client=(--kubeconfig kubeconfig --leader-elect=false --secure-port 0)
    host daemon lan kube-controller-manager "${client[@]}" --root-ca-file ca.crt \
        --use-service-account-credentials --service-account-private-key-file accounts.key
    host daemon lan kube-scheduler "${client[@]}"
    host daemon lan coredns -conf "$BED/Corefile"
}

# Like a cloud's fresh disks: each belongs to root, has lost+found, obeys fsGroup, and fits any host.
volumes() {
    mkdir -p -m 700 "$RUN"/lan/disks/{1..30}/lost+found
    for number in {1..30}; do
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk-$number}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $RUN/lan/disks/$number}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}
END
    done | lan kubectl create --validate=false -f -
}

worker() {
    local name=h$1 address=10.77.0.1$1 pods=10.244.$1.0/24
    [ -d "$RUN/$name" ] || host give_images "$name" containerd
    host boot "$name"
    # `lan` cannot see the host's process, so it gets the namespace as an open file.
    lan sh -ec "
        [ ! -e /sys/class/net/$name ] || ip link delete $name
        ip link add $name type veth peer name eth0 netns /proc/self/fd/0
        ip link set $name master switch up
        ip route replace $pods via $address" < "/proc/$(< "$RUN/$name/pid")/ns/net"
    host on "$name" sh -ec "
        ip address add $address/24 dev eth0
        ip link set eth0 up
        ip route add 10.96.0.0/16 via $LAN
        for n in 1 2 3 4; do [ \$n = $1 ] || ip route add 10.244.\$n.0/24 via 10.77.0.1\$n; done
        install -D /dev/stdin /etc/cni/net.d/pods.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
 "ipam": {"type": "host-local", "subnet": "$pods", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
    host containerd "$name"
    host daemon "$name" kubelet --config "$BED/kubelet.yaml" --kubeconfig "$KEYS/kubeconfig" \
        --node-ip "$address" --cluster-dns $LAN --client-ca-file "$KEYS/ca.crt" \
        --max-open-files "$(ulimit -Hn)" --housekeeping-interval 60s
    # The size of the connection table is a setting of the whole machine.
    host daemon "$name" kube-proxy --kubeconfig "$KEYS/kubeconfig" --proxy-mode iptables \
        --cluster-cidr 10.244.0.0/16 --conntrack-max-per-core 0 --oom-score-adj 0
    within 300 lan kubectl wait --for condition=Ready "node/$name"
}

up() {
    host boot lan
    lan sh -ec "
        ip link add switch address 02:00:00:00:77:01 type bridge
        ip link set switch up
        ip address add $LAN/24 dev switch"
    certificates 2> "$LOGS/certificates.log"
    control_plane
    together volumes "worker 1" "worker 2" "worker 3"
    # The tests reach Services through h1, so they never cut that host off.
    lan ip route add 10.96.0.0/16 via 10.77.0.11
}

"$@"
