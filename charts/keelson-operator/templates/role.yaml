apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "keelson-operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "keelson-operator.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "keelson-operator.name" . }}
  labels: {{- include "keelson-operator.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [nodes]
  {{- if .Values.providers }}
  # One whose machine is gone.
  verbs: [get, list, watch, patch, delete]
  {{- else }}
  verbs: [get, list, watch, patch]
  {{- end }}
- apiGroups: [""]
  resources: [pods]
  {{- if .Values.force.enabled }}
  # At a deadline, whatever disruption budgets say; and those still terminating on a machine that is gone.
  verbs: [get, list, watch, delete]
  {{- else }}
  verbs: [get, list, watch]
  {{- end }}
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [volumeattachments]
  verbs: [get, list, watch]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
- apiGroups: [ops.keelson.dev]
  resources: [nodepolicies, nodemigrations]
  verbs: [get, list, watch]
- apiGroups: [ops.keelson.dev]
  resources: [nodedrains]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [ops.keelson.dev]
  resources: [nodepolicies/status, nodemigrations/status, nodedrains/status]
  verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "keelson-operator.name" . }}
  labels: {{- include "keelson-operator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "keelson-operator.name" . }}}
subjects:
- {kind: ServiceAccount, name: {{ include "keelson-operator.name" . }}, namespace: {{ .Release.Namespace }}}
---
# Which replica works.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "keelson-operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "keelson-operator.labels" . | nindent 4 }}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [keelson-operator]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "keelson-operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "keelson-operator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "keelson-operator.name" . }}}
subjects:
- {kind: ServiceAccount, name: {{ include "keelson-operator.name" . }}, namespace: {{ .Release.Namespace }}}
