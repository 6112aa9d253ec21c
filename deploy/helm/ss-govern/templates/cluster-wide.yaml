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
---
# Makes updates obey the nodes' disruption budget, which Kubernetes applies only to evictions.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $unique }}
  # It must also guard the rollback to a revision that lacks it. And once it is deleted, the API
  # server stops following the budgets, so a second installation would judge by old ones.
  annotations: {helm.sh/resource-policy: keep}
spec:
  paramKind: {apiVersion: policy/v1, kind: PodDisruptionBudget}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector:
      matchLabels: {app.kubernetes.io/name: {{ toYaml $name }}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
  matchConditions:
    - name: by-the-statefulset
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
    - name: of-a-ready-pod
      expression: >-
        has(oldObject.status.conditions) &&
        oldObject.status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')
  validations:
    - expression: params.status.disruptionsAllowed > 0
      message: >-
        another node is down, so the update waits until it is ready.
        If that node needs the update, delete its pod
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $unique }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  policyName: {{ $unique }}
  validationActions: [Deny]
  paramRef:
    name: {{ toYaml $name }}
    namespace: {{ quote .Release.Namespace }}
    parameterNotFoundAction: Allow
{{- end }}
{{- if .Values.zoneLookup }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ toYaml $name }}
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
