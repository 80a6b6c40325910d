//! Released names and exhaustive struct literals keep compiling.
#![allow(deprecated, reason = "this tests the released API")]

use std::time::Duration;

use mz_sink_plugin::http::{self, HttpClient, HttpOptions, StandIn};
use mz_sink_plugin::interpose::{Ending, Fate::Passes};
use mz_sink_plugin::postgres::PostgresClient;
use mz_sink_plugin::{Engine, EngineOptions, Limits, PluginOptions, PluginSink, SinkComponent};

const _: (Ending<'_>, http::Ending, mz_sink_plugin::interpose::Fate) =
    (Ending::Done, http::Ending::Accepted, Passes);

#[test]
fn struct_literals_need_no_new_fields() {
    let grant = mz_sink_config::HttpGrant {
        url: "https://a.test".into(),
        methods: None,
        headers: Vec::new(),
        private: Vec::new(),
        rate: Default::default(),
        trace: false,
    };
    let options = HttpOptions {
        policy: Default::default(),
        secrets: Vec::new(),
        signing: Vec::new(),
        keys: None,
        roots: Default::default(),
        resolver: HttpOptions::default().resolver,
        stand_ins: vec![StandIn::new("f", &grant.url, "http://b.test").expect("URLs")],
        rate: Default::default(),
        timeout: Duration::from_secs(1),
        request_bytes: 1,
        response_bytes: 1,
        header_bytes: 1,
        in_flight: 1,
        trace_headers: None,
    };
    assert!(HttpClient::new(options).is_ok());
}

#[tokio::test]
async fn a_released_component_gets_the_http_capability_of_its_options() {
    let engine = Engine::new(EngineOptions::default()).expect("an engine");
    let file = "../../conformance/fixtures/compat/v0.1/kv-rust.wasm";
    let component = SinkComponent::load(&engine, file.as_ref()).expect("a sink");
    let options = PluginOptions {
        limits: Limits::default(),
        http: HttpClient::deny_all(),
        postgres: PostgresClient::deny_all(),
        sink_id: "test".into(),
        config_json: r#"{"url": "http://kv.test", "store": "s"}"#.into(),
    };
    let error = PluginSink::new(component, options).open(&[]).await;
    let error = format!("{:?}", error.expect_err("nothing is granted"));
    assert!(error.contains("http://kv.test is not granted"), "{error}");
}
