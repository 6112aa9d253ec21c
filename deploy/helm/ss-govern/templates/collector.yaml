{{- if .Values.collector.enabled }}
{{- $own := .Values.collector }}
{{- $name := printf "%s-collector" (include "ss-govern.name" .) -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  # The address for OpenTelemetry's senders. It also gives each collector a stable DNS name.
  clusterIP: None
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: grpc-otlp, port: 4317, targetPort: grpc-otlp}
    - {name: http-otlp, port: 4318, targetPort: http-otlp}
    {{- with $own.settings.skywalking_port }}
    - {name: grpc-skywalking, port: {{ int . }}, targetPort: grpc-skywalking}
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ $own.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata: {{- include "ss-govern.podMetadata" (list . $name $own dict) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      {{- include "ss-govern.pod" (list . $own) | nindent 6 }}
      {{- include "ss-govern.spread" (list . $name) | nindent 6 }}
      containers:
        - name: collector
          args:
            - telemetry
            - {{ printf "--host=%s" (include "ss-govern.host" .) | toYaml }}
            - --advertise=$(POD_NAME).{{ include "ss-govern.domain" (list . "collector") }}
            - --dir=/var/lib/ss-govern/telemetry
            - --token-file=/etc/ss-govern/token
          {{- include "ss-govern.container" (list . $own true) | nindent 10 }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if include "ss-govern.isNetworkTrusted" . }}
            - {name: SS_GOVERN_LISTEN_TRUSTED_NETWORK, value: "true"}
            {{- end }}
            {{- with include "ss-govern.settings" (dict "telemetry" $own.settings) | trim }}{{ nindent 12 . }}{{ end }}
          ports:
            - {name: grpc-otlp, containerPort: 4317}
            - {name: http-otlp, containerPort: 4318}
            {{- if gt (int $own.settings.processes) 1 }}
            {{- range until (int $own.settings.processes) }}
            - {name: http-process-{{ add1 . }}, containerPort: {{ add 4319 . }}}
            {{- end }}
            {{- end }}
            {{- with $own.settings.skywalking_port }}
            - {name: grpc-skywalking, containerPort: {{ int . }}}
            {{- end }}
          readinessProbe:
            httpGet: {path: /healthz/ready, port: http-otlp, scheme: {{ empty .Values.tls.existingSecret | ternary "HTTP" "HTTPS" }}}
            timeoutSeconds: 5
            periodSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ss-govern}
            {{- include "ss-govern.mounts" (list . $own) | nindent 12 }}
      volumes:
        - name: shared
          projected:
            defaultMode: 288
            sources:
              - secret:
                  name: {{ required "set collector.tokenSecret: a Secret whose key `token` has the role telemetry-collector. `ss-govern cluster init --kubernetes` writes one, and docs/en/operate/kubernetes.md shows how to create it for a running cluster" $own.tokenSecret | quote }}
                  items: [{key: token, path: token}]
              - secret:
                  name: {{ quote .Values.existingSecret }}
                  optional: true
                  items: [{key: receivers.toml, path: receivers.toml}]
        {{- with include "ss-govern.volumes" (list . $own true) | trim }}{{ nindent 8 . }}{{ end }}
  volumeClaimTemplates: {{- include "ss-govern.claim" (list "data" $own.storage) | nindent 4 }}
{{- end }}
