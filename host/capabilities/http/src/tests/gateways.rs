//! What gateways require of requests, and how their refusals reach a sink.

use super::*;

async fn echoed(client: &HttpClient, request: Request) -> String {
    let response = send(client, request).await.unwrap();
    String::from_utf8(response.body.to_vec()).unwrap()
}

fn client_with(url: &str, secrets: Vec<Secret>) -> HttpClient {
    let options = HttpOptions {
        policy: policy(url),
        secrets,
        ..HttpOptions::default()
    };
    HttpClient::new(options).unwrap()
}

async fn status_of(head: &str, body: &str) -> Result<u16, HttpError> {
    let response = format!(
        "HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let url = server(Some(response.leak().as_bytes())).await;
    Ok(send(&client_with(&url, Vec::new()), get(&url))
        .await?
        .status)
}

#[tokio::test]
async fn a_request_has_one_user_agent_and_declares_an_empty_body() {
    let url = server(Some(b"echo")).await;
    for (method, lengths) in [("POST", 1), ("PUT", 1), ("PATCH", 1), ("GET", 0)] {
        let request = Request {
            method: method.into(),
            ..get(&url)
        };
        let sent = echoed(&client_with(&url, Vec::new()), request).await;
        assert_eq!(sent.matches("content-length: 0").count(), lengths, "{sent}");
        assert!(sent.contains("user-agent: mz-wasm-sink/"), "{sent}");
    }
    let mut request = get(&url);
    request.headers = vec![("User-Agent".into(), "own".into())];
    let sent = echoed(&client_with(&url, Vec::new()), request).await;
    assert!(
        sent.contains("user-agent: own") && !sent.contains("mz-wasm-sink"),
        "{sent}"
    );
}

#[tokio::test]
async fn only_a_403_that_throttles_becomes_429() {
    const AMAZON: &str = "403 Request throttled due to too many requests";
    for (head, body, status) in [
        ("403 Forbidden", AMAZON, 429),
        (AMAZON, "", 429),
        (
            "403 Forbidden",
            r#"{"reason":"userRateLimitExceeded"}"#,
            429,
        ),
        ("403 Forbidden\r\nretry-after: 3", "", 429),
        (
            "403 Forbidden",
            "no permissions for [too_many_requests]",
            403,
        ),
        ("403 Forbidden\r\nproxy-status: cdn", "", 403),
        ("400 Bad Request", AMAZON, 400),
    ] {
        assert_eq!(status_of(head, body).await, Ok(status), "{head} {body}");
    }
}

#[tokio::test]
async fn a_request_that_a_proxy_refuses_was_not_sent() {
    for (head, advice) in [
        ("407 No", "[grants.proxy]"),
        ("421 No", "routes"),
        ("511 No", "access to the network"),
        ("403 No\r\nx-squid-error: ERR_ACCESS_DENIED 0", "rules"),
        (
            "403 No\r\nproxy-status: p; error=http_request_denied",
            "rules",
        ),
    ] {
        let result = status_of(head, "").await;
        assert!(
            matches!(&result, Err(HttpError::NotSent(text)) if text.to_string().contains(advice)),
            "{result:?}"
        );
    }
}

#[tokio::test]
async fn a_bearer_placeholder_is_sent_only_in_the_configured_header() {
    let url = server(Some(b"echo")).await;
    let binding = Binding {
        hosts: vec![url.clone()],
        header: "api-key".into(),
        template: "{}".into(),
    };
    let secret = Secret::new("key".into(), "canary-value".into(), &binding).unwrap();
    let client = client_with(&url, vec![secret]);
    let with = |headers| Request {
        headers,
        ..get(&url)
    };
    let sent = echoed(&client, with(vec![bearer()])).await;
    assert!(
        sent.contains("api-key: {{secret:key}}\r\n") && !sent.contains("authorization"),
        "{sent}"
    );
    let twice = with(vec![bearer(), ("api-key".into(), "x".into())]);
    assert!(matches!(
        send(&client, twice).await,
        Err(HttpError::Invalid(_))
    ));
}
