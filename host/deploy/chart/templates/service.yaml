# For the commands that any pod can run for any sink: `dlq`, `verify` and `resnapshot`.
apiVersion: v1
kind: Service
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
spec:
  selector: {{- include "sink.selector" . | nindent 4 }}
  ports:
    # The ServiceMonitor selects ports named `metrics`, and must not scrape a pod twice.
    - name: admin
      port: {{ int .Values.admin.port }}
      targetPort: metrics
