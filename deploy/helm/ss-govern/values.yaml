# docs/en/operate/kubernetes.md explains the steps around these values.

# The name of the objects. Default: the release's name.
fullnameOverride: ""

image:
  # Required. Build the image from the Dockerfile, and push it to your registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullSecrets: []

# The nodes' Secret, from `ss-govern cluster init --kubernetes`. The nodes find all of its
# files in /etc/ss-govern.
existingSecret: ss-govern

tls:
  # A Secret with tls.crt, tls.key and ca.crt turns TLS on. Required, unless you set
  # settings.listen.trusted_network to true, as in a service mesh.
  existingSecret: ""

# At least 3. A node must leave the cluster before you lower it. null omits the field.
replicas: 3

# required: one node on each host. preferred: nodes share a host if they must.
spread: required

# Every update of the nodes waits while one of them is down, whichever tool started it. This creates
# admission policies, which stay until you delete them. The nodes must be able to reach the API
# server. Set it to false before Kubernetes 1.30, or if you have no rights to the whole cluster.
updateGuard: true

# Above 0, the nodes' pods get a PriorityClass with this value. On full hosts, they then displace
# pods of a lower priority, such as gateways and applications. Or else set priorityClassName.
priority: 0

# Before Kubernetes 1.35 a pod is not told its zone. true lets the nodes read it from their hosts,
# with a ClusterRole.
zoneLookup: false

# true listens on IPv6 as well as IPv4. Required if a pod's first address is IPv6.
ipv6: false

# Kubernetes cannot change these after the installation.
storage:
  size: 10Gi
  className: ""

# Daily backups, on a second volume of each node. The values from `cluster init` turn them on.
backups:
  enabled: false
  storage:
    size: 10Gi
    className: ""

# true starts the nodes' pods without their server, for `ss-govern restore` or `fsck`.
maintenance: false

# The ports for clients of other registries; 0 is off. The usual ones are in the comments.
protocols:
  nacos: 0 # 8848
  eureka: 0 # 8761
  consul: 0 # 8500; in a new cluster, also set settings.consul.kv_group to consul
  zookeeper: 0 # 2181
  dns: 0 # 8600
  spring-config: 0 # 8888
  seata: 0 # 8091; also set settings.seata.allowed_networks and anonymous_roles
  sentinel: 0 # 8858; also set settings.sentinel.allowed_networks

# Keys of the nodes' configuration by section, such as {session: {ttl_ms: 10000}}.
# In a value, $(NAME) stands for the pod's variable NAME, if it has one. Write $$(NAME) for that text.
settings: {}

service:
  type: ClusterIP
  # Fixed node ports by name, such as {http: 30421}. With the type NodePort, nacos is 30848 by
  # default. Its gRPC port is always 1000 higher.
  nodePorts: {}
  annotations: {}

# For SDKs outside Kubernetes. With a domain, each node and collector gets a Service of its own, and
# advertises POD.DOMAIN. Choose it at the installation.
external:
  domain: ""
  type: LoadBalancer
  annotations: {}

# For all pods. On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# For the nodes' pods. The sections collector, gateway and sync accept the same keys.
resources:
  requests: {cpu: "1", memory: 1Gi}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

collector:
  enabled: true
  replicas: 1
  # Required: a Secret whose key `token` has the role telemetry-collector.
  tokenSecret: ""
  # Keys of [telemetry], such as {records_hours: 24}. Keep disk_bytes below the volume's size.
  # {skywalking_port: 11800} also opens that port for SkyWalking's agents.
  # {processes: 2} uses two cores, and opens 4319 and 4320. Raise the requests below with it.
  settings: {}
  storage:
    size: 10Gi
    className: ""
  resources:
    requests: {cpu: 500m, memory: 1536Mi}

gateway:
  enabled: false
  replicas: 2
  # Required: a Secret with the key `token`.
  tokenSecret: ""
  # Secrets of the type kubernetes.io/tls. They open the port 443.
  certificateSecrets: []
  # Further options of `ss-govern gateway`.
  args: [--concurrency=2]
  service:
    type: LoadBalancer
    annotations: {}
  resources:
    requests: {cpu: 500m, memory: 256Mi}

# `ss-govern kubernetes sync`
sync:
  enabled: false
  # Required. No other sync with the same nodes may have this name.
  name: ""
  # Required: a Secret with the key `token`.
  tokenSecret: ""
  # Import the Services with the label ss-govern/import=true.
  import: true
  # The Kubernetes namespaces to import from. Default: the release's.
  importFrom: []
  # The services to export, as PATTERN or PATTERN=PORT.
  export: []
  # The Kubernetes namespace to export to. Default: the release's.
  exportTo: ""
  # Export ServiceEntries instead of Services.
  istio: false
  # Further options, such as --namespace=prod.
  args: []
  resources:
    requests: {cpu: 100m, memory: 128Mi}

# The rights for `ss-govern kubernetes scale`.
scaler:
  # The subjects of a RoleBinding, such as [{kind: ServiceAccount, name: deploy, namespace: ci}].
  subjects: []
  # The Kubernetes namespaces of the Deployments. Default: the release's.
  namespaces: []
