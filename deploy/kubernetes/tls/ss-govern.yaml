# Three or more nodes and a collector. Set your image in both; see docs/en/operate/kubernetes.md.
# `make manifests` writes this file from the chart in deploy/helm/.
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
kind: Service
metadata:
  name: ss-govern-collector
  labels: {app.kubernetes.io/name: ss-govern-collector}
spec:
  # The address for OpenTelemetry's senders. It also gives each collector a stable DNS name.
  clusterIP: None
  selector: {app.kubernetes.io/name: ss-govern-collector}
  ports:
    - {name: grpc-otlp, port: 4317, targetPort: grpc-otlp}
    - {name: http-otlp, port: 4318, targetPort: http-otlp}
---
apiVersion: v1
kind: Service
metadata:
  name: ss-govern
  labels: {app.kubernetes.io/name: ss-govern}
spec:
  # The seed address for clients, which discover the other nodes from any one.
  type: ClusterIP
  selector: {app.kubernetes.io/name: ss-govern}
  ports:
    - {name: http, port: 7421, targetPort: http, protocol: TCP}
    - {name: native, port: 7420, targetPort: native, protocol: TCP}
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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ss-govern-collector
  labels: {app.kubernetes.io/name: ss-govern-collector}
spec:
  serviceName: ss-govern-collector
  replicas: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: ss-govern-collector}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ss-govern-collector
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ss-govern-collector}
          # The pods that a Deployment is about to remove do not count.
          matchLabelKeys: [pod-template-hash]
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: ss-govern-collector}
      containers:
        - name: collector
          args:
            - telemetry
            - --host=0.0.0.0
            - --advertise=$(POD_NAME).ss-govern-collector.$(POD_NAMESPACE).svc
            - --dir=/var/lib/ss-govern/telemetry
            - --token-file=/etc/ss-govern/token
          image: "ss-govern:0.10.0"
          resources:
            requests:
              cpu: 500m
              memory: 1536Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: SS_GOVERN_SERVER
              value: ss-govern-0.ss-govern-nodes.$(POD_NAMESPACE).svc:7420,ss-govern-1.ss-govern-nodes.$(POD_NAMESPACE).svc:7420,ss-govern-2.ss-govern-nodes.$(POD_NAMESPACE).svc:7420
            - {name: SS_GOVERN_TLS_CA, value: /etc/ss-govern-tls/ca.crt}
            - {name: SS_GOVERN_TLS_CERT, value: /etc/ss-govern-tls/tls.crt}
            - {name: SS_GOVERN_TLS_KEY, value: /etc/ss-govern-tls/tls.key}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: grpc-otlp, containerPort: 4317}
            - {name: http-otlp, containerPort: 4318}
          readinessProbe:
            httpGet: {path: /healthz/ready, port: http-otlp, scheme: HTTPS}
            timeoutSeconds: 5
            periodSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ss-govern}
            - {name: shared, mountPath: /etc/ss-govern, readOnly: true}
            - {name: tls, mountPath: /etc/ss-govern-tls, readOnly: true}
      volumes:
        - name: shared
          projected:
            defaultMode: 288
            sources:
              - secret:
                  name: "ss-govern-collector"
                  items: [{key: token, path: token}]
              - secret:
                  name: "ss-govern"
                  optional: true
                  items: [{key: receivers.toml, path: receivers.toml}]
        - name: tls
          secret:
            secretName: "ss-govern-tls"
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ss-govern
  labels: {app.kubernetes.io/name: ss-govern}
  # Shows the next `helm upgrade` whether it would restart the pods.
  annotations: {checksum/pod: "b1e8515295504efe907162c08e4fc41b71bb9262c77aa815e26f8e0d118cd35a"}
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
      labels:
        app.kubernetes.io/name: ss-govern
    spec:
      # On SIGTERM a node hands its shards over, but stays a member of the cluster.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ss-govern}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ss-govern}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: ss-govern
                topologyKey: kubernetes.io/hostname
              weight: 100
      containers:
        - name: node
          args: [kubernetes, server, $(POD_HOST), --zone=$(POD_ZONE)]
          image: "ss-govern:0.10.0"
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: SS_GOVERN_SERVER
              value: ss-govern-0.ss-govern-nodes.$(POD_NAMESPACE).svc:7420,ss-govern-1.ss-govern-nodes.$(POD_NAMESPACE).svc:7420,ss-govern-2.ss-govern-nodes.$(POD_NAMESPACE).svc:7420
            - {name: SS_GOVERN_TLS_CA, value: /etc/ss-govern-tls/ca.crt}
            - {name: SS_GOVERN_TLS_CERT, value: /etc/ss-govern-tls/tls.crt}
            - {name: SS_GOVERN_TLS_KEY, value: /etc/ss-govern-tls/tls.key}
            - name: POD_DOMAIN
              value: ss-govern-nodes.$(POD_NAMESPACE).svc
            - name: POD_HOST
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SS_GOVERN_CONFIG, value: /etc/ss-govern/cluster.toml}
            - {name: SS_GOVERN_NODE_NAME, value: $(POD_NAME)}
            - {name: SS_GOVERN_LISTEN_ADVERTISE, value: "$(POD_NAME).$(POD_DOMAIN):7420"}
            - {name: SS_GOVERN_CLUSTER_PEERS, value: $(SS_GOVERN_SERVER)}
            # Only for `kubectl exec`.
            - {name: SS_GOVERN_TOKEN_FILE, value: /etc/ss-govern/admin.token}
          ports:
            - {name: http, containerPort: 7421, protocol: TCP}
            - {name: native, containerPort: 7420, protocol: TCP}
          # A founder that waits for its peers counts as live.
          livenessProbe:
            httpGet: {path: /healthz/live, port: http, scheme: HTTPS}
            initialDelaySeconds: 15
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /healthz/ready
              port: http
              scheme: HTTPS
              # The disruption budget lets the next node stop as soon as this one is ready.
              httpHeaders: [{name: ssg-in-sync, value: "true"}]
            # Before Kubernetes 1.34, `minReadySeconds` does not delay parallel pods. This does.
            initialDelaySeconds: 35
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ss-govern}
            - {name: shared, mountPath: /etc/ss-govern, readOnly: true}
            - {name: tls, mountPath: /etc/ss-govern-tls, readOnly: true}
      volumes:
        - name: shared
          secret: {secretName: "ss-govern", defaultMode: 288}
        - name: tls
          secret:
            secretName: "ss-govern-tls"
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
