//! Sinks that use a cloud identity, against mock credential endpoints on loopback.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::collections::HashMap;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use e2e::{API_KEY, Host, PATIENCE, Search, World, edited, guest, without_secret};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};

const COLUMNS: [(&str, &str); 2] = [("k", "int NOT NULL"), ("v", "text")];

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

fn form(body: &str) -> HashMap<String, String> {
    let url = reqwest::Url::parse(&format!("form:?{body}")).unwrap();
    url.query_pairs().into_owned().collect()
}

#[derive(Default)]
struct Aws {
    /// The web identity token that STS accepts.
    accepted: &'static str,
    /// The expiry of each session token.
    sessions: HashMap<String, SystemTime>,
    last_used: String,
}

impl Aws {
    fn assume_role(&mut self, body: &str) -> (StatusCode, String) {
        let form = form(body);
        let request = ["Action", "RoleArn", "RoleSessionName", "WebIdentityToken"];
        if request.map(|name| &*form[name])
            != [
                "AssumeRoleWithWebIdentity",
                "arn:role",
                "e2e",
                self.accepted,
            ]
        {
            let error = "<ErrorResponse><Error><Code>InvalidIdentityToken</Code>\
                         <Message>invalid</Message></Error></ErrorResponse>";
            return (StatusCode::BAD_REQUEST, error.into());
        }
        let token = format!("session-of-{}-{}", self.accepted, self.sessions.len());
        let expiry = SystemTime::now() + Duration::from_secs(5);
        self.sessions.insert(token.clone(), expiry);
        let response = format!(
            "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
             <AccessKeyId>ASIA1</AccessKeyId><SecretAccessKey>key</SecretAccessKey>\
             <SessionToken>{token}</SessionToken><Expiration>{}</Expiration></Credentials>\
             </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>",
            humantime::format_rfc3339(expiry)
        );
        (StatusCode::OK, response)
    }

    /// Checks the session and the scope. botocore checks signatures in the sandbox's tests.
    fn admits(&mut self, headers: &HeaderMap) -> bool {
        let header = |name| {
            headers
                .get(name)
                .map_or("", |value| value.to_str().unwrap())
        };
        self.last_used = header("x-amz-security-token").into();
        let expiry = self.sessions.get(&self.last_used);
        expiry.is_some_and(|expiry| SystemTime::now() < *expiry)
            && header("authorization").starts_with("AWS4-HMAC-SHA256 Credential=ASIA1/")
            && header("authorization").contains("/eu-west-1/es/aws4_request")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_opensearch_sink_signs_with_a_web_identity_across_a_refresh() {
    let search = Search::emulated().await.unwrap();
    let world = &search.world;
    let aws = Arc::new(Mutex::new(Aws::default()));
    let state = aws.clone();
    let sts = move |body: String| async move { state.lock().unwrap().assume_role(&body) };
    let sts = serve(Router::new().fallback(sts)).await;
    let state = aws.clone();
    let backend = search.server.url();
    let client = reqwest::Client::new();
    let gateway = move |method: Method, uri: Uri, mut headers: HeaderMap, body: String| async move {
        if !state.lock().unwrap().admits(&headers) {
            return (StatusCode::FORBIDDEN, HeaderMap::new(), String::new());
        }
        headers.remove("authorization");
        let request = client.request(method, format!("{backend}{uri}"));
        let request = request.headers(headers).bearer_auth(API_KEY).body(body);
        let response = request.send().await.unwrap();
        (
            response.status(),
            response.headers().clone(),
            response.text().await.unwrap(),
        )
    };
    let url = serve(Router::new().fallback(gateway)).await;

    let table = world.table(&COLUMNS).await.unwrap();
    let sink = format!(
        "url = '{url}'\nindex = 'e2e'\nheaders.authorization = '{{{{sign:aws}}}}'\n\
         [signing.aws]\ntype = 'aws-v4'\nregion = 'eu-west-1'\nservice = 'es'\nhosts = ['{url}']\n\
         identity = {{ type = 'web-identity', role_arn = 'arn:role', token_file = 'token', url = '{sts}' }}"
    );
    let config = world.config_for(search.component(), &table, &url, &sink);
    let config = without_secret(&config.unwrap());
    std::fs::write(world.file("token"), "first-jwt").unwrap();

    let file = world.config_file(&config).unwrap();
    let words = [
        "check".as_ref(),
        search.component().as_os_str(),
        "--config".as_ref(),
        file.as_ref(),
        "--no-target".as_ref(),
    ];
    let check = Host::start_with(&words, file.parent().unwrap()).unwrap();
    let check = check.end(PATIENCE).await.unwrap();
    assert_eq!(check.code, Some(1), "{}", check.output);
    assert!(
        check.output.contains("(InvalidIdentityToken)"),
        "{}",
        check.output
    );

    aws.lock().unwrap().accepted = "first-jwt";
    let mut host = search.host_with(&config).unwrap();
    for (key, token) in ["first-jwt", "second-jwt"].into_iter().enumerate() {
        std::fs::write(world.file("token"), token).unwrap();
        aws.lock().unwrap().accepted = token;
        host.until("the use of the token", async |_| {
            aws.lock().unwrap().last_used.contains(token)
        })
        .await;
        let insert = format!("INSERT INTO {} VALUES ({key}, 'v')", table.name);
        world.sql(&[&insert]).await.unwrap();
        search.caught_up(&table, &mut host).await.unwrap();
    }
    let output = host.kill_9().unwrap().output + &check.output;
    assert!(!output.contains("-jwt"), "{output}");
}

/// A new RSA key in PEM, and its public key. ring cannot generate one.
fn rsa_key() -> (String, Vec<u8>) {
    let output = Command::new("openssl")
        .args(["genpkey", "-algorithm", "RSA"])
        .output();
    let pem = String::from_utf8(output.unwrap().stdout).unwrap();
    let der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).unwrap();
    let pair = RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).unwrap();
    (pem, pair.public().as_ref().to_vec())
}

/// Issues `access-token-N` for an assertion that is signed with key N.
fn google_token(keys: &[Vec<u8>], host: &str, body: &str) -> (StatusCode, String) {
    let form = form(body);
    let decode = |part| URL_SAFE_NO_PAD.decode(part).unwrap();
    let (message, signature) = form["assertion"].rsplit_once('.').unwrap();
    let claims: Value =
        serde_json::from_slice(&decode(message.split_once('.').unwrap().1)).unwrap();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let is_valid = form["grant_type"] == "urn:ietf:params:oauth:grant-type:jwt-bearer"
        && claims["aud"] == format!("http://{host}/token")
        && claims["iss"] == "sink@example.com"
        && claims["scope"] == "https://www.googleapis.com/auth/cloud-platform"
        && claims["exp"].as_u64() > Some(now);
    let signer = keys.iter().position(|key| {
        let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key);
        key.verify(message.as_bytes(), &decode(signature)).is_ok()
    });
    let signer = if is_valid { signer } else { None };
    let Some(number) = signer else {
        return (
            StatusCode::BAD_REQUEST,
            json!({ "error": "invalid_grant" }).to_string(),
        );
    };
    let token = json!({ "access_token": format!("access-token-{number}"), "expires_in": 3599 });
    (StatusCode::OK, token.to_string())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs openssl"]
async fn the_webhook_sink_uses_a_service_account_across_a_key_rotation() {
    let world = World::start().await.unwrap();
    let (private, public): (Vec<_>, Vec<_>) = [rsa_key(), rsa_key()].into_iter().unzip();
    let oauth = move |headers: HeaderMap, body: String| async move {
        google_token(&public, headers["host"].to_str().unwrap(), &body)
    };
    let oauth = serve(Router::new().fallback(oauth)).await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let url = receiver.url();
    let component = guest("webhook").unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let sink = format!(
        "url = '{url}/hook'\nheaders.authorization = '{{{{sign:google}}}}'\n\
         [signing.google]\ntype = 'google'\nhosts = ['{url}']\n\
         identity = {{ type = 'service-account', secret = 'key' }}"
    );
    let config = world.config_for(&component, &table, &url, &sink).unwrap();
    let sections = "[checkpoint]\nstore = 'file:checkpoint'\n[secrets.key]\nfile = 'key'\n[retry]";
    let config = edited(&without_secret(&config), "[retry]", sections);
    let config = world.config_file(&config).unwrap();

    let mut host = None;
    for (number, key) in private.iter().enumerate() {
        let key = json!({
            "type": "service_account",
            "client_email": "sink@example.com",
            "private_key": key,
            "token_uri": format!("{oauth}/token"),
        });
        std::fs::write(world.file("key"), format!("{key:#}")).unwrap();
        let expected = format!("Bearer access-token-{number}");
        let accepted = expected.clone();
        receiver
            .refuse(move |request| (request.header("authorization") != accepted).then_some(401));
        let host = host.get_or_insert_with(|| Host::start_component(&component, &config).unwrap());
        let insert = format!("INSERT INTO {} VALUES ({number}, 'v')", table.name);
        world.sql(&[&insert]).await.unwrap();
        let has_arrived = async |_: &Host| {
            receiver
                .received()
                .iter()
                .any(|request| request.header("authorization") == expected)
        };
        host.until("the event", has_arrived).await;
        assert!(!host.output().contains("access-token"), "{}", host.output());
    }
}
