{{- if .Values.gateway.enabled }}
{{- $own := .Values.gateway }}
{{- $name := printf "%s-gateway" (include "ss-govern.name" .) -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
  {{- with $own.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $own.service.type }}
  {{- if ne $own.service.type "ClusterIP" }}
  # Keeps the client's address, which `allow`, `deny` and limits need.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: http, port: 80, targetPort: http}
    {{- if $own.certificateSecrets }}
    - {name: https, port: 443, targetPort: https}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  {{- if not (kindIs "invalid" $own.replicas) }}
  replicas: {{ $own.replicas }}
  {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata: {{- include "ss-govern.podMetadata" (list . $name $own dict) | nindent 6 }}
    spec:
      terminationGracePeriodSeconds: 40
      automountServiceAccountToken: false
      {{- /* The gateway listens on the ports that clients use, because its redirects name them. */}}
      {{- $lowPorts := dict "sysctls" (list (dict "name" "net.ipv4.ip_unprivileged_port_start" "value" "80")) }}
      {{- include "ss-govern.pod" (list . (merge $lowPorts $own)) | nindent 6 }}
      {{- include "ss-govern.spread" (list . $name) | nindent 6 }}
      containers:
        - name: gateway
          args:
            - gateway
            - {{ printf "--host=%s" (include "ss-govern.host" .) | toYaml }}
            - --port=80
            - --zone=$(POD_ZONE)
            - --state-dir=/var/lib/ss-govern
            - --token-file=/etc/ss-govern/token
            {{- if $own.certificateSecrets }}
            - --certificates=/etc/ss-govern-certificates
            - --tls-port=443
            {{- end }}
            {{- range $own.args }}
            - {{ quote . }}
            {{- end }}
          {{- include "ss-govern.container" (list . $own false) | nindent 10 }}
          ports:
            - {name: http, containerPort: 80}
            {{- if $own.certificateSecrets }}
            - {name: https, containerPort: 443}
            {{- end }}
          readinessProbe:
            tcpSocket: {port: http}
            periodSeconds: 5
          # Load balancers learn of a pod's end only after it has begun.
          lifecycle:
            preStop:
              exec: {command: [sleep, "10"]}
          volumeMounts:
            - {name: state, mountPath: /var/lib/ss-govern}
            {{- if $own.certificateSecrets }}
            - {name: certificates, mountPath: /etc/ss-govern-certificates, readOnly: true}
            {{- end }}
            {{- include "ss-govern.mounts" (list . $own) | nindent 12 }}
      volumes:
        - {name: state, emptyDir: {}}
        {{- with $own.certificateSecrets }}
        - name: certificates
          projected:
            defaultMode: 288
            sources:
              {{- range . }}
              - secret:
                  name: {{ quote . }}
                  items: [{key: tls.crt, path: {{ . }}.crt}, {key: tls.key, path: {{ . }}.key}]
              {{- end }}
        {{- end }}
        {{- include "ss-govern.token" (list (required "set gateway.tokenSecret to a Secret with the key `token`" $own.tokenSecret) "token") | nindent 8 }}
        {{- with include "ss-govern.volumes" (list . $own false) | trim }}{{ nindent 8 . }}{{ end }}
{{- end }}
