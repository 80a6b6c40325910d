//! The client against small servers on this machine.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use mz_sink_sandbox::Limit;
use mz_sink_sandbox::budget::Budget;

mod gateways;
mod memory;

/// Answers every connection with `answer`, as it is; keeps it open without one.
async fn server(answer: Option<&'static [u8]>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = vec![0; 65536];
                let n = socket.read(&mut buffer).await.unwrap_or(0);
                match answer {
                    None => std::future::pending().await,
                    Some(b"echo") => {
                        let head = format!(
                            "HTTP/1.1 200 OK\r\nx-received: {n}\r\ncontent-length: {n}\r\n\r\n"
                        );
                        let _ = socket.write_all(head.as_bytes()).await;
                        let _ = socket.write_all(&buffer[..n]).await;
                    }
                    Some(bytes) => {
                        let _ = socket.write_all(bytes).await;
                    }
                }
            });
        }
    });
    url
}

/// A secret that may go to this server.
fn secret(url: &str, value: &str) -> Secret {
    let binding = Binding::bearer(vec![url.into()]);
    Secret::new("key".into(), value.into(), &binding).unwrap()
}

/// Grants this server, and headers of any name.
fn policy(url: &str) -> HttpPolicy {
    let grant = HttpGrant {
        headers: vec!["*".into()],
        ..HttpGrant::to(url)
    };
    HttpPolicy::parse(&[grant], &[]).unwrap()
}

fn client(url: &str) -> HttpClient {
    HttpClient::new(HttpOptions {
        policy: policy(url),
        secrets: vec![secret(url, "canary-value")],
        timeout: Duration::from_millis(500),
        request_bytes: 1000,
        response_bytes: 1000,
        header_bytes: 1000,
        in_flight: 2,
        ..HttpOptions::default()
    })
    .unwrap()
}

/// More than anything here needs.
fn budget() -> Budget {
    Budget::new(1 << 20, Default::default())
}

fn get(url: &str) -> Request {
    Request {
        method: "GET".into(),
        url: url.into(),
        headers: Vec::new(),
        body: Vec::new(),
        timeout_ms: None,
    }
}

async fn send(client: &HttpClient, request: Request) -> Result<Response, HttpError> {
    client.start(request, &budget())?.wait().await
}

#[tokio::test]
async fn a_redirect_is_an_answer_and_is_not_followed() {
    let url = server(Some(
        b"HTTP/1.1 302 Found\r\nlocation: http://169.254.169.254/\r\ncontent-length: 0\r\n\r\n",
    ))
    .await;
    let response = send(&client(&url), get(&url)).await.ok().unwrap();
    assert_eq!(response.status, 302);
}

#[tokio::test]
async fn silence_and_nonsense_may_have_been_processed_and_a_closed_port_was_not_reached() {
    let silent = server(None).await;
    assert!(matches!(
        send(&client(&silent), get(&silent)).await.err(),
        Some(HttpError::MaybeSent(_))
    ));
    let garbage = server(Some(b"\x00\x01 what is this\r\n\r\n")).await;
    assert!(matches!(
        send(&client(&garbage), get(&garbage)).await.err(),
        Some(HttpError::MaybeSent(_))
    ));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    assert!(matches!(
        send(&client(&closed), get(&closed)).await.err(),
        Some(HttpError::NotSent(_))
    ));
}

#[tokio::test]
async fn sizes_are_limited_both_ways_and_the_setting_is_named() {
    let url = server(Some(
        b"HTTP/1.1 200 OK\r\ncontent-length: 5000\r\n\r\n".as_slice(),
    ))
    .await;
    let mut large = get(&url);
    large.body = vec![b'x'; 1001];
    match send(&client(&url), large).await.err() {
        Some(HttpError::Limit(met)) => assert_eq!(met.limit, Limit::HttpRequest),
        other => panic!("{other:?}"),
    }
    static LONG: &[u8] = &{
        let head = b"HTTP/1.1 200 OK\r\ncontent-length: 5000\r\n\r\n";
        let mut bytes = [b'x'; 5041];
        let mut i = 0;
        while i < head.len() {
            bytes[i] = head[i];
            i += 1;
        }
        bytes
    };
    let url = server(Some(LONG)).await;
    match send(&client(&url), get(&url)).await.err() {
        Some(HttpError::Limit(met)) => assert_eq!(met.limit, Limit::HttpResponse),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_secret_goes_out_and_does_not_come_back() {
    let url = server(Some(b"echo")).await;
    let mut request = get(&url);
    request.headers = vec![bearer()];
    request.method = "POST".into();
    request.body = b"a row with {{secret:key}} in it".to_vec();
    let response = send(&client(&url), request).await.ok().unwrap();
    let body = String::from_utf8(response.body.to_vec()).unwrap();
    assert!(
        body.contains("authorization: Bearer {{secret:key}}"),
        "{body}"
    );
    // A row that names a secret is only a row.
    assert!(body.ends_with("a row with {{secret:key}} in it"), "{body}");
    // The server counted the bytes that came: the value was among them.
    let header = |wanted: &str| response.headers.iter().find(|(name, _)| name == wanted);
    let received = header("x-received");
    let longer = "{{secret:key}}".len() - "canary-value".len();
    let sent = received.unwrap().1.parse::<usize>().unwrap();
    assert_eq!(sent + longer, body.len());
    assert!(header("content-length").is_none());
    assert!(!body.contains("canary"));
}

#[tokio::test]
async fn what_would_change_the_framing_or_the_place_is_refused() {
    let url = server(Some(b"echo")).await;
    let refused = |change: &dyn Fn(&mut Request)| {
        let mut request = get(&url);
        change(&mut request);
        client(&url).start(request, &budget()).err()
    };
    for header in [
        "Host",
        "content-length",
        "Transfer-Encoding",
        "connection",
        "TE",
        "trailer",
        "upgrade",
        "Proxy-Authorization",
        "proxy-connection",
        "accept-encoding",
        "x-forwarded-for",
        "x-http-method-override",
        "bad name",
        "x\r\ny",
    ] {
        let error = refused(&|r| r.headers = vec![(header.into(), "1".into())]);
        assert!(matches!(error, Some(HttpError::Invalid(_))), "{header}");
    }
    let error = refused(&|r| r.headers = vec![("x".into(), "a\r\nb: c".into())]);
    assert!(matches!(error, Some(HttpError::Invalid(_))));
    let error = refused(&|r| r.url = url.replace("http://", "http://user:canary@"));
    assert!(
        matches!(error, Some(HttpError::Invalid(ref text)) if !text.to_string().contains("canary"))
    );
    let error = refused(&|r| r.method = "CONNECT".into());
    assert!(matches!(error, Some(HttpError::Invalid(_))));
    let error = refused(&|r| r.url = "http://127.0.0.1:1/".into());
    assert!(matches!(error, Some(HttpError::Denied(_))));
}

/// Accepts connections and hands them over, without reading from them.
async fn accepting() -> (String, tokio::sync::mpsc::Receiver<tokio::net::TcpStream>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (accepted, connections) = tokio::sync::mpsc::channel(16);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            if accepted.send(socket).await.is_err() {
                break;
            }
        }
    });
    (url, connections)
}

/// A client that allows `in_flight` requests and all the time they need.
fn patient(url: &str, in_flight: usize) -> HttpClient {
    HttpClient::new(HttpOptions {
        policy: policy(url),
        in_flight,
        ..HttpOptions::default()
    })
    .unwrap()
}

const EMPTY: &[u8] = b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";

#[tokio::test]
async fn requests_are_under_way_together_before_any_is_waited_for() {
    let (url, mut connections) = accepting().await;
    let client = patient(&url, 2);
    let exchanges = [0, 1].map(|_| client.start(get(&url), &budget()).ok().unwrap());
    let mut both = [
        connections.recv().await.unwrap(),
        connections.recv().await.unwrap(),
    ];
    for socket in &mut both {
        socket.write_all(EMPTY).await.unwrap();
    }
    for exchange in exchanges {
        assert_eq!(exchange.wait().await.ok().unwrap().status, 204);
    }
}

#[tokio::test]
async fn a_request_beyond_those_in_flight_waits_for_its_turn() {
    let (url, mut connections) = accepting().await;
    let client = patient(&url, 1);
    let first = client.start(get(&url), &budget()).ok().unwrap();
    let second = client.start(get(&url), &budget()).ok().unwrap();
    let mut socket = connections.recv().await.unwrap();
    // All that can be done without an answer is done: the other one has not connected.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(connections.try_recv().is_err());
    socket.write_all(EMPTY).await.unwrap();
    assert_eq!(first.wait().await.ok().unwrap().status, 204);
    let mut socket = connections.recv().await.unwrap();
    socket.write_all(EMPTY).await.unwrap();
    assert_eq!(second.wait().await.ok().unwrap().status, 204);
}

#[tokio::test]
async fn dropping_an_exchange_closes_its_connection_and_frees_its_slot() {
    let (url, mut connections) = accepting().await;
    let client = patient(&url, 1);
    let exchange = client.start(get(&url), &budget()).ok().unwrap();
    let mut socket = connections.recv().await.unwrap();
    drop(exchange);
    let next = client.start(get(&url), &budget()).ok().unwrap();
    // Ends only when the client closes, long before its own timeout; a reset is an end too.
    let mut sent = Vec::new();
    let closed = socket.read_to_end(&mut sent);
    let _ = tokio::time::timeout(Duration::from_secs(10), closed)
        .await
        .expect("the connection is still open");
    let mut socket = connections.recv().await.unwrap();
    socket.write_all(EMPTY).await.unwrap();
    assert_eq!(next.wait().await.ok().unwrap().status, 204);
}

#[tokio::test]
async fn a_secret_whose_server_is_gone_or_talks_nonsense_is_in_no_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    let garbage = server(Some(b"canary-value\r\n\r\n")).await;
    let silent = server(None).await;
    for url in [closed, garbage, silent] {
        let mut request = get(&url);
        request.headers = vec![bearer()];
        let error = send(&client(&url), request).await.err().unwrap();
        assert!(!format!("{error:?}").contains("canary"), "{error:?}");
    }
}

#[tokio::test]
async fn a_header_that_comes_back_with_a_secret_is_masked() {
    let url = server(Some(
        b"HTTP/1.1 200 OK\r\nx-echo: Bearer canary-value\r\ncontent-length: 0\r\n\r\n",
    ))
    .await;
    let response = send(&client(&url), get(&url)).await.ok().unwrap();
    let echo = ("x-echo".into(), "Bearer {{secret:key}}".into());
    assert!(response.headers.contains(&echo));
}

/// The header in which the secret may go out.
fn bearer() -> (String, String) {
    ("authorization".into(), "Bearer {{secret:key}}".into())
}

/// What a request with this change comes to, before it is sent.
fn checked(header_bytes: usize, change: impl Fn(&mut Request)) -> Result<(), HttpError> {
    let url = "http://127.0.0.1:1";
    let client = HttpClient::new(HttpOptions {
        policy: policy(url),
        secrets: vec![secret(url, &"v".repeat(2000))],
        header_bytes,
        ..HttpOptions::default()
    });
    let mut request = get(url);
    change(&mut request);
    client.unwrap().check(request, &budget())
}

fn is_over(result: Result<(), HttpError>, limit: Limit) {
    match result {
        Err(HttpError::Limit(met)) => assert_eq!(met.limit, limit),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_request_of_any_shape_is_sent_or_refused() {
    // A header map panics when it is to hold more than 24,576.
    for count in [10_001, 24_577, 100_000] {
        let headers: Vec<_> = (0..count)
            .map(|n| (format!("x{n}"), String::new()))
            .collect();
        match checked(1 << 20, |r| r.headers = headers.clone()) {
            Err(HttpError::Invalid(text)) => {
                assert!(text.to_string().contains("10000 headers"), "{text}")
            }
            other => panic!("{other:?}"),
        }
    }
    let headers = vec![("x".to_owned(), "y".repeat(200)); 10_000];
    is_over(
        checked(1 << 20, |r| r.headers = headers.clone()),
        Limit::HttpHeaders,
    );
    // A URI has at most 65,534 bytes.
    for length in [65_534, 65_535, 100_000] {
        match checked(1 << 20, |r| r.url.extend(["/", &"a".repeat(length)])) {
            Err(HttpError::Invalid(text)) => {
                assert!(text.to_string().contains("the URL"), "{text}")
            }
            other => panic!("{other:?}"),
        }
    }
    is_over(
        checked(1 << 20, |r| r.url.extend(["/", &"a".repeat(2 << 20)])),
        Limit::HttpHeaders,
    );
}

#[tokio::test]
async fn a_header_has_the_length_of_its_secret_and_not_that_of_the_placeholder() {
    let with_secret = |r: &mut Request| r.headers = vec![bearer()];
    is_over(checked(2000, with_secret), Limit::HttpHeaders);
    assert_eq!(checked(2100, with_secret), Ok(()));
}

#[tokio::test]
async fn a_header_with_a_secret_is_there_once() {
    let twice = |other: &str| {
        let other = ("Authorization".to_owned(), other.to_owned());
        checked(1 << 20, |r| r.headers = vec![bearer(), other.clone()])
    };
    for other in ["Bearer {{secret:key}}", "Bearer of my own"] {
        let refused = twice(other).unwrap_err();
        assert!(
            matches!(refused, HttpError::Invalid(text) if text.to_string().contains("appear only once"))
        );
    }
}

#[tokio::test]
async fn the_rates_of_a_grant_a_sink_and_a_tenant_all_apply() {
    let url = server(Some(b"echo")).await;
    let slow = |of: &str| HttpRate {
        sent: (of == "sent").then_some(std::num::NonZeroU32::MIN),
        received: (of == "received").then_some(std::num::NonZeroU32::MIN),
        ..HttpRate::default()
    };
    let none = HttpRate::default();
    for (setting, of_grant, of_sink, of_tenant) in [
        ("grants.http.rate.sent", slow("sent"), none, none),
        ("limits.http_rate.sent", none, slow("sent"), none),
        ("http_rate.sent", none, none, slow("sent")),
        ("http_rate.received", none, none, slow("received")),
    ] {
        let grant = HttpGrant {
            rate: of_grant,
            ..HttpGrant::to(&url)
        };
        let options = HttpOptions {
            policy: HttpPolicy::parse(&[grant], &[]).unwrap(),
            rate: of_sink,
            ..HttpOptions::default()
        };
        let mut client = HttpClient::new(options).unwrap();
        client.set_tenant_limiter(RateLimiter::new(of_tenant));
        let mut request = get(&url);
        request.body = vec![b'x'; 1000];
        match send(&client, request).await.err() {
            Some(HttpError::NeverFits { setting: met }) => {
                assert_eq!(met, format!("{setting}_per_second"));
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn only_a_server_that_may_know_the_trace_learns_it() {
    let url = server(Some(b"echo")).await;
    for trace in [true, false] {
        let grant = HttpGrant {
            trace,
            ..HttpGrant::to(&url)
        };
        let client = HttpClient::new(HttpOptions {
            policy: HttpPolicy::parse(&[grant], &[]).unwrap(),
            trace_headers: Some(|headers| {
                headers.insert(
                    "traceparent",
                    http::HeaderValue::from_static("of-the-trace"),
                );
            }),
            ..HttpOptions::default()
        });
        let response = send(&client.unwrap(), get(&url)).await.ok().unwrap();
        let (body, _) = response.body.into_parts();
        let said = String::from_utf8_lossy(&body).contains("traceparent: of-the-trace");
        assert_eq!(said, trace);
    }
}
