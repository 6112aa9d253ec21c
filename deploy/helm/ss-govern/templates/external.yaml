{{- if .Values.external.domain }}
{{- $name := include "ss-govern.name" . }}
{{- $pods := dict }}
{{- range until (required "external.domain needs replicas" .Values.replicas | int) }}
{{- $_ := set $pods (printf "%s-%d" $name .) (dict "native" 7420) }}
{{- end }}
{{- range until (ternary .Values.collector.replicas 0 .Values.collector.enabled | int) }}
{{- $ports := dict "grpc-otlp" 4317 "http-otlp" 4318 }}
{{- if gt (int $.Values.collector.settings.processes) 1 }}
{{- range until (int $.Values.collector.settings.processes) }}
{{- $_ := set $ports (printf "http-process-%d" (add1 .)) (add 4319 .) }}
{{- end }}
{{- end }}
{{- with $.Values.collector.settings.skywalking_port }}
{{- $_ := set $ports "grpc-skywalking" (int .) }}
{{- end }}
{{- $_ := set $pods (printf "%s-collector-%d" $name .) $ports }}
{{- end }}
{{- range $pod, $ports := $pods }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  annotations: {{ merge (dict "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $pod $.Values.external.domain)) $.Values.external.annotations | toJson }}
spec:
  type: {{ $.Values.external.type }}
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  ports:
    {{- range $port, $number := $ports }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}}
    {{- end }}
{{- end }}
{{- end }}
