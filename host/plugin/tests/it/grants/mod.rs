//! What is granted, what a guest asks for, and what it gets. Each request goes through every door:
//! the three functions of the host, `wasi:http`, and `fetch` of JavaScript.

mod guest;
mod server;
mod wasi;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use mz_sink_core::batch::SinkError;
use mz_sink_http::{
    Binding, HttpClient, HttpError, HttpGrant, HttpOptions, HttpPolicy, Request, Secret,
    SigningRule, SigningScheme,
};
use mz_sink_postgres::PostgresClient;
use mz_sink_sandbox::budget::Budget;
use mz_sink_sandbox::{Engine, EngineOptions, Limits, PluginOptions, PluginSink, SinkComponent};
use serde_json::json;

use crate::support::{Rows, capabilities, default_engine, new_engine, save, view};
use server::{Names, Server};

/// A request of a guest.
pub struct Asked {
    method: String,
    url: String,
    headers: Vec<(String, String)>,
}

/// The value of the secret `key`, which only `a.test` may get.
const KEY: &str = "canary-value";

/// The method and the URL, the headers, and what comes of it: `ok`, the code of a denial, or the kind
/// of another error. Without a server, the URL is at `https://a.test` and the port of the test.
type Row = (&'static str, &'static str, &'static str);

/// Grants in TOML's words, and requests.
struct Table {
    grants: fn() -> Vec<HttpGrant>,
    rows: &'static [Row],
}

impl Table {
    fn allowed(&self) -> usize {
        self.rows.iter().filter(|row| row.2 == "ok").count()
    }
}

/// A grant of a server on this machine.
fn to(url: &str) -> HttpGrant {
    HttpGrant {
        private: vec!["127.0.0.0/8".into()],
        ..HttpGrant::to(url)
    }
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).into()).collect()
}

const TABLES: [Table; 5] = [
    Table {
        grants: || vec![to("https://a.test:PORT")],
        rows: &[
            ("GET /", "", "ok"),
            ("GET /any/path?and=query", "", "ok"),
            ("HEAD /", "", "ok"),
            ("POST /", "", "ok"),
            ("PUT /", "", "ok"),
            ("PATCH /", "", "ok"),
            ("DELETE /", "", "ok"),
            ("OPTIONS /", "", "ok"),
            ("CONNECT /", "", "invalid"),
            ("GET HTTPS://A.TEST:PORT/", "", "ok"),
            ("GET http://a.test:PORT/", "", "place"),
            ("GET https://a.test/", "", "place"),
            ("GET https://b.test:PORT/", "", "place"),
            ("GET https://x.a.test:PORT/", "", "place"),
            ("GET https://a.test.:PORT/", "", "place"),
            ("GET https://127.0.0.1:PORT/", "", "place"),
            ("GET https://localhost:PORT/", "", "place"),
            ("GET https://user@a.test:PORT/", "", "invalid"),
            ("GET https://a.test:PORT#@b.test/", "", "invalid"),
            ("GET https://2130706433:PORT/", "", "invalid"),
            ("GET file:///etc/passwd", "", "invalid"),
        ],
    },
    Table {
        grants: || {
            let read = HttpGrant {
                methods: Some(texts(&["GET"])),
                ..to("https://a.test:PORT/v1/")
            };
            vec![read, to("https://a.test:PORT/v2")]
        },
        rows: &[
            ("GET /v1/x", "", "ok"),
            ("GET /v1", "", "ok"),
            ("POST /v1/x", "", "method"),
            ("POST /v2/x", "", "ok"),
            ("GET /v2/a%2Fb//c", "", "ok"),
            ("GET /", "", "place"),
            ("GET /v3/x", "", "place"),
            ("GET /v22", "", "place"),
            ("GET /V2/x", "", "place"),
            ("GET //v2/x", "", "place"),
            ("GET /v2;/x", "", "place"),
            ("GET /v2/../v3", "", "invalid"),
            ("GET /v2/%2e%2E/v3", "", "invalid"),
            ("GET /v2/..%2fv3", "", "place"),
            ("GET /v2/..;/v3", "", "place"),
            ("GET /v2/%252e%252e/v3", "", "place"),
            ("GET /v2/x%00", "", "place"),
            ("GET /v2\\..\\v3", "", "invalid"),
        ],
    },
    Table {
        grants: || {
            vec![HttpGrant {
                headers: texts(&["x-tenant", "x-amz-*", "x-f*"]),
                ..to("https://a.test:PORT")
            }]
        },
        rows: &[
            ("GET /", "accept: text/plain", "ok"),
            ("GET /", "X-Tenant: 1", "ok"),
            ("GET /", "x-amz-target: 1", "ok"),
            ("GET /", "x-tenant-2: 1", "header"),
            ("GET /", "cookie: 1", "header"),
            ("GET /", "range: bytes=0-9", "header"),
            ("GET /", "host: b.test", "invalid"),
            ("GET /", "transfer-encoding: chunked", "invalid"),
            ("GET /", "accept-encoding: br", "invalid"),
            ("GET /", "x-forwarded-for: 127.0.0.1", "invalid"),
            ("GET /", "x_forwarded_for: 127.0.0.1", "invalid"),
            ("GET /", "x-original-url: /admin", "invalid"),
            ("GET /", "x-http-method-override: DELETE", "invalid"),
            ("GET /", "proxy-authorization: 1", "invalid"),
        ],
    },
    Table {
        grants: || {
            let mut grants = vec![HttpGrant::to("https://a.test:PORT")];
            for name in ["metadata", "inside", "mapped", "mixed", "other", "unknown"] {
                grants.push(to(&format!("https://{name}.test:PORT")));
            }
            grants.push(HttpGrant::to("https://127.0.0.1:PORT"));
            grants
        },
        rows: &[
            ("GET /", "", "address"),
            ("GET https://inside.test:PORT/", "", "ok"),
            ("GET https://mixed.test:PORT/", "", "ok"),
            ("GET https://metadata.test:PORT/", "", "address"),
            ("GET https://mapped.test:PORT/", "", "address"),
            ("GET https://unknown.test:PORT/", "", "not-sent"),
            // It has no certificate for this name.
            ("GET https://other.test:PORT/", "", "not-sent"),
            ("GET https://127.0.0.1:PORT/", "", "ok"),
        ],
    },
    Table {
        grants: || vec![to("https://a.test:PORT"), to("https://b.test:PORT")],
        rows: &[
            ("POST /", "authorization: Bearer {{secret:key}}", "ok"),
            ("POST /", "authorization: Basic {{secret:key}}", "secret"),
            (
                "POST /",
                "authorization: {{secret:key}}{{secret:key}}",
                "secret",
            ),
            ("POST /", "x-api-key: {{secret:key}}", "secret"),
            ("POST /", "authorization: Bearer {{secret:other}}", "secret"),
            (
                "POST https://b.test:PORT/",
                "authorization: Bearer {{secret:key}}",
                "secret",
            ),
            ("POST /?{{secret:key}}", "", "ok"),
            ("POST /", "webhook-signature: {{sign:hook}}", "invalid"),
            ("POST /", "x-signature: {{sign:hook}}", "signature"),
            ("POST /", "webhook-signature: {{sign:other}}", "signature"),
            (
                "POST https://b.test:PORT/",
                "webhook-signature: {{sign:hook}}",
                "signature",
            ),
        ],
    },
];

impl Asked {
    fn of((request, header, _): &Row, port: u16) -> Self {
        let (method, url) = request.split_once(' ').expect("a method and a URL");
        let url = match url.starts_with('/') {
            true => format!("https://a.test:PORT{url}"),
            false => url.to_owned(),
        };
        let header = header.split_once(": ");
        Self {
            method: method.into(),
            url: url.replace("PORT", &port.to_string()),
            headers: header
                .map(|(name, value)| (name.into(), value.into()))
                .into_iter()
                .collect(),
        }
    }
}

fn trusted() -> Arc<AtomicBool> {
    Arc::new(AtomicBool::new(true))
}

fn client(table: &Table, server: &Server, is_trusted: Arc<AtomicBool>) -> HttpClient {
    let port = server.port.to_string();
    let mut grants = (table.grants)();
    for grant in &mut grants {
        grant.url = grant.url.replace("PORT", &port);
    }
    let only = vec![format!("https://a.test:{port}")];
    let scheme = SigningScheme::StandardWebhooks {
        secret: "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD".into(),
    };
    let signing = SigningRule::new("hook", &only, scheme).expect("a rule");
    let secret = Secret::new("key".into(), KEY.into(), &Binding::bearer(only));
    let client = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&grants, &[]).expect("a policy"),
        secrets: vec![secret.expect("a secret")],
        signing: vec![signing],
        resolver: Arc::new(Names),
        roots: server.roots(is_trusted),
        ..HttpOptions::default()
    });
    client.expect("a client")
}

fn sink(engine: &Engine, file: &Path, http: HttpClient, config: &serde_json::Value) -> PluginSink {
    let component = SinkComponent::load(engine, file).expect("a sink");
    let options = PluginOptions {
        limits: Limits::default(),
        capabilities: capabilities(http, PostgresClient::deny_all()),
        sink_id: "test".to_owned(),
        config_json: config.to_string(),
    };
    PluginSink::new(component, options)
}

/// What a sink has said before the host adds anything.
fn told<T: std::fmt::Debug>(result: Result<T, SinkError>) -> String {
    match result {
        Err(SinkError::Permanent(failure)) => {
            let message = failure.message.to_string();
            let own = message.split_once("; ").map(|(own, _)| own.to_owned());
            own.unwrap_or(message)
        }
        other => panic!("{other:?}"),
    }
}

/// Checks that exactly the allowed requests have arrived, and the secret in its place only.
fn check_arrived(server: &Server, allowed: usize) {
    let got = server.take();
    assert_eq!(got.len(), allowed, "{got:#?}");
    for head in got {
        let head = head.replace(&format!("authorization: Bearer {KEY}\r\n"), "");
        assert!(!head.contains(KEY), "{head}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_function_of_the_host_does_what_is_granted_and_nothing_else() {
    let server = Server::start().await;
    let engine = default_engine();
    let mut rows = 0;
    for table in &TABLES {
        let asked: Vec<_> = table
            .rows
            .iter()
            .map(|row| Asked::of(row, server.port))
            .collect();
        let folder = tempfile::tempdir().expect("a folder");
        let file = save(folder.path(), &guest::sender(&asked));
        let mut sink = sink(
            &engine,
            &file,
            client(table, &server, trusted()),
            &json!({}),
        );
        sink.open(&[view()]).await.expect("open");
        let told = told(sink.write(Rows::of(&[1]), None, "next".to_owned()).await);
        let word = |expected: &str| match expected {
            "ok" => "k2".to_owned(),
            "not-sent" => "1".into(),
            "invalid" => "4".into(),
            code => format!("0{}", &code[..2]),
        };
        let words: Vec<_> = told.split_whitespace().collect();
        assert_eq!(words.len(), table.rows.len() * guest::DOORS, "{told}");
        for words in words.chunks(table.rows.len()) {
            for (row, told) in table.rows.iter().zip(words) {
                assert_eq!(*told, word(row.2), "{row:?}");
            }
        }
        check_arrived(&server, table.allowed() * guest::DOORS);
        rows += table.rows.len();
    }
    assert!(rows >= 60, "only {rows} rows");
}

#[tokio::test]
async fn a_server_is_reached_only_while_its_authority_is_trusted() {
    let server = Server::start().await;
    let is_trusted = trusted();
    let client = client(&TABLES[0], &server, is_trusted.clone());
    let budget = Budget::new(1 << 20, Arc::default());
    // The second connection is still open when the authority is no longer trusted.
    for trusted in [false, true, false] {
        is_trusted.store(trusted, Relaxed);
        let request = Request {
            method: "GET".into(),
            url: format!("https://a.test:{}", server.port),
            headers: Vec::new(),
            body: Vec::new(),
            timeout_ms: None,
        };
        let exchange = client.start(request, &budget).expect("a granted request");
        match exchange.wait().await {
            Ok(answer) => assert!(trusted && answer.status == 200),
            Err(HttpError::NotSent(text)) => {
                assert!(
                    !trusted && text.to_string().contains("certificate"),
                    "{text}"
                );
            }
            Err(other) => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn fetch_does_the_same() {
    let server = Server::start().await;
    // It takes long to compile, so the result is shared with the end-to-end tests.
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let engine = new_engine(EngineOptions {
        cache_dir: Some(kept.join("e2e-cache/mz-wasm-sink/components")),
        ..EngineOptions::default()
    });
    let engine = engine.expect("an engine").with_baseline_compiler();
    let built = kept.with_file_name("guests/trouble-javascript.wasm");
    assert!(built.exists(), "run `cargo xtask guests` first");
    for table in &TABLES {
        let requests = table.rows.iter().map(|row| {
            let Asked {
                method,
                url,
                headers,
            } = Asked::of(row, server.port);
            json!({ "method": method, "url": url, "headers": headers })
        });
        let requests: Vec<_> = requests.collect();
        let config = json!({ "in": "open", "trouble": "doors", "requests": requests });
        let mut sink = sink(&engine, &built, client(table, &server, trusted()), &config);
        let told = told(sink.open(&[view()]).await);
        let told: serde_json::Value = serde_json::from_str(&told).expect(&told);
        let mut only_fetched = 0;
        for (row, told) in table.rows.iter().zip(told.as_array().expect("a list")) {
            // As with `wasi:http`, headers that libraries set for the transport are dropped.
            if matches!(row.1, "transfer-encoding: chunked" | "accept-encoding: br") {
                assert_eq!(told[0][0], "invalid-request", "{row:?}");
                assert_eq!(told[1], json!([200]), "{row:?}");
                only_fetched += 1;
                continue;
            }
            let expected = match row.2 {
                "ok" => json!(200),
                "not-sent" => json!("not-sent"),
                "invalid" => json!("invalid-request"),
                _ => json!("http-denied"),
            };
            assert_eq!(*told, expected, "{row:?}");
        }
        // The component also has `http`.
        check_arrived(&server, table.allowed() * 2 + only_fetched);
    }
}
