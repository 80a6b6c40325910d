//! Traces, as a collector gets them.

use e2e::{Host, Kv, PATIENCE};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;

/// The spans that have arrived.
fn spans(collector: &event_receiver::Server) -> Vec<Span> {
    let received = collector.received().into_iter();
    let requests = received
        .filter(|request| request.path == "/v1/traces")
        .map(|request| ExportTraceServiceRequest::decode(request.body).unwrap());
    let resources = requests.flat_map(|request| request.resource_spans);
    let scopes = resources.flat_map(|resource| resource.scope_spans);
    scopes.flat_map(|scope| scope.spans).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_collector_gets_a_span_for_each_step_of_a_commit() {
    let collector = event_receiver::Server::start().await.unwrap();
    let kv = Kv::start("kv-rust").await.unwrap();
    let table = kv
        .world
        .table(&[("k", "int"), ("v", "text")])
        .await
        .unwrap();
    let config = kv.world.config_file(&kv.config(&table).unwrap()).unwrap();
    let arguments = [
        "run".as_ref(),
        kv.component().as_os_str(),
        "--config".as_ref(),
        config.as_os_str(),
    ];
    let url = collector.url();
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", url.as_str())];
    let mut host = Host::start_in(&arguments, config.parent().unwrap(), &variables).unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a-value-of-a-row')", table.name);
    kv.world.sql(&[&insert]).await.unwrap();
    kv.caught_up(&table, &mut host).await.unwrap();
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();

    let has_snapshot = async || spans(&collector).iter().any(|span| span.name == "snapshot");
    e2e::until("the span of the snapshot", has_snapshot).await;
    let spans = spans(&collector);
    let named = |name: &str| {
        spans
            .iter()
            .filter(|span| span.name == name)
            .collect::<Vec<_>>()
    };
    for name in ["connect", "snapshot", "commit", "write", "http"] {
        assert!(!named(name).is_empty(), "{name} is missing");
    }
    for name in ["connect", "snapshot", "commit"] {
        let has_sink = |span: &&Span| span.attributes.iter().any(|pair| pair.key == "sink_id");
        assert!(named(name).iter().all(has_sink), "{name}");
    }
    // Each request of a write belongs to the trace of its commit.
    let write = named("write")[0];
    assert!(
        named("commit")
            .iter()
            .any(|commit| commit.span_id == write.parent_span_id)
    );
    assert!(
        named("http")
            .iter()
            .any(|http| http.trace_id == write.trace_id)
    );
    assert!(!format!("{spans:?}").contains("a-value-of-a-row"));
}
