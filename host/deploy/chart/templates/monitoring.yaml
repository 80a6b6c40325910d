apiVersion: v1
kind: Service
metadata:
  name: mz-wasm-sink-metrics
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
spec:
  # Headless, because each pod knows only its own sinks.
  clusterIP: None
  selector: {{- include "sink.selector" . | nindent 4 }}
  ports:
    - name: metrics
      port: {{ int .Values.admin.port }}
      targetPort: metrics
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "sink.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      {{- if .Values.admin.tlsSecret }}
      scheme: https
      tlsConfig: {{- toYaml .Values.serviceMonitor.tlsConfig | nindent 8 }}
      {{- end }}
      authorization:
        credentials:
          name: {{ include "sink.tokenSecret" . }}
          key: token
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
