# An example for the chart: the operator's SinkTenant, and one of the tenant's Sinks.
apiVersion: sink.materialize.com/v1alpha1
kind: SinkTenant
metadata:
  name: acme
spec:
  namespaces: [acme]
  sinks: 20
  objects: ["materialize.acme.*"]
  materialize:
    url: postgres://acme@materialize.example.com:6875/materialize
    password_file: { secretKeyRef: { name: acme, key: materialize } }
  postgres:
    main:
      url: postgres://sink@db.example.com/app
      password_file: { secretKeyRef: { name: acme, key: app } }
      # If the server's certificate is from a private CA:
      # ca_file: { secretKeyRef: { name: acme, key: ca.crt } }
    state:
      url: postgres://acme@db.example.com/sink_state
      password_file: { secretKeyRef: { name: acme, key: state } }
  checkpoint: { store: "postgres:state" }
  limits: { memory: 256MiB, renew_above: 128MiB }
---
apiVersion: sink.materialize.com/v1alpha1
kind: Sink
metadata:
  name: orders
  namespace: acme
spec:
  component: { builtin: postgres }
  source: { object: materialize.acme.orders, key: [id], typed_values: true }
  sink: { schema: public }
