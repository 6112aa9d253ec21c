{{- $name := include "ss-govern.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,40}[a-z0-9])?$" $name) }}
{{- fail (printf "%s cannot name the pods: set fullnameOverride to at most 42 small letters, digits and hyphens" $name) }}
{{- end }}
{{- if eq (dig "tls" "client_auth" "" .Values.settings) "required" }}
{{- fail "the kubelet's probes have no certificate: set settings.tls.client_auth to optional" }}
{{- end }}

{{- /* A node that has left exits, and its pod is never ready again. */}}
{{- if .Values.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- $members := list }}
{{- range untilStep (int .Values.replicas) $running 1 }}
{{- $pod := printf "%s-%d" $name . }}
{{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $members = append $members $pod }}{{ end }}
{{- end }}
{{- end }}
{{- if $members }}
{{- fail (printf "replicas=%d would delete nodes that hold data. Set replicas=%d, or first run: kubectl -n %s exec %s-0 -- ss-govern cluster leave %s --wait" (int .Values.replicas) $running .Release.Namespace $name (join " " $members)) }}
{{- end }}
{{- end }}
