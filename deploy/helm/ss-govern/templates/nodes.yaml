{{- $name := include "ss-govern.name" . }}
{{- $ports := include "ss-govern.ports" . | fromJson }}
{{- $pod := include "ss-govern.nodePod" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ toYaml $name }}
  labels: {app.kubernetes.io/name: {{ toYaml $name }}}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  # The seed address for clients, which discover the other nodes from any one.
  type: {{ .Values.service.type }}
  selector: {app.kubernetes.io/name: {{ toYaml $name }}}
  ports:
    {{- $fixed := include "ss-govern.nodePorts" . | fromJson }}
    {{- range $port, $it := $ports }}
    - {name: {{ $port }}, port: {{ first $it }}, targetPort: {{ $port }}, protocol: {{ last $it }}{{ with get $fixed $port }}, nodePort: {{ . }}{{ end }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {app.kubernetes.io/name: {{ toYaml $name }}}
spec:
  # Gives each pod a stable DNS name. Nodes must find each other before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ toYaml $name }}}
  ports:
    - {name: native, port: 7420, targetPort: native}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ toYaml $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ toYaml $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ toYaml $name }}
  labels: {app.kubernetes.io/name: {{ toYaml $name }}}
  # Shows the next `helm upgrade` whether it would restart the pods.
  annotations: {checksum/pod: {{ sha256sum $pod | quote }}}
spec:
  serviceName: {{ $name }}-nodes
  {{- if .Values.replicas }}
  replicas: {{ .Values.replicas }}
  {{- else }}
  # No `replicas`: `kubectl apply` would reset the count, and delete pods that are still members.
  {{- end }}
  # Founding the cluster needs all three candidates to be running.
  podManagementPolicy: Parallel
  # Time for copies to be in sync again, before the next pod is replaced.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: {{ toYaml $name }}}
  template: {{- $pod }}
  volumeClaimTemplates:
    {{- include "ss-govern.claim" (list "data" .Values.storage) | nindent 4 }}
    {{- if (.Values.backups).enabled }}
    {{- include "ss-govern.claim" (list "backups" .Values.backups.storage) | nindent 4 }}
    {{- end }}
