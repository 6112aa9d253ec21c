{{/* A template that takes a list gets the root context first. */}}

{{- define "ss-govern.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* The domain of a StatefulSet's pods. Takes the suffix of its headless Service. */}}
{{- define "ss-govern.domain" -}}
{{- $ := first . -}}
{{ $.Values.external.domain | default (printf "%s-%s.$(POD_NAMESPACE).svc" (include "ss-govern.name" $) (last .)) }}
{{- end }}

{{/* The address at which all programs listen. */}}
{{- define "ss-govern.host" -}}
{{ if .Values.ipv6 }}::{{ else }}0.0.0.0{{ end }}
{{- end }}

{{/* Not empty if the operator allows credentials to cross the network without TLS. */}}
{{- define "ss-govern.isNetworkTrusted" -}}
{{ if (.Values.settings.listen).trusted_network | toString | eq "true" }}true{{ end }}
{{- end }}

{{/* A pod's labels and annotations. Takes its name, its values, and further annotations. */}}
{{- define "ss-govern.podMetadata" -}}
{{- $own := index . 2 -}}
labels: {{- merge (dict "app.kubernetes.io/name" (index . 1)) ($own.podLabels | default dict) | toYaml | nindent 2 }}
{{- with merge (index . 3) ($own.podAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What all pods have. Takes the component's values. */}}
{{- define "ss-govern.pod" -}}
{{- $ := first . -}}
enableServiceLinks: false
securityContext: {{- merge (pick (last .) "sysctls") $.Values.podSecurityContext | toYaml | nindent 2 }}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {name: {{ quote . }}}
  {{- end }}
{{- end }}
{{- range $key, $value := pick (last .) "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The name holds the value, because Kubernetes cannot change the value of a class. */}}
{{- define "ss-govern.priorityClass" -}}
{{ include "ss-govern.name" . }}.{{ .Release.Namespace }}.{{ int .Values.priority }}
{{- end }}

{{/*
Spreads gateways or collectors where the scheduler can. Takes their name. Zones are no second
constraint, because the scheduler would then ignore both constraints on hosts without a zone.
*/}}
{{- define "ss-govern.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {app.kubernetes.io/name: {{ last . }}}
    # The pods that a Deployment is about to remove do not count.
    matchLabelKeys: [pod-template-hash]
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ last . }}}
          {{- if semverCompare ">=1.31.0-0" (first .).Capabilities.KubeVersion.Version }}
          matchLabelKeys: [pod-template-hash]
          {{- end }}
{{- end }}

{{/*
What all containers have. It ends within `env`, so that the caller can add variables.
Takes the component's values, and whether it serves with the certificate.
*/}}
{{- define "ss-govern.container" -}}
{{- $ := first . -}}
{{- $own := index . 1 -}}
{{- $name := include "ss-govern.name" $ -}}
{{- $domain := include "ss-govern.domain" (list $ "nodes") -}}
{{- $repository := required "set image.repository: build the image from the Dockerfile, and push it to your registry" $.Values.image.repository -}}
image: {{ printf "%s:%s" $repository ($.Values.image.tag | default $.Chart.AppVersion | toString) | quote }}
resources: {{- toYaml $own.resources | nindent 2 }}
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
    value: {{ $name }}-0.{{ $domain }}:7420,{{ $name }}-1.{{ $domain }}:7420,{{ $name }}-2.{{ $domain }}:7420
  {{- if $.Values.tls.existingSecret }}
  - {name: SS_GOVERN_TLS_CA, value: /etc/ss-govern-tls/ca.crt}
  {{- if last . }}
  - {name: SS_GOVERN_TLS_CERT, value: /etc/ss-govern-tls/tls.crt}
  - {name: SS_GOVERN_TLS_KEY, value: /etc/ss-govern-tls/tls.key}
  {{- end }}
  {{- end }}
  {{- range $own.extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* Settings as variables, except null ones. JSON writes large numbers without an exponent. */}}
{{- define "ss-govern.settings" -}}
{{- range $section, $keys := . }}
{{- if not (or (kindIs "map" $keys) (kindIs "invalid" $keys)) }}
{{- fail (printf "settings.%s must be a section with keys, such as {session: {ttl_ms: 10000}}" $section) }}
{{- end }}
{{- range $key, $value := $keys }}
{{- if not (kindIs "invalid" $value) }}
- name: {{ printf "SS_GOVERN_%s_%s" $section $key | upper | replace "-" "_" }}
  {{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
  {{- if kindIs "slice" $value }}{{ $text = join "," $value }}{{ end }}
  {{- /* Kubernetes reads $$ as $. A reference $(NAME) and its escape $$(NAME) keep their meaning. */}}
  value: {{ regexReplaceAll `(\$+\([^)]*\))|(\$\$+)` $text "${1}${2}${2}" | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The mounts that all containers have. Takes the component's values. */}}
{{- define "ss-govern.mounts" -}}
- {name: shared, mountPath: /etc/ss-govern, readOnly: true}
{{- if (first .).Values.tls.existingSecret }}
- {name: tls, mountPath: /etc/ss-govern-tls, readOnly: true}
{{- end }}
{{- range (last .).extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Their volumes, except `shared`. Takes the same as ss-govern.container. */}}
{{- define "ss-govern.volumes" -}}
{{- if (first .).Values.tls.existingSecret }}
- name: tls
  secret:
    secretName: {{ (first .).Values.tls.existingSecret | quote }}
    defaultMode: 288
    {{- if not (last .) }}
    items: [{key: ca.crt, path: ca.crt}]
    {{- end }}
{{- end }}
{{- range (index . 1).extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The volume `shared` with only a token. Takes the Secret and its key. */}}
{{- define "ss-govern.token" -}}
- name: shared
  secret:
    secretName: {{ first . | quote }}
    defaultMode: 288
    items: [{key: {{ last . }}, path: token}]
{{- end }}

{{/* A claim's template. Takes its name, and the values of its storage. */}}
{{- define "ss-govern.claim" -}}
- metadata:
    name: {{ first . }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with (last .).className }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: {storage: {{ (last .).size }}}
{{- end }}

{{/*
The fixed node ports as JSON, by name. Nacos's clients add 1000 to the port that they are given.
An installed Service keeps its Nacos port, because HTTP clients may be using it.
*/}}
{{- define "ss-govern.nodePorts" -}}
{{- $fixed := deepCopy (.Values.service.nodePorts | default dict) }}
{{- if and (eq .Values.service.type "NodePort") .Values.protocols.nacos (not $fixed.nacos) }}
{{- $_ := set $fixed "nacos" 30848 }}
{{- range lookup "v1" "Service" .Release.Namespace (include "ss-govern.name" .) | dig "spec" "ports" list }}
{{- if and (eq .name "nacos") .nodePort }}
{{- $_ := set $fixed "nacos" (le (int .nodePort) 31767 | ternary .nodePort 0) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $fixed.nacos }}{{ $_ := set $fixed "nacos-grpc" (add . 1000) }}{{ end }}
{{- toJson $fixed }}
{{- end }}

{{/* The nodes' ports as JSON: name to [number, protocol]. */}}
{{- define "ss-govern.ports" -}}
{{- $ports := dict "native" (list 7420 "TCP") "http" (list 7421 "TCP") }}
{{- range $name, $port := .Values.protocols }}
{{- if $port }}
{{- $_ := set $ports $name (list $port "TCP") }}
{{- if eq $name "nacos" }}{{ $_ := set $ports "nacos-grpc" (list (add $port 1000) "TCP") }}{{ end }}
{{- if eq $name "dns" }}{{ $_ := set $ports "dns-udp" (list $port "UDP") }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $ports }}
{{- end }}

{{/* A Role and its binding. Takes name, namespace, subjects, and [group, resource, verbs] rules. */}}
{{- define "ss-govern.role" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ .name }}, namespace: {{ quote .namespace }}}
rules:
  {{- range .rules }}
  - {apiGroups: [{{ first . | quote }}], resources: [{{ index . 1 }}], verbs: [{{ last . }}]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ .name }}, namespace: {{ quote .namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects: {{ toJson .subjects }}
{{- end }}
