//! What bounds a tenant's commands, and the text that it sends.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::response::Response;
use mz_sink_message::excerpt::MAX_ERROR;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, yield_now};
use tower::ServiceExt;

use super::*;
use crate::queue::{MAX_RUNNING, MAX_WAITING};
use crate::recovery::{Command, CommandResult};
use crate::{DeadLetter, Name, Problem, Record, Scope, Token, Upload, Work};

const LIST: &str = "GET acme/a/dead-letters";

/// Its commands count themselves, and then wait for the gate.
struct Gated {
    started: AtomicUsize,
    gate: Semaphore,
}

impl Operations for Gated {
    fn pause(&self, sink: &Record, pause: Option<crate::Pause>) -> Result<bool, Problem> {
        Ok(sink.pause(pause))
    }
    fn resnapshot(&self, _: Name, _: Vec<String>) -> Work<'_> {
        panic!("`recover` replaces this")
    }
    fn dead_letters(&self, _: Name) -> Work<'_, Vec<DeadLetter>> {
        panic!("`recover` replaces this")
    }
    fn replay(&self, _: Name, _: Vec<String>) -> Work<'_> {
        panic!("`recover` replaces this")
    }
    fn discard(&self, _: Name, _: Vec<String>) -> Work<'_> {
        panic!("`recover` replaces this")
    }
    fn recover(&self, _: Name, _: Command) -> CommandResult<'_> {
        Box::pin(async {
            self.started.fetch_add(1, SeqCst);
            drop(self.gate.acquire().await);
            Ok(json!([]))
        })
    }
    fn max_component_bytes(&self, _: &str) -> Result<u64, Problem> {
        Ok(1 << 20)
    }
    fn deploy(&self, _: Name, upload: Upload) -> CommandResult<'_, String> {
        Box::pin(async move { Err(Problem::bad_request("config", upload.config).into()) })
    }
}

struct Server {
    router: Router,
    access: Access,
    operations: Arc<Gated>,
}

impl Server {
    fn new() -> Self {
        let fleet = Fleet::default();
        let access = Access::default();
        for name in ["acme/a", "other/a"] {
            fleet.add(Record::new(name.parse().unwrap(), name.into(), false));
        }
        let token = |who: &str, scope| Token::new(who, scope, &who.repeat(8)).unwrap();
        let tenant = |who: &str| {
            token(who, Scope::Tenant(who.into()))
                .deploying()
                .recovering()
        };
        access.set(vec![
            token("ops", Scope::Operator),
            tenant("acme"),
            tenant("other"),
        ]);
        let operations = Arc::new(Gated {
            started: AtomicUsize::new(0),
            gate: Semaphore::new(0),
        });
        let log = RecentLog::default();
        let admin = Admin::new(fleet, access.clone(), log, Vec::new(), operations.clone());
        Self {
            router: router(admin),
            access,
            operations,
        }
    }

    /// Sends `METHOD PATH [BODY]`, and lets it get as far as it can.
    async fn send(&self, who: &str, line: &str) -> JoinHandle<Response> {
        let mut parts = line.splitn(3, ' ');
        let request = Request::builder()
            .method(parts.next().unwrap())
            .uri(format!("/api/v1/sinks/{}", parts.next().unwrap()))
            .header("host", "localhost")
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {}", who.repeat(8)))
            .body(Body::from(parts.next().unwrap_or_default().to_owned()));
        let response = self.router.clone().oneshot(request.unwrap());
        let response = tokio::spawn(async { response.await.unwrap() });
        // These tests have one thread, on which each yield runs the tasks that are ready.
        for _ in 0..4 {
            yield_now().await;
        }
        response
    }

    async fn list(&self, count: usize) -> Vec<JoinHandle<Response>> {
        let mut responses = Vec::new();
        for _ in 0..count {
            responses.push(self.send("acme", LIST).await);
        }
        responses
    }

    fn started(&self) -> usize {
        self.operations.started.load(SeqCst)
    }
}

#[tokio::test]
async fn commands_wait_in_their_tenants_queue_and_are_refused_only_when_it_is_full() {
    let server = Server::new();
    let mut admitted = server.list(MAX_RUNNING + MAX_WAITING).await;
    assert_eq!(server.started(), MAX_RUNNING);
    for line in [
        LIST,
        "GET acme/a/dead-letters/1",
        r#"POST acme/a/dead-letters/replay {"ids":[]}"#,
        r#"POST acme/a/dead-letters/discard {"ids":[]}"#,
        "POST acme/a/resnapshot {}",
        "POST acme/a/verify {}",
        "POST acme/a/repair {}",
        "POST acme/a/rollback",
        "DELETE acme/a",
    ] {
        let refused = server.send("acme", line).await.await.unwrap();
        assert_eq!(refused.status(), 429, "{line}");
        assert_eq!(refused.headers()["retry-after"], "1");
    }
    admitted.push(server.send("other", "GET other/a/dead-letters").await);
    admitted.push(server.send("ops", LIST).await);
    assert_eq!(server.started(), MAX_RUNNING + 2);
    server.operations.gate.add_permits(1);
    for response in admitted {
        assert_eq!(response.await.unwrap().status(), 200);
    }
}

#[tokio::test]
async fn a_client_that_disconnects_frees_its_place_in_the_queue_but_not_its_permit() {
    let server = Server::new();
    for response in server.list(MAX_RUNNING + MAX_WAITING).await {
        response.abort();
        response.await.unwrap_err();
    }
    let next = server.send("acme", LIST).await;
    assert_eq!(server.started(), MAX_RUNNING);
    server.operations.gate.add_permits(1);
    assert_eq!(next.await.unwrap().status(), 200);
    assert_eq!(server.started(), MAX_RUNNING + 1);
}

#[tokio::test]
async fn a_command_whose_token_is_revoked_while_it_waits_does_not_run() {
    let server = Server::new();
    let waiting = server.list(MAX_RUNNING + 1).await.pop().unwrap();
    server.access.set(Vec::new());
    server.operations.gate.add_permits(1);
    assert_eq!(waiting.await.unwrap().status(), 401);
}

#[tokio::test]
async fn a_callers_long_text_is_cut_in_the_response_and_in_the_log() {
    use tracing_subscriber::layer::SubscriberExt;
    let server = Server::new();
    let log = RecentLog::default();
    let _logging =
        tracing::subscriber::set_default(tracing_subscriber::registry().with(log.clone()));
    let long = "x".repeat(500_000);
    for line in [
        format!("PUT acme/a {}", json!({ "config": "", "reference": long })),
        format!("PUT acme/a {}", json!({ "config": long })),
        format!("PUT acme/a {}", json!({ &long: 1 })),
        format!("POST acme/a/verify {}", json!({ "sample": long })),
        format!("DELETE acme/{}", &long[..50_000]),
    ] {
        let response = server.send("acme", &line).await.await.unwrap();
        assert_eq!(response.status(), 400);
        to_bytes(response.into_body(), MAX_ERROR + 100)
            .await
            .unwrap();
    }
    let (lines, _) = log.read(usize::MAX, |_| true);
    assert!(
        lines
            .iter()
            .map(|typed| typed.line.text.len())
            .sum::<usize>()
            < 2 * MAX_ERROR
    );
}
