image:
  # Required: where you have pushed the image of host/deploy/Containerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  # sha256:..., instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# null leaves the replica count to `kubectl scale` or an autoscaler.
replicas: 2

# How long a pod may go without renewing its Lease before others take over its sinks.
leaseDurationSeconds: 15

# How long a pod keeps running its sinks after SIGTERM, until other pods have taken them over. It
# should cover the start of a new pod and the compilation of its sinks, and the start of a new node if
# the cluster has to add one.
drainSeconds: 120

# The settings of serve.toml, for each pod.
serve:
  sinks: 2000
  sessions: 4000
  compiling: 2
  cacheSize: 4GiB
  # How much of Materialize's memory the reads of one pod may occupy. Default: 512MiB.
  # memoryBudget: 512MiB

logLevel: info

# Each pod's disk space for spilled rows and compiled components. It is requested as ephemeral
# storage, unless `resources` names that. Spilled rows may use what serve.cacheSize leaves of it, and
# at least half.
scratchSize: 20Gi

resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 6Gi

admin:
  # Pods listen on IPv6 and IPv4, or on IPv4 alone where IPv6 is disabled.
  port: 6880
  # A Secret whose key `token` guards /metrics and the admin API. Default: a generated one. Set this
  # if the chart is rendered without access to the cluster, as by Argo CD.
  existingSecret: ""
  # A kubernetes.io/tls Secret. With it the port serves HTTPS; without, the token travels in clear text.
  tlsSecret: ""
  # Host names of the admin API besides those of its Service, such as that of an Ingress.
  hosts: []

rbac:
  # Lets the namespace roles admin and edit manage Sinks, and view read them.
  aggregate: true

serviceAccount:
  # For a cloud identity: eks.amazonaws.com/role-arn or iam.gke.io/gcp-service-account. Only tenants
  # whose SinkTenant names the identity can use it.
  annotations: {}

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Both need the CRDs of the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  # With admin.tlsSecret: the CA and the serverName of its certificate.
  tlsConfig: {}
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
