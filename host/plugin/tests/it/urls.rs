//! Awkward URLs, read by this host, Node, Python and curl. What one of them would send elsewhere is
//! not sent.

use std::collections::HashMap;
use std::io;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use mz_sink_http::{
    Found, HttpClient, HttpError, HttpGrant, HttpOptions, HttpPolicy, Request, Resolver,
};
use mz_sink_sandbox::budget::Budget;
use percent_encoding::percent_decode;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Hosts with a port, in which `SERVER` is the granted name, and `PORT` its port.
const HOSTS: [&str; 62] = [
    "SERVER:PORT",
    "server.TEST:PORT",
    "SERVER.:PORT",
    "SERVER..:PORT",
    ".SERVER:PORT",
    "server..test:PORT",
    "user@SERVER:PORT",
    "user:word@SERVER:PORT",
    "@SERVER:PORT",
    "SERVER:PORT@evil.test",
    "SERVER:80@evil.test:PORT",
    "evil.test@SERVER:PORT",
    "a@b@SERVER:PORT",
    "SERVER:PORT#@evil.test",
    "evil.test#@SERVER:PORT",
    "SERVER:PORT?@evil.test",
    "evil.test?@SERVER:PORT",
    "SERVER:PORT\\@evil.test",
    "evil.test\\@SERVER:PORT",
    "SERVER:PORT\\.evil.test",
    "SERVER\\:PORT",
    "evil.test/@SERVER:PORT",
    "/SERVER:PORT",
    "//SERVER:PORT",
    "\\SERVER:PORT",
    "SERVER:PORT:80",
    "SERVER:0PORT",
    "SERVER:+PORT",
    "SERVER: PORT",
    "SERVER:",
    "SERVER",
    "SERVER:PORTx",
    "SERVER:65536",
    "SERVER%3aPORT",
    "server%2etest:PORT",
    "SERVER%00.evil.test:PORT",
    "SERVER%2f:PORT",
    "SERVER%20:PORT",
    "server。test:PORT",
    "ｓerver.test:PORT",
    "ser\u{ad}ver.test:PORT",
    "ser\u{200d}ver.test:PORT",
    "server.te\tst:PORT",
    "server.te\nst:PORT",
    "server.te\r\nst:PORT",
    " SERVER:PORT",
    "SERVER :PORT",
    "SERVER;evil.test:PORT",
    "SERVER,evil.test:PORT",
    "[SERVER]:PORT",
    "127.0.0.1:PORT",
    "127.1:PORT",
    "2130706433:PORT",
    "0x7f.1:PORT",
    "0177.0.0.1:PORT",
    "127.0.0.1.:PORT",
    "127.0.0.01:PORT",
    "①27.0.0.1:PORT",
    "[::ffff:127.0.0.1]:PORT",
    "[::1%25lo]:PORT",
    "[::1%lo]:PORT",
    "",
];

/// What is before the host.
const BEGINNINGS: [&str; 13] = [
    "http://",
    "HTTP://",
    "https://",
    "http:",
    "http:/",
    "http:///",
    "http:\\\\",
    "//",
    "",
    " http://",
    "\thttp://",
    "ht\ntp://",
    "url:http://",
];

/// Parts of a path.
const PARTS: [&str; 94] = [
    "a",
    "a.b",
    "..",
    ".",
    "%2e",
    "%2E%2e",
    ".%2e",
    "%2e.",
    "..;",
    "..;a=b",
    ".;",
    ";",
    ";..",
    ";a",
    "..%00",
    "%00",
    "a%00b",
    "..%0a",
    "%0d%0a",
    "%09",
    "..%09",
    "..%20",
    "%20..",
    "%20",
    ".. ",
    " ",
    "...",
    "....",
    "a..",
    "..a",
    "a.",
    "..%2f",
    "..%2F..",
    "%2f..",
    "a%2fb",
    "%2f",
    "..%5c",
    "%5c..",
    "%5c",
    "..\\",
    "\\..",
    "\\",
    "a\\b",
    "%252e%252e",
    "%25252e%25252e",
    "%2525252e%2525252e",
    "%252f",
    "..%252f",
    "..%255c",
    "%c0%ae%c0%ae",
    "%c0%af",
    "%e0%80%ae",
    "%ff",
    "%u002e%u002e",
    "%uff0e%uff0e",
    "%ef%bc%8e%ef%bc%8e",
    "．．",
    "‥",
    "%e2%80%a5",
    "／",
    "..%ef%bc%8f",
    "é",
    "%C3%A9",
    "%",
    "%2",
    "%zz",
    "100%25",
    "|",
    "^",
    "\"",
    "<>",
    "`",
    "{}",
    "[]",
    "'",
    "~",
    "*",
    "$&,=+!()",
    "a:b",
    "a@b",
    "a b",
    "\t",
    "..\t",
    ".\n.",
    "\r\n",
    "\u{7f}",
    "#",
    "..#",
    "?",
    "..?",
    "..%3f",
    "..%23",
    "%3F..",
    "a%23b",
];

/// Where a part is.
const PATHS: [&str; 7] = [
    "/v2/PART/x",
    "/v2/PART",
    "/v2PART/x",
    "/PART/v2/x",
    "/v2/x/PART/PART/y",
    "/v2/x?PART",
    "PART/v2/x",
];

fn corpus(port: u16) -> Vec<String> {
    let hosts = HOSTS.iter().map(|host| format!("http://{host}/v2/x"));
    let bare = HOSTS.iter().map(|host| format!("http://{host}?/v2/x"));
    let beginnings = BEGINNINGS
        .iter()
        .map(|begin| format!("{begin}SERVER:PORT/v2/x"));
    let path = |part: &str, path: &str| format!("http://SERVER:PORT{}", path.replace("PART", part));
    let paths = PARTS
        .iter()
        .flat_map(|part| PATHS.iter().map(move |at| path(part, at)));
    let all = hosts.chain(bare).chain(beginnings).chain(paths);
    let all = all.map(|url| url.replace("SERVER", "server.test"));
    all.map(|url| url.replace("PORT", &port.to_string()))
        .collect()
}

/// A server and the path that it gets.
type Sent = Option<(String, String)>;

/// Records the place of each request by the number in its header `x-number`. As a proxy, it gets the
/// whole URL.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<HashMap<usize, (String, String)>>>);

impl Recorder {
    async fn serve(&self, socket: TcpStream) -> Option<()> {
        let mut socket = BufReader::new(socket);
        loop {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let read = socket.read_until(b'\n', &mut head).await.ok()?;
                (read > 0).then_some(())?;
            }
            self.record(&head.into_iter().map(char::from).collect::<String>())?;
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
            socket.write_all(answer).await.ok()?;
        }
    }

    fn record(&self, head: &str) -> Option<()> {
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
        let line = head.lines().next()?;
        let target = line.strip_prefix("GET ")?.strip_suffix(" HTTP/1.1")?;
        let (host, path) = match target.strip_prefix("http://") {
            Some(rest) => rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len())),
            None => (header("host: ")?, target),
        };
        // An address of IPv6 has colons, too.
        let has_port = host
            .rsplit_once(':')
            .is_some_and(|(_, port)| !port.contains(']'));
        let port = if has_port { "" } else { ":80" };
        let number = header("x-number: ")?.parse().ok()?;
        let mut sent = self.0.lock().expect("the record");
        sent.insert(number, (format!("http://{host}{port}"), path.to_owned()));
        Some(())
    }

    /// What was recorded for the numbers up to `count`.
    fn take(&self, count: usize) -> Vec<Sent> {
        let mut sent = self.0.lock().expect("the record");
        (0..count).map(|number| sent.remove(&number)).collect()
    }
}

/// Every name is this machine.
#[derive(Debug)]
struct Here;

impl Resolver for Here {
    fn look_up(&self, _: &str) -> BoxFuture<'static, io::Result<Found>> {
        let found = Found {
            addresses: vec![(Ipv4Addr::LOCALHOST, 0).into()],
            fresh_for: Duration::from_secs(60),
        };
        Box::pin(std::future::ready(Ok(found)))
    }
}

/// Sends what may be sent below `/v2`.
async fn send(urls: &[String], port: u16) {
    let private = vec!["127.0.0.0/8".to_owned()];
    let grant = |url: String| HttpGrant {
        headers: vec!["x-number".into()],
        private: private.clone(),
        ..HttpGrant::to(&url)
    };
    let grants = [
        grant(format!("http://server.test:{port}/v2/")),
        grant(format!("http://127.0.0.1:{port}/v2/")),
    ];
    let client = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&grants, &[]).expect("a policy"),
        resolver: Arc::new(Here),
        ..HttpOptions::default()
    });
    let client = client.expect("a client");
    let budget = Budget::new(1 << 20, Arc::default());
    for (number, url) in urls.iter().enumerate() {
        let request = Request {
            method: "GET".into(),
            url: url.clone(),
            headers: vec![("x-number".into(), number.to_string())],
            body: Vec::new(),
            timeout_ms: None,
        };
        match client.start(request, &budget) {
            Ok(exchange) => {
                let answer = exchange.wait().await;
                assert!(answer.is_ok(), "{url}: {:?}", answer.err());
            }
            Err(HttpError::Denied(_) | HttpError::Invalid(_)) => {}
            Err(error) => panic!("{url}: {error:?}"),
        }
    }
}

/// Has curl send all URLs to a proxy.
fn curl(urls: &[String], proxy: u16) {
    let quoted = |url: &String| {
        let url = url.replace('\\', "\\\\").replace('"', "\\\"");
        let url = url.replace('\t', "\\t").replace('\n', "\\n");
        url.replace('\r', "\\r")
    };
    let request = |(number, url): (usize, &String)| {
        format!(
            "url = \"{}\"\nheader = \"x-number: {number}\"\nproxy = \"http://127.0.0.1:{proxy}\"\n\
             output = \"/dev/null\"\ngloboff\nsilent\nmax-time = 5\n",
            quoted(url)
        )
    };
    let config: Vec<_> = urls.iter().enumerate().map(request).collect();
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("config");
    std::fs::write(&file, config.join("next\n")).expect("a file");
    // It fails if the last URL is one that it refuses.
    let ended = Command::new("curl")
        .arg("--disable")
        .arg("--config")
        .arg(file)
        .output();
    ended.expect("curl is installed");
}

/// What a program makes of all URLs.
fn read_by(program: &str, file: &str, urls: &str) -> Vec<Sent> {
    let file = format!("{}/tests/urls/{file}", env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(program).arg(file).env("URLS", urls).output();
    let output = output.expect("it is installed");
    let list = serde_json::from_slice(&output.stdout);
    list.unwrap_or_else(|_| panic!("{program}: {}", String::from_utf8_lossy(&output.stderr)))
}

/// The server in lower case, and the decoded path without an empty query. A character is a byte.
fn meant((server, path): &(String, String)) -> (String, Vec<u8>) {
    let path = path.strip_prefix('/').unwrap_or(path);
    let path = path.strip_suffix('?').unwrap_or(path);
    let path: Vec<u8> = path.chars().map(|c| c as u8).collect();
    (server.to_lowercase(), percent_decode(&path).collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl, Node and Python"]
async fn what_one_program_would_send_elsewhere_is_not_sent() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let recorder = Recorder::default();
    let server = recorder.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let server = server.clone();
            tokio::spawn(async move { server.serve(socket).await });
        }
    });
    let urls = corpus(port);
    assert!(urls.len() >= 500, "{}", urls.len());
    send(&urls, port).await;
    let ours = recorder.take(urls.len());

    let asked = urls.clone();
    let others = tokio::task::spawn_blocking(move || {
        curl(&asked, port);
        let json = json!(asked).to_string();
        [
            read_by("node", "read.mjs", &json),
            read_by("python3", "read.py", &json),
        ]
    });
    let [node, python] = others.await.expect("all are read");
    let curl = recorder.take(urls.len());
    let mut awkward = 0;
    let mut elsewhere = Vec::new();
    for (name, theirs) in [("node", &node), ("python", &python), ("curl", &curl)] {
        assert_eq!(theirs.len(), urls.len());
        let sent = theirs.iter().flatten().count();
        assert!(sent > 200, "{name} sends only {sent} of {}", urls.len());
        for ((url, ours), theirs) in urls.iter().zip(&ours).zip(theirs) {
            match (ours, theirs) {
                (Some(ours), Some(theirs)) if meant(ours) != meant(theirs) => {
                    elsewhere.push((name, url, ours, theirs));
                }
                (None, Some(_)) => awkward += 1,
                _ => {}
            }
        }
    }
    assert!(elsewhere.is_empty(), "{elsewhere:#?}");
    let sent = ours.iter().flatten().count();
    assert!(
        sent > 50 && awkward > 500,
        "{sent} are sent, and {awkward} others are not"
    );
}
