//! Vendors' Python clients work unmodified in a component, over TLS, with the grants in the manual.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use e2e::{API_KEY, Host, PATIENCE, Table, World};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

const SIGNED: &str = "authorization: AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute: cargo xtask test --only slow"]
async fn slow_python_vendor_clients_deliver_rows_and_their_errors_are_classified() {
    let component = build();
    let bearer = format!("authorization: Bearer {API_KEY}");
    let typesense = format!("x-typesense-api-key: {API_KEY}");
    for (client, credentials) in [
        ("elasticsearch", &*bearer),
        ("opensearch", SIGNED),
        ("typesense", &typesense),
        ("slack", &bearer),
        ("s3", SIGNED),
        ("dynamodb", SIGNED),
    ] {
        let run = Run::new(&component, client).await;
        let server = &run.server;
        server.respond_with(Some(400));
        let ended = run.start().end(PATIENCE).await.unwrap();
        ended.assert(1, &["http-400"]);
        assert_eq!(server.requests().len(), 1, "{client} was retried");
        assert!(!ended.output.contains("canary-row"), "{}", ended.output);

        server.respond_with(Some(503));
        let mut host = run.start();
        host.until_logged("status 503").await;
        server.respond_with(None);
        host.until_logged("maybe-sent").await;
        server.respond_with(Some(200));
        let is_delivered = |row| {
            server
                .requests()
                .iter()
                .any(|request| request.contains(row))
        };
        host.until("the first row", async |_| is_delivered("canary-row"))
            .await;
        // The second batch is sent only after the first has committed.
        run.insert("2, 'second-row'").await;
        host.until("the second row", async |_| is_delivered("second-row"))
            .await;
        for request in server.requests() {
            assert!(request.contains(credentials), "{request}");
            assert!(!request.contains("aws-chunked"), "{request}");
        }
        assert!(!host.output().contains("canary-row"), "{}", host.output());
    }

    let run = Run::new(&component, "pinned").await;
    run.server.respond_with(Some(200));
    let mut host = run.start();
    host.until_logged("set `ca_file`").await;
    host.until("a request", async |_| !run.server.requests().is_empty())
        .await;
}

fn build() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let project = root.join("conformance/fixtures/guests/vendors-python");
    let folder = e2e::projects("python").unwrap().join("vendors");
    let python = folder.join("bin/python");
    let component = folder.join("vendors.wasm");
    let run = |command: &mut Command| {
        let done = command.current_dir(&project).output().unwrap();
        let stderr = String::from_utf8_lossy(&done.stderr).into_owned();
        assert!(done.status.success(), "{stderr}");
        stderr
    };
    run(Command::new("python3").args(["-m", "venv"]).arg(&folder));
    let install = "-m pip install --no-compile --no-deps --require-hashes -r requirements.lock";
    run(Command::new(&python).args(install.split(' ')));
    let mut build = Command::new(&python);
    build.args(["-m", "mz_sink.build", "--out"]).arg(&component);
    let warnings = run(build.env("PYTHONPATH", root.join("guest-sdk/python/src")));
    assert_eq!(warnings, "");
    component
}

/// A table with one row, a server, and the configuration that connects them with one client.
struct Run {
    world: World,
    table: Table,
    server: Server,
    component: PathBuf,
    config: PathBuf,
}

impl Run {
    async fn new(component: &Path, client: &str) -> Self {
        let world = World::start().await.unwrap();
        let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
        let server = Server::start(&world.file("ca.pem"));
        let url = &server.url;
        let materialize = world.url();
        let object = &table.name;
        let cache = json!(e2e::cache(component).unwrap());
        let config = format!(
            r#"sink_id = "e2e"
materialize.url = "{materialize}"
source = {{ object = "{object}", key = ["k"] }}
checkpoint.store = "file:checkpoint"
component.cache_dir = {cache}
retry = {{ attempts = 100, min_backoff = "10ms", max_backoff = "50ms" }}
sink = {{ url = "{url}", client = "{client}" }}
[[grants.http]]
url = "{url}"
ca_file = "ca.pem"
headers = ["x-elastic-client-meta", "x-amz-*", "x-amzn-*", "amz-sdk-*"]
[secrets]
api_key = {{ env = "TURBOPUFFER_API_KEY", hosts = ["{url}"] }}
aws_id.command = ["echo", "AKIDEXAMPLE"]
aws_secret.command = ["echo", "an-example-secret-key"]
[secrets.typesense]
env = "TURBOPUFFER_API_KEY"
hosts = ["{url}"]
header = "x-typesense-api-key"
template = "{{}}"
[signing.aws]
type = "aws-v4"
access_key_secret = "aws_id"
secret = "aws_secret"
region = "eu-west-1"
service = "s3"
hosts = ["{url}"]
"#
        );
        let run = Self {
            config: world.config_file(&config).unwrap(),
            component: component.to_owned(),
            world,
            table,
            server,
        };
        run.insert("1, 'canary-row'").await;
        run
    }

    async fn insert(&self, values: &str) {
        let insert = format!("INSERT INTO {} VALUES ({values})", self.table.name);
        self.world.sql(&[&insert]).await.unwrap();
    }

    fn start(&self) -> Host {
        Host::start_component(&self.component, &self.config).unwrap()
    }
}

/// An HTTPS server whose one successful response satisfies every client.
struct Server {
    url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// With `None`, the server closes the connection instead of responding.
    status: Option<u16>,
    requests: Vec<String>,
}

impl Server {
    fn start(certificate: &Path) -> Self {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(certificate, identity.cert.pem()).unwrap();
        let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(mz_sink_connect::tls::crypto_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key);
        let tls = Arc::new(tls.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let connection = ServerConnection::new(tls.clone()).unwrap();
                // A host that is killed breaks its connection.
                let _ = serve(StreamOwned::new(connection, socket), &shared);
            }
        });
        Self { url, state }
    }

    /// Also forgets the requests so far.
    fn respond_with(&self, status: Option<u16>) {
        let requests = Vec::new();
        *self.state.lock().unwrap() = State { status, requests };
    }

    fn requests(&self) -> Vec<String> {
        self.state.lock().unwrap().requests.clone()
    }
}

fn serve(stream: StreamOwned<ServerConnection, TcpStream>, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut request = String::new();
    while stream.read_line(&mut request)? > 2 {}
    let mut lines = request.lines();
    let length = lines.find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = stream.by_ref().take(length.unwrap_or(0));
    body.read_to_string(&mut request)?;
    let is_s3 = request.starts_with("PUT /items/");
    let mut state = state.lock().unwrap();
    state.requests.push(request);
    let Some(status) = state.status else {
        return Ok(());
    };
    let body = match status {
        _ if is_s3 => String::new(),
        200 => json!({
            "ok": true,
            "success": true,
            "errors": false,
            "items": [{ "index": { "status": 201 } }],
            "UnprocessedItems": {},
        })
        .to_string(),
        _ => json!({ "ok": false, "error": "canary-row", "message": "canary-row" }).to_string(),
    };
    let response = format!(
        "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-type: application/json\r\n\
         x-elastic-product: Elasticsearch\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.get_mut().write_all(response.as_bytes())?;
    stream.get_mut().flush()
}
