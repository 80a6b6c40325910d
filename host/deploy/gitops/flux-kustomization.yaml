# An example for Flux 2.5 or newer. Flux understands the conditions without `healthCheckExprs`, but
# then waits for a paused Sink until its timeout.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: sinks
  namespace: flux-system
spec:
  interval: 10m
  sourceRef: { kind: GitRepository, name: flux-system }
  path: ./sinks
  prune: true
  wait: true
  # It must cover the first snapshot of a new Sink.
  timeout: 30m
  healthCheckExprs:
    - apiVersion: sink.materialize.com/v1alpha1
      kind: Sink
      inProgress: status.observedGeneration != metadata.generation
      failed: status.conditions.exists(c, c.type == 'Stalled' && c.status == 'True')
      current: status.conditions.exists(c, c.type == 'Ready' && (c.status == 'True' || c.reason == 'Paused'))
