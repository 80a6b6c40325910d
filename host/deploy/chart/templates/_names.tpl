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

{{/* The bytes in a size such as 20Gi or "4 GiB". */}}
{{- define "sink.bytes" -}}
{{- $base := ternary 1024 1000 (contains "i" .) }}
{{- $bytes := regexFind "^[0-9]+" . | atoi }}
{{- range until (get (dict "K" 1 "M" 2 "G" 3 "T" 4) (regexFind "[KMGT]" .)) }}
{{- $bytes = mul $bytes $base }}
{{- end }}
{{- $bytes }}
{{- end }}

{{/* What the cache of components leaves of the scratch volume, but at least half of it. */}}
{{- define "sink.spillTotal" -}}
{{- $scratch := include "sink.bytes" .Values.scratchSize }}
{{- max (sub $scratch (include "sink.bytes" .Values.serve.cacheSize)) (div $scratch 2) }}B
{{- end }}

{{- define "sink.serveToml" -}}
state_dir = "/var/lib/mz-wasm-sink"
sinks = {{ int .Values.serve.sinks }}
sessions = {{ int .Values.serve.sessions }}
compiling = {{ int .Values.serve.compiling }}
cache_size = {{ quote .Values.serve.cacheSize }}
spill_total = {{ include "sink.spillTotal" . | quote }}
{{- if .Values.serve.memoryBudget }}
materialize.memory_budget = {{ quote .Values.serve.memoryBudget }}
{{- end }}
{{- $service := printf "mz-wasm-sink.%s" .Release.Namespace }}
admin.hosts = {{ concat (list "mz-wasm-sink" $service (print $service ".svc") (print $service ".svc.cluster.local")) (.Values.admin.hosts | default list) | toJson }}
admin.tokens.operator.file = "/run/secrets/mz-wasm-sink/token"
{{- if .Values.admin.tlsSecret }}
tls = { cert_file = "/run/secrets/tls/tls.crt", key_file = "/run/secrets/tls/tls.key" }
{{- end }}
{{- end }}
