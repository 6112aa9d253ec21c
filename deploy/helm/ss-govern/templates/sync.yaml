{{- if .Values.sync.enabled }}
{{- $own := .Values.sync }}
{{- $name := printf "%s-sync" (include "ss-govern.name" .) }}
{{- $importFrom := ternary ($own.importFrom | default (list .Release.Namespace) | uniq) list $own.import }}
{{- $exportTo := $own.exportTo | default .Release.Namespace }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  replicas: 1
  # Two with different options would undo each other's changes, so the old pod stops first.
  # `Recreate` would wait for ever for a pod on a dead host.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata: {{- include "ss-govern.podMetadata" (list . $name $own dict) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- /* By default, the copies of a dead host's pods would stay for five more minutes. */}}
      {{- $tolerations := $own.tolerations | default list }}
      {{- range list "node.kubernetes.io/unreachable" "node.kubernetes.io/not-ready" }}
      {{- if not (contains . (toJson $tolerations)) }}
      {{- $tolerations = append $tolerations (dict "key" . "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 0) }}
      {{- end }}
      {{- end }}
      {{- include "ss-govern.pod" (list . (merge (dict "tolerations" $tolerations) $own)) | nindent 6 }}
      containers:
        - name: sync
          args:
            - kubernetes
            - sync
            - {{ printf "--name=%s" (required "set sync.name to a name for this Kubernetes cluster" $own.name | toString) | quote }}
            - --token-file=/etc/ss-govern/token
            {{- range $importFrom }}
            - --import-from={{ . }}
            {{- else }}
            - --no-import
            {{- end }}
            {{- range $own.export }}
            - {{ printf "--export=%s" . | quote }}
            {{- end }}
            - --export-to={{ $exportTo }}
            {{- if $own.istio }}
            - --istio
            {{- end }}
            {{- range $own.args }}
            - {{ quote . }}
            {{- end }}
          {{- include "ss-govern.container" (list . $own false) | nindent 10 }}
          volumeMounts: {{- include "ss-govern.mounts" (list . $own) | nindent 12 }}
      volumes:
        {{- include "ss-govern.token" (list (required "set sync.tokenSecret to a Secret with the key `token`" $own.tokenSecret) "token") | nindent 8 }}
        {{- with include "ss-govern.volumes" (list . $own false) | trim }}{{ nindent 8 . }}{{ end }}
{{- $read := "list, watch" }}
{{- range $importFrom }}
{{- $rules := list (list "" "services, pods" $read) (list "discovery.k8s.io" "endpointslices" $read) }}
{{- include "ss-govern.role" (dict "name" (printf "%s-import.%s" $name $.Release.Namespace) "namespace" . "subjects" $subjects "rules" $rules) }}
{{- end }}
{{- if $own.export }}
{{- $write := "list, watch, create, patch, delete" }}
{{- $rules := list (list "" "services" $write) (list "discovery.k8s.io" "endpointslices" $write) }}
{{- if $own.istio }}{{ $rules = list (list "networking.istio.io" "serviceentries" $write) }}{{ end }}
{{- include "ss-govern.role" (dict "name" (printf "%s-export.%s" $name .Release.Namespace) "namespace" $exportTo "subjects" $subjects "rules" $rules) }}
{{- end }}
{{- end }}
