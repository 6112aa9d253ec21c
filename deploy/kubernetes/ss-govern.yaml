# A cluster of three or more nodes; docs/containers.md says how to start, resize and upgrade it.
#
#   ss-govern access init --cluster --write shared
#   kubectl create secret generic ss-govern --from-file=shared
#   kubectl apply -f deploy/kubernetes/
#   kubectl scale statefulset ss-govern --replicas=3
#
# Over the manifest of version 0.2, run this once before `apply`, or only one pod will be left:
#
#   kubectl apply set-last-applied -f deploy/kubernetes/
apiVersion: v1
kind: Service
metadata:
  name: ss-govern
  labels: {app.kubernetes.io/name: ss-govern}
spec:
  # The seed address for clients, which discover the other nodes from any one.
  selector: {app.kubernetes.io/name: ss-govern}
  ports:
    - {name: native, port: 7420, targetPort: native}
    - {name: http, port: 7421, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: ss-govern-nodes
  labels: {app.kubernetes.io/name: ss-govern}
spec:
  # Gives each pod a stable DNS name. Nodes must find each other before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ss-govern}
  ports:
    - {name: native, port: 7420, targetPort: native}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ss-govern
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ss-govern}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ss-govern
data:
  start.sh: |
    #!/bin/sh
    # The first three pods are the candidates (nodes 1 to 3) and found the cluster together. Any
    # other pod, or a candidate that lost its volume, joins with the next free id and stores that id
    # on its volume.
    set -eu
    set_name=${HOSTNAME%-*}
    ordinal=${HOSTNAME##*-}
    identity=$SS_GOVERN_DATA_DIR/node.json
    address() { echo "$set_name-$1.ss-govern-nodes.$POD_NAMESPACE.svc:7420"; }
    seeds="$(address 0),$(address 1),$(address 2)"
    nodes() { ss-govern cluster nodes --server "$seeds" --timeout 5; }

    is_founder() {
        [ "$ordinal" -lt 3 ] || return 1
        if [ -e "$identity" ]; then grep -q "\"node_id\": $((ordinal + 1))," "$identity"; return; fi
        # Founding needs all three pods, so a cluster that answers was founded earlier.
        ! nodes >/dev/null 2>&1
    }

    export SS_GOVERN_NODE_NAME="$HOSTNAME"
    SS_GOVERN_LISTEN_ADVERTISE=$(address "$ordinal")
    export SS_GOVERN_LISTEN_ADVERTISE
    if is_founder; then
        export SS_GOVERN_NODE_ID=$((ordinal + 1))
        export SS_GOVERN_CLUSTER_CANDIDATES="1@$(address 0),2@$(address 1),3@$(address 2)"
        exec ss-govern server --config /etc/ss-govern/cluster.toml
    fi

    # Pods that start together would get the same id: each waits for the one before it.
    before=$set_name-$((ordinal - 1))
    while [ "$ordinal" -ge 3 ] && [ ! -e "$identity" ]; do
        if nodes | grep -q " $before "; then break; fi
        echo "waiting until $before is a node of the cluster" >&2
        sleep 2
    done
    exec ss-govern cluster join --to "$seeds" --data-dir "$SS_GOVERN_DATA_DIR" \
        --config /etc/ss-govern/cluster.toml
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ss-govern
  labels: {app.kubernetes.io/name: ss-govern}
spec:
  serviceName: ss-govern-nodes
  # No `replicas`: `kubectl apply` would reset the count, and delete pods that are still members.
  # Founding the cluster needs all three candidates to be running.
  podManagementPolicy: Parallel
  # Time for copies to be in sync again, before the next pod is replaced.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: ss-govern}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ss-govern}
    spec:
      # On SIGTERM a node hands its shards over, but stays a member of the cluster.
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ss-govern}
      containers:
        - name: node
          # Build it from the Dockerfile and push it to a registry of yours.
          image: ss-govern:0.3.1.dev0
          command: [sh, /etc/ss-govern-start/start.sh]
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # For `kubectl exec ss-govern-0 -- ss-govern …`, and for pods that join.
            - {name: SS_GOVERN_TOKEN_FILE, value: /etc/ss-govern/admin.token}
          ports:
            - {name: native, containerPort: 7420}
            - {name: http, containerPort: 7421}
          # With TLS each probe needs `scheme: HTTPS`. A node waiting for its peers counts as live.
          livenessProbe:
            httpGet: {path: /healthz/live, port: http}
            initialDelaySeconds: 15
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /healthz/ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ss-govern}
            - {name: shared, mountPath: /etc/ss-govern, readOnly: true}
            - {name: start, mountPath: /etc/ss-govern-start, readOnly: true}
      volumes:
        - name: shared
          secret: {secretName: ss-govern, defaultMode: 0440}
        - name: start
          configMap: {name: ss-govern}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
