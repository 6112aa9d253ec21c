{{- $name := include "ss-govern.name" . }}
{{- $unique := printf "%s.%s" $name .Release.Namespace }}
{{- if .Values.priority }}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ include "ss-govern.priorityClass" . }}
value: {{ int .Values.priority }}
description: The nodes of ss-govern, on which its gateways and the applications depend.
{{- end }}
{{- if .Values.updateGuard }}
{{- range $byBudget := list false true }}
{{- $policy := ternary (printf "%s.budget" $unique) $unique $byBudget }}
---
# Holds updates back while a node is down. Each node marks on its pod whether it may stop. A pod
# without that mark, such as one of an earlier release, is judged by the disruption budget.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  # It must also guard the rollback to a revision that lacks it.
  annotations: {helm.sh/resource-policy: keep}
spec:
  {{- if $byBudget }}
  # If this policy is deleted and created again, the API server gives it outdated budgets.
  paramKind: {apiVersion: policy/v1, kind: PodDisruptionBudget}
  {{- end }}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote $.Release.Namespace }}}
    objectSelector:
      matchLabels: {app.kubernetes.io/name: {{ toYaml $name }}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
  matchConditions:
    - name: by-the-statefulset
      # Without --use-service-account-credentials, all controllers are one user. Those that remove
      # a release or a namespace name a propagation policy, and must not be held.
      expression: >-
        request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller' ||
        request.userInfo.username == 'system:kube-controller-manager' &&
        !has(request.options.propagationPolicy)
    - name: of-a-ready-pod
      expression: >-
        has(oldObject.status.conditions) &&
        oldObject.status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')
    - name: by-its-mark
      expression: oldObject.metadata.?annotations[?'ss-govern/may-stop'].hasValue() != {{ $byBudget }}
  validations:
    {{- if $byBudget }}
    - expression: params.status.disruptionsAllowed > 0
    {{- else }}
    - expression: oldObject.metadata.annotations['ss-govern/may-stop'] == 'true'
    {{- end }}
      message: >-
        another node is down, so the update waits until it is ready.
        If that node needs the update, delete its pod
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
  {{- if $byBudget }}
  paramRef:
    name: {{ toYaml $name }}
    namespace: {{ quote $.Release.Namespace }}
    parameterNotFoundAction: Allow
  {{- end }}
{{- end }}
---
# These rights stay as long as the policies, which would otherwise judge by outdated marks.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-guard
  annotations: {helm.sh/resource-policy: keep}
rules:
  - {apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [{{ toYaml $name }}], verbs: [get]}
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
    # This leaves room for `kubectl scale`.
    resourceNames: [{{ range max 32 .Values.replicas | int | until }}{{ $name }}-{{ . }}, {{ end }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-guard
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-guard}
subjects:
  - {kind: ServiceAccount, name: {{ toYaml $name }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
{{- if or .Values.updateGuard .Values.zoneLookup }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ toYaml $name }}
  {{- if .Values.updateGuard }}
  annotations: {helm.sh/resource-policy: keep}
  {{- end }}
{{- end }}
{{- if .Values.zoneLookup }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $unique }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $unique }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $unique }}}
subjects:
  - {kind: ServiceAccount, name: {{ toYaml $name }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
