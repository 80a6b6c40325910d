{{- $scheme := empty .Values.admin.tlsSecret | ternary "HTTP" "HTTPS" -}}
{{- $drain := int (.Values.drainSeconds | default 120) -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
spec:
  {{- if not (kindIs "invalid" .Values.replicas) }}
  replicas: {{ int .Values.replicas }}
  {{- end }}
  # A new pod joins before an old one leaves, so that every sink has a pod to move to.
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "sink.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "sink.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/serve: {{ include "sink.serveToml" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: mz-wasm-sink
      # On SIGTERM, a pod has drainSeconds to hand over its sinks and 65 s to stop the rest.
      terminationGracePeriodSeconds: {{ add $drain 70 }}
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: mz-wasm-sink
          {{- with .Values.image }}
          image: "{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}"
          imagePullPolicy: {{ .pullPolicy }}
          {{- end }}
          args:
            - serve
            - --kubernetes
            - --pod-name=$(POD_NAME)
            - --lease-duration={{ int .Values.leaseDurationSeconds }}s
            - --drain-timeout={{ $drain }}s
            - --deployment=mz-wasm-sink
            - --config-dir=/etc/mz-wasm-sink
            - "--listen=[::]:{{ int .Values.admin.port }}"
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: RUST_LOG
              value: {{ quote .Values.logLevel }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: metrics
              containerPort: {{ int .Values.admin.port }}
          # The port opens when the pod has joined. /readyz is not used, because it fails while any
          # sink is stuck, and one tenant could then block every rolling update.
          startupProbe:
            httpGet: { path: /livez, port: metrics, scheme: {{ $scheme }} }
            periodSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 5
          readinessProbe:
            httpGet: { path: /livez, port: metrics, scheme: {{ $scheme }} }
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /livez, port: metrics, scheme: {{ $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
            # A process that does not respond cannot hand over its sinks either.
            terminationGracePeriodSeconds: 5
          {{- $resources := dict "requests" (dict "ephemeral-storage" .Values.scratchSize) }}
          {{- /* A request above the limit is invalid, and Kubernetes defaults it to the limit. */}}
          {{- if dig "limits" "ephemeral-storage" "" (.Values.resources | default dict) }}
          {{- $resources = dict }}
          {{- end }}
          resources: {{- mergeOverwrite $resources (.Values.resources | default dict) | toYaml | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/mz-wasm-sink
              readOnly: true
            - name: token
              mountPath: /run/secrets/mz-wasm-sink
              readOnly: true
            {{- if .Values.admin.tlsSecret }}
            - name: tls
              mountPath: /run/secrets/tls
              readOnly: true
            {{- end }}
            - name: scratch
              mountPath: /var/lib/mz-wasm-sink
            - name: temporary
              mountPath: /tmp
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap:
            name: mz-wasm-sink
        - name: token
          secret:
            secretName: {{ include "sink.tokenSecret" . }}
            defaultMode: 0440
        {{- with .Values.admin.tlsSecret }}
        - name: tls
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
        - name: scratch
          emptyDir:
            sizeLimit: {{ .Values.scratchSize }}
        # It holds the tenants' Secrets, which must not reach a disk.
        - name: temporary
          emptyDir:
            medium: Memory
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "sink.selector" . | nindent 14 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- range $field := list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- with index $.Values $field }}
      {{ $field }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mz-wasm-sink
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sink.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "sink.selector" . | nindent 6 }}
{{- end }}
