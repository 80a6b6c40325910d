//! The host audits the requests of any component, without an SDK.

use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mz_sink_http::{Binding, HttpClient, HttpGrant, HttpOptions, HttpPolicy, Secret};
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposer, Pause};
use mz_sink_sandbox::{Hazard, Limits};
use serde_json::json;
use tokio::net::TcpListener;

use crate::support::{Guest, OK, Rows, receive, view};
use crate::wasi;

/// Answers requests with these statuses, last first, and collects the warnings.
#[derive(Default)]
struct Script {
    statuses: Mutex<Vec<u16>>,
    hazards: Mutex<Vec<Hazard>>,
}

impl Interposer for Script {
    fn before(&self, _: Call<'_>) -> (u64, Pause<FaultAction>) {
        let status = self.statuses.lock().expect("statuses").pop();
        let action = status.map_or(FaultAction::Passes, FaultAction::Status);
        (0, Box::pin(async { action }))
    }

    fn after(&self, _: u64, _: CallOutcome<'_>) -> Pause<()> {
        Box::pin(async {})
    }

    fn warned(&self, hazard: Hazard, _: &str) {
        self.hazards.lock().expect("hazards").push(hazard);
    }
}

async fn server() -> (TcpListener, String, HttpClient) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let binding = Binding::bearer(vec![url.clone()]);
    let secret = Secret::new("key".into(), "canary-value".into(), &binding);
    let client = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&[HttpGrant::to(&url)], &[]).expect("a policy"),
        secrets: vec![secret.expect("a secret")],
        ..HttpOptions::default()
    });
    (listener, url, client.expect("a client"))
}

#[tokio::test]
async fn a_commit_after_an_open_or_failed_request_is_reported_and_counted() {
    let (_silent, url, client) = server().await;
    let import = |name| {
        let parameters = "i32 ".repeat(11);
        format!(
            r#"(import "materialize:sink/http@0.1.0" "{name}" (func ${name} (param {parameters})))"#
        )
    };
    let imports = format!(
        r#"{}{}(data (i32.const 1024) "PUT{url}")"#,
        import("start"),
        import("send")
    );
    let arguments = [1024, 3, 1027, url.len(), 0, 0, 0, 0, 0, 0, 768];
    let arguments = arguments.map(|n| format!("(i32.const {n})")).concat();
    for (function, statuses, expected) in [
        ("start", vec![200], Some(Hazard::RequestOpen)),
        ("send", vec![503], Some(Hazard::RequestFailed)),
        ("send", vec![200, 429], None),
        ("send", vec![404], None),
    ] {
        let calls = format!("(call ${function} {arguments})").repeat(statuses.len());
        let guest = Guest {
            imports: &imports,
            write: &format!("{calls}{OK}"),
            ..Guest::default()
        };
        let mut sink = guest.sink(Limits::default());
        sink.capabilities_mut().insert(client.clone());
        let script = Arc::new(Script {
            statuses: statuses.into(),
            ..Script::default()
        });
        sink.interpose(script.clone());
        sink.open(&[view()]).await.expect("open");
        let written = sink.write(Rows::of(&[1]), None, "next".into()).await;
        written.expect("a warning does not fail the write");
        let hazards = script.hazards.lock().expect("hazards");
        assert_eq!(*hazards, Vec::from_iter(expected));
        let counted = sink.usage().traffic.unconfirmed_commits();
        assert_eq!(counted, u64::from(expected.is_some()));
    }
}

#[tokio::test]
#[ignore = "needs the test components"]
async fn a_placeholder_is_replaced_in_basic_authentication_and_never_in_a_url() {
    let basic = |password: &str| format!("Basic {}", STANDARD.encode(format!("me:{password}")));
    for (path, password, sent, is_warned) in [
        ("/", "{{secret:key}}", "canary-value", false),
        ("/", "{{secret:other}}", "{{secret:other}}", true),
        ("/?k={{secret:key}}", "plain", "plain", true),
        ("/?k=%7B%7Bsecret%3Akey%7D%7D", "plain", "plain", true),
        ("/bot%7B%7Bsecret:key%7D%7D/send", "plain", "plain", true),
    ] {
        let (listener, url, client) = server().await;
        let headers = json!([["authorization", basic(password)]]);
        let request = json!({ "method": "GET", "url": format!("{url}{path}"), "headers": headers });
        let config = json!({ "behaviour": "send-http-types", "requests": [request] });
        let mut sink = wasi::sink(client, &config);
        let script = Arc::<Script>::default();
        sink.interpose(script.clone());
        let (seen, (head, _)) = tokio::join!(wasi::seen(&mut sink), receive(&listener, true));
        assert!(head.starts_with(&format!("GET {path} ")), "{head}");
        assert!(head.contains(&basic(sent)), "{head}");
        assert!(seen[0].starts_with("200 GET"), "{seen:?}");
        assert!(
            !seen[0].contains(&STANDARD.encode("canary-value")),
            "{seen:?}"
        );
        let expected = Vec::from_iter(is_warned.then_some(Hazard::PlaceholderSent));
        assert_eq!(*script.hazards.lock().expect("hazards"), expected, "{path}");
    }
}
