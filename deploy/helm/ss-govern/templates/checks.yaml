{{- $name := include "ss-govern.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,40}[a-z0-9])?$" $name) }}
{{- fail (printf "%s cannot name the pods: set fullnameOverride to at most 42 small letters, digits and hyphens" $name) }}
{{- end }}
{{- if eq (dig "client_auth" "" (.Values.settings.tls | default dict)) "required" }}
{{- fail "the kubelet's probes have no certificate: set settings.tls.client_auth to optional" }}
{{- end }}
{{- if not (or .Values.tls.existingSecret (include "ss-govern.isNetworkTrusted" .)) }}
{{- fail "passwords, tokens and secrets would cross the network unencrypted. For TLS, install with the values.yaml from `ss-govern cluster init --kubernetes`, or set tls.existingSecret; a running cluster must stop for that. If no stranger can read the pods' traffic, as in a service mesh, set settings.listen.trusted_network=true instead" }}
{{- end }}
{{- range $section, $keys := .Values.settings }}
{{- if and (kindIs "map" $keys) $keys.port }}
{{- if has $section (list "listen" "http") }}
{{- fail (printf "remove settings.%s.port: the Services and probes use 7420 and 7421" $section) }}
{{- else if hasKey $.Values.protocols $section }}
{{- fail (printf "set protocols.%s instead of settings.%s.port, so that the Service has the port" $section $section) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $port, $_ := .Values.service.nodePorts }}
{{- if or (eq $port "nacos-grpc") (not (hasKey (include "ss-govern.ports" $ | fromJson) $port)) }}
{{- fail (printf "remove service.nodePorts.%s: name native, http or a protocol that is on. Nacos's gRPC port follows by itself" $port) }}
{{- end }}
{{- end }}
{{- if and .Values.priority .Values.priorityClassName }}
{{- fail "set either priority, which creates a class, or priorityClassName, which names your own" }}
{{- end }}
{{- if and .Values.updateGuard (semverCompare "<1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail "the guard for updates needs Kubernetes 1.30. Set updateGuard=false, and then never roll back or restart the nodes while one of them is down" }}
{{- end }}

{{- /* An upgrade that forgets its values must not cut the nodes off from each other. */}}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $present (eq (len $present.spec.volumeClaimTemplates | lt 1) (not (.Values.backups).enabled)) }}
{{- fail (printf "Kubernetes cannot change the volumes of a StatefulSet. Keep backups.enabled as it was, or take three steps. Run the command below, repeat this upgrade, and then delete the nodes' pods one at a time, from number 0 upwards and each only when all are ready. This command leaves the pods running: kubectl -n %s delete statefulset %s --cascade=orphan" .Release.Namespace $name) }}
{{- end }}
{{- if dig "status" "readyReplicas" 0 $present }}
{{- $node := first $present.spec.template.spec.containers }}
{{- $hasTls := eq (dig "readinessProbe" "httpGet" "scheme" "" $node) "HTTPS" }}
{{- if eq $hasTls (empty .Values.tls.existingSecret) }}
{{- fail (printf "TLS is %s, and nodes cannot switch one at a time. Keep tls.existingSecret as it was, or first stop all nodes: kubectl -n %s delete statefulset %s --cascade=foreground" (ternary "on" "off" $hasTls) .Release.Namespace $name) }}
{{- end }}
{{- range $node.env }}
{{- if and (eq .name "POD_DOMAIN") (ne .value (include "ss-govern.domain" (list $ "nodes"))) }}
{{- fail (printf "the nodes reach each other in the domain %s: keep external.domain as it was" .value) }}
{{- end }}
{{- end }}
{{- end }}

{{- $running := dig "spec" "replicas" 0 $present | int }}
{{- $members := list }}
{{- $down := list }}
{{- $atRisk := "" }}
{{- range $number := until $running }}
{{- $pod := printf "%s-%d" $name $number }}
{{- $found := lookup "v1" "Pod" $.Release.Namespace $pod }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $found }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if ge $number (int ($.Values.replicas | default $running)) }}
{{- if $isReady }}{{ $members = append $members $pod }}{{ end }}
{{- else if or (not $isReady) (dig "metadata" "deletionTimestamp" "" $found) }}
{{- $down = append $down $pod }}
{{- else if $down }}
{{- $atRisk = $pod }}
{{- end }}
{{- end }}

{{- /* A node that has left exits, and its pod is never ready again. */}}
{{- if $members }}
{{- fail (printf "replicas=%d would delete nodes that hold data. Set replicas=%d, or first run: kubectl -n %s exec %s-0 -- ss-govern cluster leave %s --wait" (int .Values.replicas) $running .Release.Namespace $name (join " " $members)) }}
{{- end }}

{{- /* Kubernetes replaces the pods from the last one down, and does not look at the lower ones. */}}
{{- if and $atRisk (ne $present.spec.updateStrategy.type "OnDelete") }}
{{- $isSame := include "ss-govern.nodePod" . | sha256sum | eq (dig "metadata" "annotations" "checksum/pod" "" $present) }}
{{- $isGuarded := and .Values.updateGuard (lookup "admissionregistration.k8s.io/v1" "ValidatingAdmissionPolicyBinding" "" (printf "%s.%s" $name .Release.Namespace)) }}
{{- if not (or $isSame $isGuarded) }}
{{- fail (printf `this upgrade would restart %s while %s is not ready, and so stop a second node. Repeat it when all nodes are ready. If it is the repair, first pause the restarts: kubectl -n %s patch statefulset %s -p '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'` $atRisk (first $down) .Release.Namespace $name) }}
{{- end }}
{{- end }}
