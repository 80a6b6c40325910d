//! WASI 0.2 in the sandbox. The hostile guests cover its limits, and `grants` what it may reach.

use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use mz_sink_core::batch::{Failure, SinkError};
use mz_sink_http::{HttpClient, HttpGrant, HttpOptions, HttpPolicy};
use mz_sink_postgres::PostgresClient;
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposer, Pause};
use mz_sink_sandbox::{Limits, PluginOptions, PluginSink, SinkComponent};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::{capabilities, default_engine, receive, view};

static COMPONENT: LazyLock<SinkComponent> = LazyLock::new(|| {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("guests/wasi.wasm");
    assert!(file.exists(), "run `cargo xtask guests` first");
    let engine = default_engine();
    SinkComponent::load(&engine, &file).expect("a sink")
});

pub fn sink(http: HttpClient, config: &Value) -> PluginSink {
    let options = PluginOptions {
        limits: Limits::default(),
        capabilities: capabilities(http, PostgresClient::deny_all()),
        sink_id: "test".to_owned(),
        config_json: config.to_string(),
    };
    PluginSink::new(COMPONENT.clone(), options)
}

async fn permanent(sink: &mut PluginSink) -> Failure {
    match sink.open(&[view()]).await {
        Err(SinkError::Permanent(failure)) => failure,
        other => panic!("{other:?}"),
    }
}

/// What the guest reports, without what the host adds for the operator.
pub async fn seen(sink: &mut PluginSink) -> Vec<String> {
    let message = permanent(sink).await.message;
    let message = message.to_string();
    let own = message.split("; ").next().unwrap_or_default();
    own.split('|').map(Into::into).collect()
}

async fn server(options: HttpOptions) -> (TcpListener, String, HttpClient) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let client = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&[HttpGrant::to(&url)], &[]).expect("a policy"),
        ..options
    });
    (listener, url, client.expect("a client"))
}

/// Collects log lines, and answers every request with status 503.
#[derive(Default)]
struct Tap(Mutex<Vec<String>>);

impl Interposer for Tap {
    fn before(&self, _: Call<'_>) -> (u64, Pause<FaultAction>) {
        (0, Box::pin(async { FaultAction::Status(503) }))
    }

    fn after(&self, _: u64, _: CallOutcome<'_>) -> Pause<()> {
        Box::pin(async {})
    }

    fn logged(&self, message: &str) {
        self.0.lock().expect("the lines").push(message.into());
    }
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn timers_clocks_and_random_bytes_are_real() {
    let now = || {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        since.expect("a time").as_secs()
    };
    let before = now();
    let config = json!({ "behaviour": "clocks" });
    let mut numbers = Vec::new();
    for _ in 0..2 {
        let seen = seen(&mut sink(HttpClient::deny_all(), &config)).await;
        let seen: Vec<u64> = seen.iter().map(|n| n.parse().expect("a number")).collect();
        assert!(seen[0] >= 20_000_000, "{seen:?}");
        assert!((before..=now()).contains(&seen[1]), "{seen:?}");
        numbers.extend_from_slice(&seen[2..]);
    }
    numbers.sort_unstable();
    numbers.dedup();
    assert_eq!(numbers.len(), 4);
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn output_is_logged_by_line_and_an_unfinished_one_survives_a_trap() {
    let mut sink = sink(HttpClient::deny_all(), &json!({ "behaviour": "print" }));
    let tap = Arc::<Tap>::default();
    sink.interpose(tap.clone());
    let opened = sink.open(&[view()]).await;
    assert!(matches!(opened, Err(SinkError::Trapped(_))), "{opened:?}");
    let lines = tap.0.lock().expect("the lines");
    assert_eq!(*lines, ["first line", "\u{1b}[31msecond", "last words"]);
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn a_request_arrives_whole_with_the_hosts_transport_headers() {
    for behaviour in ["send", "send-http-types"] {
        let (listener, url, client) = server(HttpOptions::default()).await;
        let host = url.strip_prefix("http://").expect("a scheme");
        let headers = json!([
            ["host", host],
            ["content-length", "3000000"],
            ["connection", "keep-alive"],
            ["accept-encoding", "br"],
            ["accept", "text/plain"],
        ]);
        let request = json!({
            "method": "PUT", "url": format!("{url}/a?b"), "headers": headers, "body_bytes": 3_000_000,
        });
        let config = json!({ "behaviour": behaviour, "requests": [request] });
        let mut sink = sink(client, &config);
        let (seen, (head, body)) = tokio::join!(seen(&mut sink), receive(&listener, true));
        assert!(seen[0].starts_with("200 PUT /a?b HTTP/1.1"), "{seen:?}");
        assert!(head.contains("accept: text/plain"), "{head}");
        assert!(
            !head.contains("keep-alive") && !head.contains(": br"),
            "{head}"
        );
        assert_eq!(body, vec![b'x'; 3_000_000]);
    }
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn the_guest_gets_a_code_and_the_operator_the_reason() {
    let options = || HttpOptions {
        request_bytes: 10_000,
        ..HttpOptions::default()
    };
    for (request, code, reason) in [
        (
            json!({ "body_bytes": 50_000 }),
            "HttpRequestBodySize",
            "`limits.http_request` allows 10000 bytes",
        ),
        (
            json!({ "timeout_ms": 50 }),
            "ConnectionTerminated",
            "no answer within 50ms",
        ),
        (
            json!({ "body_bytes": 1, "headers": [["content-length", "2"]] }),
            "InternalError",
            "the wrong length",
        ),
    ] {
        let (_silent, url, client) = server(options()).await;
        let mut request = request;
        request["method"] = "POST".into();
        request["url"] = url.into();
        let config = json!({ "behaviour": "send", "requests": [request] });
        let message = permanent(&mut sink(client, &config)).await.message;
        assert!(
            message
                .to_string()
                .starts_with(&format!("ErrorCode::{code}; ")),
            "{message}"
        );
        assert!(message.to_string().contains(reason), "{message}");
    }
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn faults_are_injected_into_its_requests() {
    let (_silent, url, client) = server(HttpOptions::default()).await;
    let config = json!({ "behaviour": "send", "requests": [{ "method": "GET", "url": url }] });
    let mut sink = sink(client, &config);
    sink.interpose(Arc::<Tap>::default());
    assert_eq!(seen(&mut sink).await, ["503 "]);
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn a_call_whose_last_request_was_denied_is_not_retried() {
    let (_silent, url, client) = server(HttpOptions::default()).await;
    let granted = json!({ "method": "GET", "url": url });
    let denied = json!({ "method": "GET", "url": url, "headers": [["x-other", "1"]] });
    let open = async |requests| {
        let config = json!({ "behaviour": "send-and-retry", "requests": requests });
        let mut sink = sink(client.clone(), &config);
        sink.interpose(Arc::<Tap>::default());
        sink.open(&[view()]).await
    };
    let Err(SinkError::Permanent(failure)) = open([&granted, &denied]).await else {
        panic!("it is not permanent");
    };
    assert_eq!(failure.code, "http-denied");
    assert!(
        failure.message.to_string().contains("x-other"),
        "{}",
        failure.message
    );
    let other = open([&denied, &granted]).await;
    assert!(matches!(other, Err(SinkError::Retryable(_))), "{other:?}");
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn a_request_does_not_outlive_its_call() {
    let (listener, url, client) = server(HttpOptions::default()).await;
    let config =
        json!({ "behaviour": "send-late", "requests": [{ "method": "POST", "url": url }] });
    let mut sink = sink(client, &config);
    sink.open(&[view()]).await.expect("open");
    let outcome = sink.checkpoint().await.expect("no trap").expect("a text");
    assert!(outcome.contains("ConnectionTerminated"), "{outcome}");
    let listener = listener.into_std().expect("a listener");
    listener.accept().expect_err("no connection");
}
