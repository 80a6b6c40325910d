use mz_sink_sandbox::Limits;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::{HttpGrant, HttpOptions, HttpPolicy};

/// Sends a request to a server that writes `answer` and closes the connection.
async fn exchange(answer: &'static str) -> Result<u16, wire::HttpError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let server = tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("a connection");
        let _ = socket.read(&mut [0; 4096]).await.expect("a request");
        socket
            .write_all(answer.as_bytes())
            .await
            .expect("an answer");
    });
    let client = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&[HttpGrant::to(&url)], &[]).expect("a policy"),
        ..HttpOptions::default()
    })
    .expect("a client");
    let mut state = HttpHost {
        client: &client,
        exchanges: &mut Exchanges::new(),
        host: &mut HostState::detached(Limits::default()),
    };
    let result = wire::Host::send(&mut state, request(url)).await;
    server.await.expect("the server");
    result.expect("no trap").map(|response| response.status)
}

fn request(url: String) -> wire::Request {
    wire::Request {
        method: "GET".to_owned(),
        url,
        headers: Vec::new(),
        body: Vec::new(),
        timeout_ms: None,
    }
}

#[tokio::test]
async fn a_request_without_a_response_may_have_been_sent() {
    let ok = exchange("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
    assert!(matches!(ok, Ok(200)), "{ok:?}");
    let none = exchange("").await;
    assert!(
        matches!(none, Err(wire::HttpError::MaybeSent(_))),
        "{none:?}"
    );
}

#[tokio::test]
async fn an_exchange_that_was_waited_for_makes_room_although_its_handle_is_kept() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    drop(listener);
    let client = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&[HttpGrant::to(&url)], &[]).expect("a policy"),
        ..HttpOptions::default()
    });
    let limits = Limits {
        http_exchanges: 2,
        handles: 10,
        ..Limits::default()
    };
    let mut state = HttpHost {
        client: &client.expect("a client"),
        exchanges: &mut Exchanges::new(),
        host: &mut HostState::detached(limits),
    };
    let start =
        |state: &mut HttpHost<'_>| wire::Host::start(state, request(url.clone())).expect("no trap");
    let refused =
        |result: Result<Resource<wire::Exchange>, wire::HttpError>, name: &str| match result
            .map(|exchange| exchange.rep())
        {
            Err(wire::HttpError::Limit(text)) => assert!(text.contains(name), "{text}"),
            other => panic!("{other:?}"),
        };
    let open = [0, 1].map(|_| start(&mut state).expect("started"));
    refused(start(&mut state), "limits.http_exchanges");
    for exchange in open {
        let answer = wire::HostExchange::wait(&mut state, exchange).await;
        assert!(matches!(
            answer.expect("no trap"),
            Err(wire::HttpError::NotSent(_))
        ));
    }
    for _ in 2..10 {
        let exchange = start(&mut state).expect("started");
        let _ = wire::HostExchange::wait(&mut state, exchange).await;
    }
    refused(start(&mut state), "limits.handles");
    let kept = Resource::new_own(1);
    wire::HostExchange::drop(&mut state, kept).expect("dropped");
    start(&mut state).expect("started");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn arbitrary_calls_return_errors_and_leak_no_memory(
        method in "GET|.{0,10}",
        url in ".{0,10}|é{5000}",
        size in 0..400_000_usize,
        handle: u32,
    ) {
        let mut host = HostState::detached(Limits { host_memory: 300_000, ..Limits::default() });
        let budget = host.budget().clone();
        let client = &HttpClient::deny_all();
        let exchanges = &mut Exchanges::new();
        let mut state = HttpHost { client, exchanges, host: &mut host };
        let request = wire::Request { method, body: vec![0; size], ..request(url) };
        prop_assert!(matches!(wire::Host::start(&mut state, request), Ok(Err(_))));
        let wait = wire::HostExchange::wait(&mut state, Resource::new_own(handle));
        prop_assert!(matches!(futures::FutureExt::now_or_never(wait), Some(Ok(Err(_)))));
        prop_assert!(wire::HostExchange::drop(&mut state, Resource::new_own(handle)).is_ok());
        drop(host);
        prop_assert_eq!(budget.held(), 0);
    }
}
