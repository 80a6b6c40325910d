{{- define "sink.selector" -}}
app.kubernetes.io/name: mz-wasm-sink
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "sink.labels" -}}
{{ include "sink.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "sink.tokenSecret" -}}
{{ .Values.admin.existingSecret | default "mz-wasm-sink-admin" }}
{{- end }}

{{- define "sink.serveToml" -}}
state_dir = "/var/lib/mz-wasm-sink"
sinks = {{ int .Values.serve.sinks }}
sessions = {{ int .Values.serve.sessions }}
compiling = {{ int .Values.serve.compiling }}
cache_size = {{ quote .Values.serve.cacheSize }}
{{- if .Values.serve.memoryBudget }}
materialize.memory_budget = {{ quote .Values.serve.memoryBudget }}
{{- end }}
admin.tokens.operator.file = "/run/secrets/mz-wasm-sink/token"
{{- if .Values.admin.tlsSecret }}
tls = { cert_file = "/run/secrets/tls/tls.crt", key_file = "/run/secrets/tls/tls.key" }
{{- end }}
{{- end }}
