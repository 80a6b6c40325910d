//! Signed requests, checked by the programs that receivers use: `standardwebhooks` and `botocore`.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mz_sink_http::{
    AwsSettings, HttpClient, HttpGrant, HttpOptions, HttpPolicy, Request, SigningRule,
    SigningScheme,
};
use mz_sink_sandbox::budget::Budget;
use official_clients::Language;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::receive;

const SECRET: &str = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD";

/// How the judge is told what the key is.
type Key = (&'static str, Value);

fn webhooks() -> (SigningScheme, Key) {
    let secret = SECRET.to_owned();
    let scheme = SigningScheme::StandardWebhooks { secret };
    (scheme, ("webhook", json!(SECRET)))
}

fn aws(service: &str, token: Option<&str>) -> (SigningScheme, Key) {
    let key = json!([
        "AKIDEXAMPLE",
        "wJalr/EXAMPLE+KEY",
        token,
        "eu-west-1",
        service
    ]);
    let settings = AwsSettings {
        access_key: "AKIDEXAMPLE".into(),
        secret: "wJalr/EXAMPLE+KEY".into(),
        session_token: token.map(Into::into),
        region: "eu-west-1".into(),
        service: service.into(),
    };
    (SigningScheme::AwsV4(settings), ("aws", key))
}

/// Sends a request and returns what the server got, for the judge.
async fn sent(
    (scheme, (kind, key)): (SigningScheme, Key),
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let server = format!("http://{}", listener.local_addr().expect("an address"));
    let rule = SigningRule::new("r", std::slice::from_ref(&server), scheme).expect("a rule");
    let grant = HttpGrant {
        headers: vec!["x-amz-*".into(), "x-other".into()],
        ..HttpGrant::to(&server)
    };
    let client = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&[grant], &[]).expect("a policy"),
        signing: vec![rule],
        ..HttpOptions::default()
    });
    let header = match kind {
        "aws" => "authorization",
        _ => "webhook-signature",
    };
    let asked = [(header, "{{sign:r}}")];
    let headers = headers.iter().chain(&asked);
    let url = server + path;
    let request = Request {
        method: method.into(),
        url: url.clone(),
        headers: headers.map(|(n, v)| ((*n).into(), (*v).into())).collect(),
        body: body.to_vec(),
        timeout_ms: None,
    };
    let budget = Budget::new(1 << 20, Arc::default());
    let exchange = client.expect("a client").start(request, &budget);
    let (head, received) = receive(&listener, false).await;
    let answer = exchange.expect("an exchange").wait().await;
    assert_eq!(answer.expect("an answer").status, 200);
    assert_eq!(received, body);
    let lines = head
        .lines()
        .skip(1)
        .filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> = lines.collect();
    let body = STANDARD.encode(body);
    json!({ "kind": kind, "secret": key, "method": method, "url": url, "headers": headers, "body": body })
}

#[tokio::test]
#[ignore = "needs the vendors' clients"]
async fn the_official_programs_accept_the_signatures() {
    let id = ("webhook-id", "msg_1");
    let json = ("content-type", "application/json");
    let all = [
        sent(
            webhooks(),
            "POST",
            "/hook",
            &[id, json],
            "{\"a\":\"é.\"}".as_bytes(),
        )
        .await,
        sent(webhooks(), "POST", "/hook?a=b", &[id], b"1").await,
        sent(webhooks(), "PUT", "/", &[id], b"[1.5, null]").await,
        sent(
            aws("s3", None),
            "PUT",
            "/b/a%20key/with%2Bsigns~.-_",
            &[json],
            b"body",
        )
        .await,
        sent(
            aws("s3", Some("a/session+token==")),
            "GET",
            "/b//twice/%C3%A9",
            &[],
            b"",
        )
        .await,
        sent(
            aws("s3", None),
            "GET",
            "/b?list-type=2&prefix=a%2Fb&delimiter=%2F&acl",
            &[],
            b"",
        )
        .await,
        sent(
            aws("dynamodb", Some("a/session+token==")),
            "POST",
            "/",
            &[
                ("X-Amz-Target", "  DynamoDB_20120810.   PutItem "),
                json,
                ("x-other", "1"),
            ],
            b"{}",
        )
        .await,
        sent(
            aws("es", None),
            "POST",
            "/index//a%20b/_doc?b=2&a=1&a=0&A=%2A",
            &[json],
            b"{}",
        )
        .await,
    ];
    let requests = Value::from(all.to_vec()).to_string();
    let judged = tokio::task::spawn_blocking(move || {
        let program = include_str!("../python/judge.py");
        Language::Python.run(program, &[("REQUESTS", &requests)])
    });
    let output = judged
        .await
        .expect("not cancelled")
        .expect("every signature is accepted");
    assert_eq!(output.lines().count(), all.len());
}
