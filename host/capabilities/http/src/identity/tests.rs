//! Identities against mock endpoints on loopback.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse as _;
use http::{HeaderMap, StatusCode, Uri};
use mz_sink_config::Config;
use mz_sink_sandbox::budget::Budget;
use reqsign_core::time::Timestamp;
use serde_json::json;
use url::Url;

use super::provider::{Provider, session_name};
use crate::{EgressProxy, HttpClient, HttpError, Request};

const PROOF: &str = "proof-of-identity";

/// Issues `issued-token-N` in each protocol, and refuses requests without that protocol's proof.
fn issue(uri: &Uri, headers: &HeaderMap, body: &str, number: usize) -> (StatusCode, String) {
    let form: HashMap<_, _> = url::form_urlencoded::parse(body.as_bytes()).collect();
    let has = |name: &str, value: &str| form.get(name).is_some_and(|found| found == value);
    let header = |name: &str, value: &str| headers.get(name).is_some_and(|found| found == value);
    let token = format!("issued-token-{number}");
    let bearer = |seconds: u64| json!({ "access_token": token, "expires_in": seconds }).to_string();
    let container = |expiry: Timestamp| {
        let expiry = expiry.format_rfc3339_zulu();
        json!({ "AccessKeyId": "ASIA1", "SecretAccessKey": "key", "Token": token, "Expiration": expiry })
            .to_string()
    };
    let hour = Duration::from_secs(3600);
    let response = match uri.path() {
        _ if !headers.contains_key("user-agent") => return (StatusCode::FORBIDDEN, String::new()),
        "/proxy" => return (StatusCode::PROXY_AUTHENTICATION_REQUIRED, token),
        "/container" if header("authorization", PROOF) => container(Timestamp::now() + hour),
        "/computeMetadata/v1/instance/service-accounts/default/token"
            if header("metadata-flavor", "Google") =>
        {
            bearer(3600)
        }
        "/exchange" if has("subject_token", PROOF) && has("audience", "pool") => bearer(3600),
        "/expired" => container(Timestamp::now() - hour),
        "/overflow" => bearer(u64::MAX),
        "/large" => " ".repeat(100_000),
        "/garbage" => token.clone(),
        _ => return (StatusCode::FORBIDDEN, format!("{headers:?} {body}")),
    };
    (StatusCode::OK, response)
}

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

/// A credential endpoint, and a target that echoes the headers of all requests so far.
struct Mocks {
    folder: tempfile::TempDir,
    endpoint: String,
    target: String,
    fetches: Arc<Mutex<usize>>,
    /// What the target has received.
    seen: Arc<Mutex<String>>,
}

impl Mocks {
    /// The target refuses the first token at `/revoked` and `/stale`.
    async fn start() -> Self {
        let fetches = Arc::new(Mutex::new(0));
        let seen = Arc::new(Mutex::new(String::new()));
        let count = fetches.clone();
        let log = seen.clone();
        let endpoint = move |uri: Uri, headers: HeaderMap, body: String| async move {
            let mut count = count.lock().unwrap();
            *count += 1;
            if uri.path() == "/redirect" {
                return (StatusCode::FOUND, [("location", "/container")]).into_response();
            }
            issue(&uri, &headers, &body, *count).into_response()
        };
        let target = move |uri: Uri, headers: HeaderMap| async move {
            let headers = format!("{headers:?}");
            let mut log = log.lock().unwrap();
            *log += &headers;
            if uri.path() == "/revoked" && headers.contains("issued-token-1") {
                return (StatusCode::UNAUTHORIZED, String::new());
            }
            if uri.path() == "/stale" && headers.contains("issued-token-1") {
                return (
                    StatusCode::BAD_REQUEST,
                    r#"{"__type":"ExpiredTokenException"}"#.into(),
                );
            }
            (StatusCode::OK, log.clone())
        };
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("token"), format!("{PROOF}\n")).unwrap();
        Self {
            folder,
            endpoint: serve(Router::new().fallback(endpoint)).await,
            target: serve(Router::new().fallback(target)).await,
            fetches,
            seen,
        }
    }

    fn config(&self, rule: &str) -> Config {
        let target = &self.target;
        let rule = rule.replace("URL", &self.endpoint);
        let text = format!(
            "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 'a.b.c'\n\
             grants.http = ['{target}']\nsigning.r = {{ hosts = ['{target}'], {rule} }}"
        );
        Config::parse(&text, &self.folder.path().join("f"), |_| None).unwrap()
    }

    fn client(&self, rule: &str) -> HttpClient {
        crate::config::client(&self.config(rule)).unwrap()
    }

    fn fetches(&self) -> usize {
        *self.fetches.lock().unwrap()
    }
}

async fn get(client: &HttpClient, url: &str) -> Result<String, HttpError> {
    let request = Request {
        method: "GET".into(),
        url: url.into(),
        headers: vec![("authorization".into(), "{{sign:r}}".into())],
        body: Vec::new(),
        timeout_ms: None,
    };
    let budget = Budget::new(1 << 20, Arc::default());
    let response = client.start(request, &budget)?.wait().await?;
    assert_eq!(response.status, 200);
    Ok(String::from_utf8_lossy(&response.body).into())
}

const METADATA: &str = "type = 'google', identity = { type = 'workload-identity', url = 'URL' }";

fn container(path: &str) -> String {
    format!(
        "type = 'aws-v4', region = 'r', service = 's', \
         identity = {{ type = 'container', url = 'URL{path}', token_file = 'token' }}"
    )
}

fn federation(path: &str) -> String {
    format!(
        "type = 'google', identity = {{ type = 'workload-identity-federation', \
         url = 'URL{path}', token_file = 'token', audience = 'pool' }}"
    )
}

#[tokio::test]
async fn a_token_is_cached_replaced_when_revoked_and_never_shown_to_the_sink() {
    for rule in [
        METADATA.into(),
        container("/container"),
        federation("/exchange"),
    ] {
        let mocks = Mocks::start().await;
        let client = mocks.client(&rule);
        let denied = get(&client, &mocks.endpoint).await;
        assert!(matches!(denied, Err(HttpError::Denied(_))));
        assert_eq!(mocks.fetches(), 0);
        for (path, fetches) in [("/", 1), ("/", 1), ("/revoked", 2), ("/", 2)] {
            let echo = get(&client, &format!("{}{path}", mocks.target))
                .await
                .unwrap();
            assert!(
                echo.contains("{{sign:r}}") && !echo.contains("issued-"),
                "{echo}"
            );
            assert_eq!(mocks.fetches(), fetches);
        }
        let seen = mocks.seen.lock().unwrap();
        assert!(seen.contains("issued-token-1") && seen.contains("issued-token-2"));
    }
}

#[tokio::test]
async fn a_token_that_aws_calls_expired_with_status_400_is_replaced() {
    let mocks = Mocks::start().await;
    let client = mocks.client(&container("/container"));
    get(&client, &format!("{}/stale", mocks.target))
        .await
        .unwrap();
    assert_eq!(mocks.fetches(), 2);
}

#[tokio::test]
async fn a_sink_cannot_be_granted_the_endpoint_of_its_identity() {
    let mocks = Mocks::start().await;
    let config = mocks.config(&METADATA.replace("URL", &mocks.target));
    let error = crate::config::client(&config).err().unwrap().to_string();
    assert!(error.contains("remove that grant"), "{error}");
}

#[tokio::test]
async fn a_failure_is_retryable_has_advice_and_quotes_no_token() {
    for (rule, says) in [
        (container("/proxy"), "[grants.proxy]"),
        (container("/other"), "403 Forbidden; check identity.url"),
        (
            federation("/other"),
            "403 Forbidden; check identity.audience",
        ),
        (container("/redirect"), "302 Found"),
        (container("/expired"), "check the system clock"),
        (container("/large"), "exceeds 65536 bytes"),
        (container("/garbage"), "without usable credentials"),
        (federation("/overflow"), "invalid expires_in"),
        (
            container("/container").replace("'token'", "'none'"),
            "identity.token_file: cannot read",
        ),
    ] {
        let mocks = Mocks::start().await;
        let result = get(&mocks.client(&rule), &mocks.target).await;
        let Err(HttpError::NotSent(error)) = result else {
            panic!("{rule}: {result:?}");
        };
        assert!(error.to_string().contains(says), "{error}");
        assert!(
            !error.to_string().contains(PROOF) && !error.to_string().contains("issued-"),
            "{error}"
        );
        assert!(mocks.fetches() <= 1 && mocks.seen.lock().unwrap().is_empty());
        let findings = super::check(&mocks.config(&rule)).await;
        assert_eq!(findings[0].level, super::Level::Error);
    }
}

#[tokio::test]
async fn an_emulated_run_contacts_no_credential_endpoint() {
    let mocks = Mocks::start().await;
    let mut config = mocks.config(METADATA);
    let target = &mocks.target;
    config.test.stand_ins.insert(target.clone(), target.clone());
    get(&crate::config::client(&config).unwrap(), target)
        .await
        .unwrap();
    assert_eq!(mocks.fetches(), 0);
}

#[test]
fn only_public_endpoints_are_reached_through_the_proxy() {
    let proxy = EgressProxy::new("http://127.0.0.1:1", None, &[]).unwrap();
    for (rule, uses_proxy) in [
        (METADATA.into(), false),
        (container("/"), false),
        (federation("/"), true),
    ] {
        let text = format!(
            "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 'a.b.c'\n\
             grants.http = ['https://h']\nsigning.r = {{ hosts = ['https://h'], {rule} }}"
        );
        let text = text.replace("URL", "http://127.0.0.1:2");
        let config = Config::parse(&text, "f".as_ref(), |_| None).unwrap();
        let provider = Provider::new(
            &config.signing.identities["r"].cloud,
            "s",
            None,
            Some(&proxy),
        );
        assert_eq!(provider.unwrap().proxy.is_some(), uses_proxy);
    }
}

#[test]
fn a_key_file_cannot_choose_a_pinned_endpoint_or_another_protocol() {
    let pinned = Url::parse("http://127.0.0.1:1/token").unwrap();
    for (key, says) in [
        (
            json!({ "type": "service_account", "token_uri": "http://127.0.0.1:2/token" }),
            "has a token_uri other than",
        ),
        (
            json!({ "type": "external_account", "token_uri": pinned.as_str() }),
            "type service_account",
        ),
    ] {
        let error = super::key::parse(&key.to_string(), Some(&pinned)).unwrap_err();
        assert!(error.to_string().contains(says), "{error}");
    }
}

#[test]
fn a_session_name_fits_sts_and_keeps_the_tenant() {
    assert_eq!(session_name("acme.orders"), "acme.orders");
    assert_eq!(session_name("s"), "s_");
    let long = session_name(&format!("{0}.{0}", "a".repeat(60)));
    assert_eq!(long, format!("{}.aaa", "a".repeat(60)));
}
