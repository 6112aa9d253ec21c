{{/* The template of the nodes' pods, indented for their StatefulSet. */}}
{{- define "ss-govern.nodePod" }}
{{- $name := include "ss-govern.name" . }}
{{- $ports := include "ss-govern.ports" . | fromJson }}
{{- $scheme := empty .Values.tls.existingSecret | ternary "HTTP" "HTTPS" }}
{{- $checksums := dict }}
{{- with lookup "v1" "Secret" .Release.Namespace .Values.existingSecret | dig "data" "cluster.toml" "" }}
{{- $_ := set $checksums "checksum/configuration" (sha256sum .) }}
{{- end }}
    metadata: {{- include "ss-govern.podMetadata" (list . $name .Values $checksums) | nindent 6 }}
    spec:
      # On SIGTERM a node hands its shards over, but stays a member of the cluster.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: {{ or .Values.updateGuard .Values.zoneLookup }}
      {{- if or .Values.updateGuard .Values.zoneLookup }}
      serviceAccountName: {{ toYaml $name }}
      {{- end }}
      {{- $own := deepCopy .Values }}
      {{- if .Values.priority }}
      {{- $_ := set $own "priorityClassName" (include "ss-govern.priorityClass" .) }}
      {{- end }}
      {{- $lowest := 1024 }}
      {{- range $ports }}{{ $lowest = min $lowest (first .) }}{{ end }}
      {{- if lt $lowest 1024 }}
      {{- $_ := set $own "sysctls" (list (dict "name" "net.ipv4.ip_unprivileged_port_start" "value" (toString $lowest))) }}
      {{- end }}
      {{- include "ss-govern.pod" (list . $own) | nindent 6 }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ toYaml $name }}}
        {{- end }}
      affinity:
        podAntiAffinity:
          {{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app.kubernetes.io/name" $name)) }}
          {{- if eq .Values.spread "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $host | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- dict "weight" 100 "podAffinityTerm" $host | list | toYaml | nindent 12 }}
          {{- end }}
      containers:
        - name: node
          {{- if .Values.maintenance }}
          command: [tini, --, sleep, infinity]
          {{- else }}
          args: [kubernetes, server, $(POD_HOST), --zone=$(POD_ZONE){{ if .Values.zoneLookup }}, --look-up-zone{{ end }}{{ if .Values.updateGuard }}, --guard=$(POD_NAME){{ end }}]
          {{- end }}
          {{- include "ss-govern.container" (list . .Values true) | nindent 10 }}
            - name: POD_DOMAIN
              value: {{ include "ss-govern.domain" (list . "nodes") }}
            - name: POD_HOST
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- if eq .Values.spread "required" }}
            - {name: SS_GOVERN_NODE_MACHINE, value: $(POD_HOST)}
            {{- end }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SS_GOVERN_CONFIG, value: /etc/ss-govern/cluster.toml}
            - {name: SS_GOVERN_NODE_NAME, value: $(POD_NAME)}
            - {name: SS_GOVERN_LISTEN_ADVERTISE, value: "$(POD_NAME).$(POD_DOMAIN):7420"}
            - {name: SS_GOVERN_CLUSTER_PEERS, value: $(SS_GOVERN_SERVER)}
            # Only for `kubectl exec`.
            - {name: SS_GOVERN_TOKEN_FILE, value: /etc/ss-govern/admin.token}
            {{- $settings := deepCopy .Values.settings }}
            {{- $all := include "ss-govern.host" . }}
            {{- if (.Values.backups).enabled }}
            {{- $settings = merge $settings (dict "backup" (dict "dir" "/var/lib/ss-govern-backups")) }}
            {{- end }}
            {{- if .Values.ipv6 }}
            {{- $settings = merge (dict "listen" (dict "host" $all) "http" (dict "host" $all)) $settings }}
            {{- end }}
            {{- range $protocol, $port := .Values.protocols }}
            {{- if $port }}
            {{- $settings = merge (dict $protocol (dict "host" $all "port" $port)) $settings }}
            {{- end }}
            {{- end }}
            {{- if .Values.protocols.seata }}
            {{- /* Not the name in `external.domain`, which leads only to the native port. */}}
            {{- $inside := printf "$(POD_NAME).%s-nodes.$(POD_NAMESPACE).svc:%d" $name (int .Values.protocols.seata) }}
            {{- $settings = merge $settings (dict "seata" (dict "advertise" $inside)) }}
            {{- end }}
            {{- with include "ss-govern.settings" $settings | trim }}{{ nindent 12 . }}{{ end }}
          ports:
            {{- range $port, $it := $ports }}
            - {name: {{ $port }}, containerPort: {{ first $it }}, protocol: {{ last $it }}}
            {{- end }}
          {{- if not .Values.maintenance }}
          # A founder that waits for its peers counts as live.
          livenessProbe:
            httpGet: {path: /healthz/live, port: http, scheme: {{ $scheme }}}
            initialDelaySeconds: 15
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          readinessProbe:
            httpGet:
              path: /healthz/ready
              port: http
              scheme: {{ $scheme }}
              # The disruption budget lets the next node stop as soon as this one is ready.
              httpHeaders: [{name: ssg-in-sync, value: "true"}]
            {{- if semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version }}
            # Before Kubernetes 1.34, `minReadySeconds` does not delay parallel pods. This does.
            initialDelaySeconds: 35
            {{- end }}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ss-govern}
            {{- if (.Values.backups).enabled }}
            - {name: backups, mountPath: /var/lib/ss-govern-backups}
            {{- end }}
            {{- include "ss-govern.mounts" (list . .Values) | nindent 12 }}
      volumes:
        - name: shared
          secret: {secretName: {{ quote .Values.existingSecret }}, defaultMode: 288}
        {{- with include "ss-govern.volumes" (list . .Values true) | trim }}{{ nindent 8 . }}{{ end }}
{{- end }}
