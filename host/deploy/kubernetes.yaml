apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mz-wasm-sink
spec:
  # The number of shards, which is also in `args`. Delete the StatefulSet before you change it.
  replicas: 2
  serviceName: mz-wasm-sink
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: mz-wasm-sink
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mz-wasm-sink
    spec:
      # On SIGTERM, all sinks together have 65 s.
      terminationGracePeriodSeconds: 90
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # `Always` would let the group write to compiled components, which are then refused.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: mz-wasm-sink
          image: mz-wasm-sink
          args: ["serve", "--config-dir", "/etc/mz-wasm-sink", "--shard", "$(SHARD)/2", "--listen", "[::]:6880", "--log-format", "json"]
          ports:
            - name: metrics
              containerPort: 6880
          # Not /readyz, which fails while any sink is stuck and would block every rolling update.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 60
          readinessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
            failureThreshold: 6
          env:
            - name: SHARD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 6Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          # The image has serve.toml.
          volumeMounts:
            - name: tenants
              mountPath: /etc/mz-wasm-sink/tenants
            - name: sinks-acme
              mountPath: /etc/mz-wasm-sink/sinks/acme
            - name: secrets-acme
              mountPath: /etc/mz-wasm-sink/secrets/acme
            - name: state
              mountPath: /var/lib/mz-wasm-sink
            # The socket for `kubectl exec POD -- mz-wasm-sink sinks` is there.
            - name: temporary
              mountPath: /tmp
      volumes:
        - name: temporary
          emptyDir: {}
        - name: tenants
          configMap:
            name: mz-wasm-sink-tenants
        - name: sinks-acme
          configMap:
            name: mz-wasm-sink-sinks-acme
        - name: secrets-acme
          secret:
            secretName: mz-wasm-sink-acme
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
---
apiVersion: v1
kind: Service
metadata:
  name: mz-wasm-sink
  labels:
    app.kubernetes.io/name: mz-wasm-sink
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: mz-wasm-sink
  ports:
    - name: metrics
      port: 6880
