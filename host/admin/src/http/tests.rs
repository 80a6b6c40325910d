#![allow(clippy::unwrap_used)]

use std::sync::Mutex;
use std::time::Duration;

use reqwest::{Client, Method, StatusCode};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::access::{Scope, Token};
use crate::operations::{DeadLetter, Work};
use crate::problem::Problem;
use crate::record::{Name, Record};
use mz_sink_health::Activity;

const OPS: &str = "ops-token-0123456789";
const ACME: &str = "acme-token-0123456789";

/// Notes what it is asked for.
#[derive(Default)]
struct Notes(Mutex<Vec<String>>);

impl Notes {
    fn note(&self, what: String) -> Work<'_> {
        self.0.lock().unwrap().push(what);
        Box::pin(async { Ok("done".to_owned()) })
    }
}

impl Operations for Notes {
    fn pause(&self, sink: &Record, pause: Option<crate::Pause>) -> Result<bool, Problem> {
        drop(self.note(format!("{} paused: {}", sink.name, pause.is_some())));
        Ok(sink.pause(pause))
    }
    fn resnapshot(&self, name: Name, views: Vec<String>) -> Work<'_> {
        let noted = self.note(format!("resnapshot {name} {views:?}"));
        Box::pin(async move {
            if views == ["slow"] {
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            noted.await
        })
    }
    fn dead_letters(&self, _: Name) -> Work<'_, Vec<DeadLetter>> {
        let letter = DeadLetter {
            id: "1".into(),
            view: "v".into(),
            time: 1,
            category: "c".into(),
            message: "m".into(),
        };
        Box::pin(async { Ok(vec![letter]) })
    }
    fn replay(&self, name: Name, ids: Vec<String>) -> Work<'_> {
        self.note(format!("replay {name} {ids:?}"))
    }
    fn discard(&self, name: Name, ids: Vec<String>) -> Work<'_> {
        self.note(format!("discard {name} {ids:?}"))
    }
}

fn client() -> reqwest::ClientBuilder {
    // Another test may have done it before.
    let _ = mz_sink_connect::tls::crypto_provider().install_default();
    Client::builder()
}

/// A process with the sinks `acme/a` and `other/b`.
struct World {
    server: Listening,
    notes: Arc<Notes>,
    fleet: Fleet,
    access: Access,
    client: Client,
}

impl World {
    async fn new() -> Self {
        let fleet = Fleet::default();
        let access = Access::default();
        for name in ["acme/a", "other/b"] {
            fleet.add(Record::new(name.parse().unwrap(), name.into(), false));
        }
        let tenant = Scope::Tenant("acme".into());
        access.set(vec![
            Token::new("ops", Scope::Operator, OPS).unwrap(),
            Token::new("acme", tenant, ACME).unwrap(),
        ]);
        let notes = Arc::<Notes>::default();
        let log = RecentLog::default();
        let admin = Admin::new(
            fleet.clone(),
            access.clone(),
            log,
            Vec::new(),
            notes.clone(),
        );
        let server = serve_tcp(admin, "127.0.0.1:0".parse().unwrap());
        Self {
            server: server.await.unwrap(),
            notes,
            fleet,
            access,
            client: client().build().unwrap(),
        }
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        token: &str,
        body: Value,
    ) -> (StatusCode, Value) {
        let url = format!("{}{path}", self.server.address);
        let request = self.client.request(method, url).bearer_auth(token);
        let answer = request.json(&body).send().await.unwrap();
        let status = answer.status();
        let text = answer.text().await.unwrap();
        (
            status,
            serde_json::from_str(&text).unwrap_or(Value::String(text)),
        )
    }

    async fn get(&self, path: &str, token: &str) -> (StatusCode, Value) {
        self.ask(Method::GET, path, token, Value::Null).await
    }

    fn record(&self, name: &str) -> Arc<Record> {
        self.fleet.get(&name.parse().unwrap()).unwrap()
    }
}

/// Calls every operation that the description has, and checks the answer against its schema.
#[tokio::test]
async fn the_description_is_that_of_the_server() {
    let world = World::new().await;
    let (_, description) = world.get("/openapi.json", "").await;
    assert_eq!(
        description,
        serde_json::from_str::<Value>(&openapi()).unwrap()
    );
    let mut called = 0;
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            // This stream has no end.
            if path == "/api/v1/events" {
                continue;
            }
            let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
            let filled = path.replace("{tenant}", "acme").replace("{sink}", "a");
            let body = match path.contains("dead-letters") {
                true => json!({"ids": []}),
                false if path.ends_with("/explain") => json!({"row": {"k": "1"}}),
                false => json!({}),
            };
            let (status, answer) = world.ask(method, &filled, OPS, body).await;
            let described = &operation["responses"][status.as_str()];
            assert!(described.is_object(), "{filled}: {status} {answer}");
            let content = described["content"].as_object().unwrap();
            for schema in content.values().map(|content| &content["schema"]) {
                let mut whole = schema.clone();
                whole["components"] = description["components"].clone();
                let valid = jsonschema::validate(&whole, &answer);
                assert!(valid.is_ok(), "{filled}: {valid:?} {answer}");
            }
            called += 1;
        }
    }
    assert!(called >= 15, "{called}");
}

#[tokio::test]
async fn a_tenant_sees_its_own_sinks_and_changes_nothing() {
    let world = World::new().await;
    let (status, sinks) = world.get("/api/v1/sinks", ACME).await;
    assert_eq!(
        (status, sinks.as_array().unwrap().len()),
        (StatusCode::OK, 1)
    );
    assert_eq!(sinks[0]["sink"], "a");
    for (method, path, expected) in [
        (Method::GET, "/api/v1/sinks/acme/a", StatusCode::OK),
        (
            Method::GET,
            "/api/v1/sinks/acme/a/dead-letters",
            StatusCode::OK,
        ),
        (
            Method::GET,
            "/api/v1/sinks/acme/a/settings",
            StatusCode::FORBIDDEN,
        ),
        (
            Method::POST,
            "/api/v1/sinks/acme/a/pause",
            StatusCode::FORBIDDEN,
        ),
        // As if there was no such sink.
        (Method::GET, "/api/v1/sinks/other/b", StatusCode::NOT_FOUND),
        (
            Method::GET,
            "/api/v1/sinks/other/b/dead-letters",
            StatusCode::NOT_FOUND,
        ),
        (
            Method::GET,
            "/api/v1/logs?sink=other/b",
            StatusCode::NOT_FOUND,
        ),
        (Method::GET, "/sinks/other/b/readyz", StatusCode::NOT_FOUND),
    ] {
        let (status, answer) = world.ask(method, path, ACME, json!({})).await;
        assert_eq!(status, expected, "{path}: {answer}");
    }
    let (_, metrics) = world.get("/metrics", ACME).await;
    assert!(!metrics.as_str().unwrap().contains("tenant=\"other\""));
    assert_eq!(*world.notes.0.lock().unwrap(), [""; 0]);
}

#[tokio::test]
async fn without_a_token_there_is_only_health() {
    let world = World::new().await;
    for (path, expected) in [
        ("/livez", StatusCode::OK),
        ("/readyz", StatusCode::OK),
        ("/", StatusCode::OK),
        ("/metrics", StatusCode::UNAUTHORIZED),
        ("/api/v1/sinks", StatusCode::UNAUTHORIZED),
        ("/api/v1/logs", StatusCode::UNAUTHORIZED),
        ("/sinks/acme/a/readyz", StatusCode::UNAUTHORIZED),
        ("/../Cargo.toml", StatusCode::NOT_FOUND),
        ("/%2e%2e/%2e%2e/etc/passwd", StatusCode::NOT_FOUND),
        ("//etc/passwd", StatusCode::NOT_FOUND),
    ] {
        let (status, _) = world.get(path, "wrong-token-0123456789").await;
        assert_eq!(status, expected, "{path}");
    }
    world.record("other/b").is(Activity::Failed);
    let (status, answer) = world.get("/readyz", "").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(answer, "1 sink is stuck\n");
    let (_, answer) = world.get("/readyz", OPS).await;
    assert!(
        answer.as_str().unwrap().contains("other/b: failed: "),
        "{answer}"
    );
    let (_, answer) = world.get("/readyz", ACME).await;
    assert!(!answer.as_str().unwrap().contains("other"), "{answer}");
}

#[tokio::test]
async fn an_action_that_is_repeated_is_done_once() {
    let world = World::new().await;
    let record = world.record("acme/a");
    // Somebody must be there who starts it.
    let _life = record.wishes();
    let restart = async |key: &str| {
        let url = format!("{}/api/v1/sinks/acme/a/restart", world.server.address);
        let request = world.client.post(url).bearer_auth(OPS);
        let answer = request.header("idempotency-key", key).send().await.unwrap();
        answer.status()
    };
    for _ in 0..3 {
        assert_eq!(restart("one").await, StatusCode::OK);
    }
    assert_eq!(record.wish().restarts, 1);
    restart("two").await;
    assert_eq!(record.wish().restarts, 2);
    // The first answer comes again, also when it would be another one now.
    record.pause(Some(crate::Pause::default()));
    assert_eq!(restart("one").await, StatusCode::OK);
    assert_eq!(restart("three").await, StatusCode::CONFLICT);
}

#[tokio::test]
async fn pause_and_resume_at_the_same_time_leave_one_of_both() {
    let world = World::new().await;
    let asked = (0..40).map(|at| {
        let action = ["pause", "resume"][at % 2];
        let path = format!("/api/v1/sinks/acme/a/{action}");
        let world = &world;
        async move { world.ask(Method::POST, &path, OPS, json!({})).await }
    });
    for (status, answer) in futures::future::join_all(asked).await {
        let is_expected = [StatusCode::OK, StatusCode::CONFLICT].contains(&status);
        assert!(is_expected, "{status} {answer}");
    }
    let last = world.notes.0.lock().unwrap().last().unwrap().clone();
    let is_paused = world.record("acme/a").wish().is_paused;
    assert_eq!(last, format!("acme/a paused: {is_paused}"));
}

#[tokio::test]
async fn what_a_foreign_page_sends_is_refused() {
    let world = World::new().await;
    let url = format!("{}/api/v1/sinks", world.server.address);
    let with = async |name: &str, value: &str| {
        let request = world.client.get(&url).bearer_auth(OPS).header(name, value);
        request.send().await.unwrap().status()
    };
    assert_eq!(with("accept", "*/*").await, StatusCode::OK);
    assert_eq!(
        with("host", "evil.example").await,
        StatusCode::MISDIRECTED_REQUEST
    );
    assert_eq!(
        with("origin", "http://evil.example").await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        with("sec-fetch-site", "cross-site").await,
        StatusCode::FORBIDDEN
    );
}

#[tokio::test]
async fn broken_requests_end_in_a_problem() {
    let world = World::new().await;
    let path = "/api/v1/sinks/acme/a/dead-letters/discard";
    for (body, expected) in [
        (json!({}), StatusCode::BAD_REQUEST),
        (json!({"ids": "all"}), StatusCode::BAD_REQUEST),
        (json!({"ids": [], "force": true}), StatusCode::BAD_REQUEST),
        (
            json!({"ids": ["x".repeat(1 << 20)]}),
            StatusCode::PAYLOAD_TOO_LARGE,
        ),
    ] {
        let (status, answer) = world.ask(Method::POST, path, OPS, body).await;
        assert_eq!(status, expected, "{answer}");
        assert!(answer["detail"].is_string() && answer["code"].is_string());
    }
    let (status, _) = world
        .ask(Method::DELETE, "/api/v1/sinks", OPS, json!({}))
        .await;
    assert_eq!(status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(*world.notes.0.lock().unwrap(), [""; 0]);
}

#[tokio::test]
async fn an_action_goes_on_when_its_client_goes_away() {
    let world = World::new().await;
    let url = format!("{}/api/v1/sinks/acme/a/resnapshot", world.server.address);
    let ask = async |patience: u64| {
        let request = world.client.post(&url).bearer_auth(OPS);
        let request = request.header("idempotency-key", "one");
        let request = request.timeout(Duration::from_millis(patience));
        request.json(&json!({"views": ["slow"]})).send().await
    };
    assert!(ask(100).await.is_err());
    // While it is carried out, this says so.
    assert_eq!(ask(10_000).await.unwrap().status(), StatusCode::CONFLICT);
    let mut status = StatusCode::CONFLICT;
    while status == StatusCode::CONFLICT {
        tokio::time::sleep(Duration::from_millis(20)).await;
        status = ask(10_000).await.unwrap().status();
    }
    assert_eq!(status, StatusCode::OK);
    assert_eq!(world.notes.0.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn clients_that_only_take_places_keep_nobody_out() {
    let world = World::new().await;
    let address = world.server.address.strip_prefix("http://").unwrap();
    let mut idle = Vec::new();
    for _ in 0..super::listen::CONNECTIONS + 10 {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    assert_eq!(world.get("/livez", "").await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_stream_ends_with_the_token_that_began_it() {
    let world = World::new().await;
    let url = format!("{}/api/v1/events", world.server.address);
    let request = world.client.get(url).bearer_auth(ACME);
    let mut stream = request.send().await.unwrap();
    assert!(stream.chunk().await.unwrap().is_some());
    world.access.set(Vec::new());
    let rest = async { while stream.chunk().await.unwrap().is_some() {} };
    tokio::time::timeout(Duration::from_secs(20), rest)
        .await
        .unwrap();
}

/// A body that never comes, and one that comes slowly, do not keep others from being served.
#[tokio::test]
#[ignore = "long-running"]
async fn a_slow_client_does_not_disturb_others() {
    let world = World::new().await;
    let address = world.server.address.strip_prefix("http://").unwrap();
    let mut slow = Vec::new();
    for _ in 0..50 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head = "POST /api/v1/sinks/acme/a/pause HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n{";
        stream.write_all(head.as_bytes()).await.unwrap();
        slow.push(stream);
    }
    assert_eq!(world.get("/livez", "").await.0, StatusCode::OK);
    let mut answer = [0; 12];
    slow[0].read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 408");
}

#[tokio::test]
async fn a_socket_is_only_for_its_user_and_needs_no_token() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("s.sock");
    let fleet = Fleet::default();
    let notes = Arc::<Notes>::default();
    let admin = Admin::new(
        fleet,
        Access::default(),
        RecentLog::default(),
        Vec::new(),
        notes,
    );
    let server = serve_socket(admin.clone(), &path).await.unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let client = client().unix_socket(path.clone()).build().unwrap();
    let answer = client
        .get("http://any.name/api/v1/sinks")
        .send()
        .await
        .unwrap();
    assert_eq!(answer.text().await.unwrap(), "[]");
    assert!(
        serve_socket(admin.clone(), &path).await.is_err(),
        "it is in use"
    );
    drop(server);
    assert!(!path.exists());
    serve_socket(admin, &path).await.unwrap();
}
