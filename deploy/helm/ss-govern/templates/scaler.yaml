{{- with .Values.scaler.subjects }}
{{- $subjects := . }}
{{- $name := printf "%s-scaler.%s" (include "ss-govern.name" $) $.Release.Namespace }}
{{- $rules := list (list "apps" "deployments" "list") (list "apps" "deployments/scale" "patch") }}
{{- range $.Values.scaler.namespaces | default (list $.Release.Namespace) | uniq }}
{{- include "ss-govern.role" (dict "name" $name "namespace" . "subjects" $subjects "rules" $rules) }}
{{- end }}
{{- end }}
