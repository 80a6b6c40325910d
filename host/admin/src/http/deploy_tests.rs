//! What each token may do, and how much it may upload.
//! The end-to-end tests cover what becomes of an upload.
#![allow(clippy::unwrap_used)]

use std::sync::Mutex;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;
use crate::recovery::{Command, CommandResult};
use crate::{DeadLetter, Name, Problem, Record, Scope, Token, Upload, Work};

const OPS: &str = "ops-token-0123456789";
const DEPLOY: &str = "deploy-token-0123456789";
const STATUS: &str = "status-token-0123456789";
const RECOVERY: &str = "recovery-token-0123456789";
const LOOPBACK: &str = "127.0.0.1:1";
/// Only a label on the request: nothing connects here.
const REMOTE: &str = "192.0.2.1:1";

#[derive(Default)]
struct Uploads(Mutex<Vec<(String, Option<Vec<u8>>)>>);

impl Operations for Uploads {
    fn pause(&self, sink: &Record, pause: Option<crate::Pause>) -> Result<bool, Problem> {
        Ok(sink.pause(pause))
    }
    fn resnapshot(&self, _: Name, _: Vec<String>) -> Work<'_> {
        panic!("`recover` replaces this")
    }
    fn dead_letters(&self, _: Name) -> Work<'_, Vec<DeadLetter>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn replay(&self, _: Name, _: Vec<String>) -> Work<'_> {
        panic!("`recover` replaces this")
    }
    fn discard(&self, _: Name, _: Vec<String>) -> Work<'_> {
        panic!("`recover` replaces this")
    }
    fn recover(&self, _: Name, _: Command) -> CommandResult<'_> {
        Box::pin(async { Ok(json!([{ "id": "1", "key": "hash", "row_key": { "k": "7" } }])) })
    }
    fn runs_elsewhere(&self, name: &Name) -> bool {
        name.sink == "moved"
    }
    fn max_component_bytes(&self, _: &str) -> Result<u64, Problem> {
        Ok(3)
    }
    fn deploy(&self, name: Name, upload: Upload) -> CommandResult<'_, String> {
        self.0
            .lock()
            .unwrap()
            .push((name.to_string(), upload.component));
        Box::pin(async { Ok("deployed".into()) })
    }
}

fn server() -> (Router, Arc<Uploads>) {
    let fleet = Fleet::default();
    let access = Access::default();
    for name in ["acme/a", "other/b"] {
        fleet.add(Record::new(name.parse().unwrap(), name.into(), false));
    }
    let acme = |value| Token::new("acme", Scope::Tenant("acme".into()), value).unwrap();
    let ops = Token::new("ops", Scope::Operator, OPS).unwrap();
    let deploy = acme(DEPLOY).deploying();
    let recovery = acme(RECOVERY).recovering();
    access.set(vec![ops, acme(STATUS), deploy, recovery]);
    let uploads = Arc::<Uploads>::default();
    let admin = Admin::new(
        fleet,
        access,
        RecentLog::default(),
        Vec::new(),
        uploads.clone(),
    );
    (router(admin), uploads)
}

/// `ok`, or the code of the problem.
async fn ask(router: &Router, peer: &str, token: &str, line: &str, body: Body) -> String {
    match request(router, peer, token, line, body).await {
        Ok(_) => "ok".into(),
        Err(code) => code,
    }
}

async fn request(
    router: &Router,
    peer: &str,
    token: &str,
    line: &str,
    body: Body,
) -> Result<Value, String> {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder()
        .method(method)
        .uri(format!("/api/v1/sinks/{path}"))
        .header("host", "localhost")
        .header("content-type", "application/json")
        .header("authorization", format!("Bearer {token}"))
        .body(body)
        .unwrap();
    *request.extensions_mut() = listen::without_tls(peer.parse().unwrap());
    let response = router.clone().oneshot(request).await.unwrap();
    let is_ok = response.status() == StatusCode::OK;
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let body: Value = serde_json::from_slice(&body).unwrap();
    if is_ok {
        return Ok(body);
    }
    Err(body["code"].as_str().unwrap().into())
}

#[tokio::test]
async fn only_a_recovery_token_lets_a_tenant_recover_and_only_its_own_sinks() {
    let (router, _) = server();
    let send = async |peer, token, sink: &str, route: &str| {
        let (method, rest) = route.split_once(' ').unwrap();
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let line = format!("{method} {sink}/{path}");
        ask(&router, peer, token, &line, body.to_owned().into()).await
    };
    for (route, operator, tenant) in [
        (r#"POST dead-letters/replay {"ids":[]}"#, "ok", "ok"),
        (r#"POST dead-letters/discard {"ids":[]}"#, "ok", "ok"),
        ("POST resnapshot {}", "ok", "ok"),
        (
            r#"POST resnapshot {"accept_environment":true}"#,
            "ok",
            "read-only",
        ),
        ("POST verify {}", "ok", "ok"),
        (r#"POST verify {"sample":0}"#, "body", "body"),
        (r#"POST verify {"values":true}"#, "no-values", "ok"),
        ("GET dead-letters/1", "no-values", "ok"),
        ("POST repair {}", "ok", "ok"),
        (r#"POST explain {"row":{"k":"7"}}"#, "ok", "ok"),
        (r#"POST resend {"since":1}"#, "ok", "ok"),
        (r#"POST resend {"where":"k=7"}"#, "no-values", "ok"),
    ] {
        for (peer, token, sink, expected) in [
            (LOOPBACK, OPS, "acme/a", operator),
            (LOOPBACK, RECOVERY, "acme/a", tenant),
            (LOOPBACK, RECOVERY, "acme/moved", tenant),
            (LOOPBACK, RECOVERY, "acme/none", "unknown-sink"),
            (LOOPBACK, RECOVERY, "other/b", "unknown-sink"),
            (LOOPBACK, RECOVERY, "other/moved", "unknown-sink"),
            (REMOTE, RECOVERY, "acme/a", "tls-required"),
            (LOOPBACK, DEPLOY, "acme/a", "read-only"),
            (LOOPBACK, STATUS, "acme/a", "read-only"),
        ] {
            let outcome = send(peer, token, sink, route).await;
            assert_eq!(outcome, expected, "{token} {sink} {route}");
        }
    }
    for (peer, token, sink, expected) in [
        (LOOPBACK, RECOVERY, "acme/a", "ok"),
        (LOOPBACK, RECOVERY, "acme/moved", "other-shard"),
        (LOOPBACK, RECOVERY, "other/b", "unknown-sink"),
        (REMOTE, RECOVERY, "acme/a", "tls-required"),
        (LOOPBACK, OPS, "acme/a", "no-values"),
        (LOOPBACK, DEPLOY, "acme/a", "read-only"),
        (LOOPBACK, STATUS, "acme/a", "read-only"),
    ] {
        let outcome = send(peer, token, sink, "GET failure").await;
        assert_eq!(outcome, expected, "{token} {sink}");
    }
    for route in ["POST pause", "POST rollback"] {
        assert_eq!(send(LOOPBACK, RECOVERY, "acme/a", route).await, "read-only");
    }
    let foreign = send(LOOPBACK, DEPLOY, "other/b", "POST rollback");
    assert_eq!(foreign.await, "other-tenant");
}

#[tokio::test]
async fn only_those_who_may_discard_dead_letters_see_their_keys() {
    let (router, _) = server();
    let with_key = json!({ "id": "1", "key": "hash", "row_key": { "k": "7" } });
    let without = json!({ "id": "1", "key": null, "row_key": null });
    for (token, expected) in [
        (OPS, &with_key),
        (RECOVERY, &with_key),
        (DEPLOY, &without),
        (STATUS, &without),
    ] {
        let listed = request(
            &router,
            LOOPBACK,
            token,
            "GET acme/a/dead-letters",
            Body::empty(),
        );
        assert_eq!(listed.await, Ok(json!([expected])), "{token}");
    }
}

#[tokio::test]
async fn each_token_may_do_only_its_part() {
    let (router, uploads) = server();
    for (peer, token, line, expected) in [
        (LOOPBACK, DEPLOY, "PUT acme/new", "ok"),
        ("[::ffff:127.0.0.1]:1", OPS, "PUT other/new", "ok"),
        (LOOPBACK, DEPLOY, "POST acme/a/pause", "ok"),
        (LOOPBACK, DEPLOY, "PUT other/b", "other-tenant"),
        (LOOPBACK, DEPLOY, "DELETE other/b", "other-tenant"),
        (LOOPBACK, DEPLOY, "POST other/b/pause", "unknown-sink"),
        (LOOPBACK, DEPLOY, "PUT acme/a%0Ab", "path"),
        (LOOPBACK, DEPLOY, "POST acme/a/resnapshot", "read-only"),
        (
            LOOPBACK,
            DEPLOY,
            "POST acme/a/dead-letters/discard",
            "read-only",
        ),
        (LOOPBACK, DEPLOY, "GET acme/a/settings", "read-only"),
        (LOOPBACK, STATUS, "PUT acme/a", "read-only"),
        (LOOPBACK, STATUS, "DELETE acme/a", "read-only"),
        (LOOPBACK, STATUS, "POST acme/a/restart", "read-only"),
        (LOOPBACK, "", "PUT acme/a", "unauthorized"),
        (REMOTE, DEPLOY, "PUT acme/a", "tls-required"),
        (REMOTE, DEPLOY, "GET acme/a", "tls-required"),
        (REMOTE, OPS, "PUT acme/a", "tls-required"),
        (REMOTE, OPS, "POST acme/a/resume", "ok"),
        (REMOTE, STATUS, "GET acme/a", "ok"),
    ] {
        let body = json!({ "config": "", "component": "YWJj" }).to_string();
        let outcome = ask(&router, peer, token, line, body.into()).await;
        assert_eq!(outcome, expected, "{peer} {token} {line}");
    }
    let upload = |name: &str| (name.to_owned(), Some(b"abc".to_vec()));
    assert_eq!(
        *uploads.0.lock().unwrap(),
        ["acme/new", "other/new"].map(upload)
    );
}

#[tokio::test]
async fn a_malformed_or_large_upload_is_refused() {
    let (router, uploads) = server();
    let endless = futures::stream::repeat_with(|| std::io::Result::Ok(vec![b' '; 1 << 16]));
    let bodies = [
        json!({ "config": "", "component": "YWJjZA==" }),
        json!({ "config": "", "component": "?" }),
        json!({ "config": "", "component": "", "reference": "postgres" }),
        json!({ "component": "" }),
        json!([]),
    ];
    let bodies = bodies.map(|body| body.to_string().into()).into_iter();
    for body in bodies.chain([Body::from_stream(endless)]) {
        assert_eq!(
            ask(&router, LOOPBACK, DEPLOY, "PUT acme/a", body).await,
            "body"
        );
    }
    assert!(uploads.0.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_stalled_upload_blocks_only_its_own_tenant() {
    let (router, _) = server();
    let stalled = Body::from_stream(futures::stream::pending::<std::io::Result<Vec<u8>>>());
    let mut first = Box::pin(ask(&router, LOOPBACK, DEPLOY, "PUT acme/a", stalled));
    assert!(futures::poll!(&mut first).is_pending());
    let put = |line| ask(&router, LOOPBACK, OPS, line, r#"{"config": ""}"#.into());
    assert_eq!(put("PUT acme/b").await, "busy");
    assert_eq!(put("PUT other/b").await, "ok");
    drop(first);
    assert_eq!(put("PUT acme/b").await, "ok");
}
