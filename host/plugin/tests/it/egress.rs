//! CA files, client certificates and the egress proxy.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use mz_sink_http::{
    EgressProxy, Found, Handshake, HttpClient, HttpError, HttpGrant, HttpOptions, HttpPolicy,
    Request, Resolver, TlsFiles, TlsSettings,
};
use mz_sink_sandbox::budget::Budget;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

/// Resolves everything to this machine, except `remote.test`, which only the proxy knows.
#[derive(Debug)]
struct Names;

impl Resolver for Names {
    fn look_up(&self, name: &str) -> BoxFuture<'static, io::Result<Found>> {
        let found = Found {
            addresses: vec![([127, 0, 0, 1], 0).into()],
            fresh_for: Duration::ZERO,
        };
        let found = (name != "remote.test").then_some(found);
        Box::pin(async { found.ok_or_else(|| io::Error::other("no such name")) })
    }
}

async fn head(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(socket.read_u8().await?.into());
    }
    Ok(head)
}

/// Starts a server that requires a client certificate. Returns its port and the files to reach it.
async fn server(folder: &tempfile::TempDir) -> (u16, TlsFiles) {
    let names = ["a.test", "b.test", "remote.test"].map(String::from);
    let own = rcgen::generate_simple_self_signed(names).unwrap();
    let client = rcgen::generate_simple_self_signed(["client".to_owned()]).unwrap();
    let write = |name: &str, pem: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, pem).unwrap();
        Some(path)
    };
    let files = TlsFiles {
        ca_file: write("ca", own.cert.pem()),
        client_cert_file: write("cert", client.cert.pem()),
        client_key_file: write("key", client.signing_key.serialize_pem()),
    };
    let provider = Arc::new(mz_sink_connect::tls::crypto_provider());
    let mut clients = RootCertStore::empty();
    clients.add(client.cert.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone());
    let key = own.signing_key.serialize_der().try_into().unwrap();
    let tls = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![own.cert.der().clone()], key);
    let tls = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let handshake = tls.accept(socket);
            tokio::spawn(async move {
                let mut socket = handshake.await?;
                head(&mut socket).await?;
                socket.write_all(OK).await?;
                socket.shutdown().await
            });
        }
    });
    (port, files)
}

/// Starts a proxy whose tunnels all lead to `port`. Returns its URL and the requests that it gets.
async fn proxy(port: u16) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let seen = Arc::<Mutex<Vec<String>>>::default();
    let heads = seen.clone();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let Ok(head) = head(&mut client).await else {
                continue;
            };
            heads.lock().unwrap().push(head.clone());
            client.write_all(OK).await.unwrap();
            if head.starts_with("CONNECT") {
                let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                tokio::spawn(async move {
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        }
    });
    (url, seen)
}

fn private(url: &str) -> HttpGrant {
    HttpGrant {
        private: vec!["127.0.0.1".into()],
        ..HttpGrant::to(url)
    }
}

fn client(grants: &[HttpGrant], tls: TlsSettings, proxy: Option<EgressProxy>) -> HttpClient {
    let policy = HttpPolicy::parse(grants, &[]).unwrap();
    let options = HttpOptions {
        policy,
        resolver: Arc::new(Names),
        ..HttpOptions::default()
    };
    let mut egress = mz_sink_http::Egress::default();
    egress.tls = tls;
    egress.proxy = proxy;
    HttpClient::with_egress(options, &egress).unwrap()
}

async fn get(client: &HttpClient, url: &str) -> Result<u16, HttpError> {
    let request = Request {
        method: "GET".into(),
        url: url.into(),
        headers: Vec::new(),
        body: Vec::new(),
        timeout_ms: None,
    };
    let budget = Budget::new(1 << 20, Arc::default());
    Ok(client.start(request, &budget)?.wait().await?.status)
}

async fn handshake(client: &HttpClient, url: &str) -> Result<Handshake, String> {
    client
        .handshake(&url.parse().unwrap())
        .await
        .map_err(|error| error.to_string())
}

#[tokio::test]
async fn certificate_files_apply_only_to_the_server_of_their_grant() {
    let folder = tempfile::tempdir().unwrap();
    let (port, files) = server(&folder).await;
    let urls = ["a", "b", "uncertified"].map(|name| format!("https://{name}.test:{port}"));
    let no_identity = TlsFiles {
        ca_file: files.ca_file.clone(),
        ..TlsFiles::default()
    };
    let no_ca = TlsFiles {
        ca_file: None,
        ..files.clone()
    };
    for partial in [no_identity, no_ca] {
        let mut tls = TlsSettings::default();
        for (url, files) in urls.iter().zip([&files, &partial, &files]) {
            tls.add("grant", url, files.clone()).unwrap();
        }
        assert!(tls.add("grant", &urls[0], partial).is_err());
        assert!(tls.add("grant", "http://a.test", files.clone()).is_err());
        let client = client(&urls.each_ref().map(|url| private(url)), tls, None);
        assert_eq!(get(&client, &urls[0]).await, Ok(200));
        assert!(get(&client, &urls[1]).await.is_err());
        assert!(get(&client, &urls[2]).await.is_err());
        assert_eq!(handshake(&client, &urls[0]).await, Ok(Handshake::Tls));
        for (url, advice) in urls[1..].iter().zip(["_file in its entry", "host name"]) {
            let error = handshake(&client, url).await.unwrap_err();
            assert!(
                error.contains(advice) && error.contains(&url[8..]),
                "{error}"
            );
        }
    }
}

#[tokio::test]
async fn only_granted_requests_reach_the_proxy() {
    let folder = tempfile::tempdir().unwrap();
    let (port, files) = server(&folder).await;
    let (url, seen) = proxy(port).await;
    let proxy = EgressProxy::new(&url, Some(("u", "p@%41")), &["b.test".into()]).unwrap();
    let [remote, internal, bypassed, ungranted] =
        ["remote", "a", "b", "c"].map(|name| format!("https://{name}.test:{port}"));
    let plain = format!("http://remote.test:{port}/path");
    let mut tls = TlsSettings::default();
    for url in [&remote, &bypassed] {
        tls.add("grant", url, files.clone()).unwrap();
    }
    let grants = [
        HttpGrant::to(&remote),
        HttpGrant::to(&plain),
        HttpGrant::to(&internal),
        private(&bypassed),
    ];
    let client = client(&grants, tls, Some(proxy));
    for url in [&remote, &plain, &bypassed] {
        assert_eq!(get(&client, url).await, Ok(200), "{url}");
    }
    for url in [internal, ungranted, plain.replace("path", "other")] {
        assert!(
            matches!(get(&client, &url).await, Err(HttpError::Denied(_))),
            "{url}"
        );
    }
    let seen = seen.lock().unwrap();
    let requests: Vec<_> = seen
        .iter()
        .filter_map(|head| head.split(" HTTP/").next())
        .collect();
    assert_eq!(
        requests,
        [
            format!("CONNECT remote.test:{port}"),
            format!("GET {plain}")
        ]
    );
    assert!(seen.iter().all(|head| head.contains("Basic dTpwQCU0MQ==")));
}

#[tokio::test]
async fn a_handshake_takes_the_route_of_a_request_and_sends_none() {
    let folder = tempfile::tempdir().unwrap();
    let (port, files) = server(&folder).await;
    let (url, seen) = proxy(port).await;
    let urls = ["http://remote", "https://remote", "https://a"]
        .map(|origin| format!("{origin}.test:{port}"));
    let mut tls = TlsSettings::default();
    tls.add("grant", &urls[1], files).unwrap();
    let grants = urls.each_ref().map(|url| HttpGrant::to(url));
    let client = client(&grants, tls, EgressProxy::new(&url, None, &[]).ok());
    assert_eq!(handshake(&client, &urls[0]).await, Ok(Handshake::ProxyOnly));
    assert_eq!(handshake(&client, &urls[1]).await, Ok(Handshake::Tls));
    let refused = handshake(&client, &urls[2]).await.unwrap_err();
    assert!(refused.contains("private = [\"127.0.0.1\"]"), "{refused}");
    let seen = seen.lock().unwrap();
    assert!(
        seen.len() == 1 && seen[0].starts_with("CONNECT"),
        "{seen:?}"
    );
}

#[test]
fn an_invalid_proxy_is_refused_without_showing_it() {
    for url in [
        "proxy:3128",
        "socks5://proxy",
        "http://u:hunter2@proxy",
        "http://proxy/path",
    ] {
        let error = EgressProxy::new(url, None, &[]).unwrap_err().to_string();
        assert!(error.starts_with("grants.proxy.url") && !error.contains("hunter2"));
    }
}
