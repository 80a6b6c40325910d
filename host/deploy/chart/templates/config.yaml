apiVersion: v1
kind: ConfigMap
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
data:
  serve.toml: | {{- include "sink.serveToml" . | nindent 4 }}
{{- if not .Values.admin.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (include "sink.tokenSecret" .) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "sink.tokenSecret" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
data:
  token: {{ dig "data" "token" (randAlphaNum 40 | b64enc) $existing | quote }}
{{- end }}
