apiVersion: v1
kind: ServiceAccount
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount | default dict).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
# The fixed name makes Helm refuse a second release, whose pods would compete for the same Sinks.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mz-wasm-sink
  labels: {{- include "sink.labels" . | nindent 4 }}
rules:
  - apiGroups: [sink.materialize.com]
    resources: [sinks, sinktenants]
    verbs: [list, watch]
  - apiGroups: [sink.materialize.com]
    resources: [sinks/status, sinktenants/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [mz-wasm-sink]
    verbs: [get]
{{- range $kind := list "ClusterRole" "Role" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: mz-wasm-sink
  {{- if eq $kind "Role" }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
  labels: {{- include "sink.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: mz-wasm-sink
subjects:
  - kind: ServiceAccount
    name: mz-wasm-sink
    namespace: {{ $.Release.Namespace }}
{{- end }}
---
# For tenants. It has no access to statuses, on which admission and placement depend.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mz-wasm-sink-edit
  labels: {{- include "sink.labels" . | nindent 4 }}
    {{- if .Values.rbac.aggregate }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    {{- end }}
rules:
  - apiGroups: [sink.materialize.com]
    resources: [sinks]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mz-wasm-sink-view
  labels: {{- include "sink.labels" . | nindent 4 }}
    {{- if .Values.rbac.aggregate }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    {{- end }}
rules:
  - apiGroups: [sink.materialize.com]
    resources: [sinks]
    verbs: [get, list, watch]
---
# For whoever checks that a Sink's status is current. The chart binds it to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mz-wasm-sink-leases
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch]
