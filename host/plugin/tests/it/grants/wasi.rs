//! The same tables through `wasi:http`.

use super::{Asked, Row, Server, TABLES, check_arrived, client, trusted};
use crate::wasi::{seen, sink};
use serde_json::json;

/// The error code that the guest gets, or its own word if WASI cannot even express the request.
fn expected(row: &Row) -> &'static str {
    match *row {
        // The host drops headers that libraries set for the transport.
        (_, "transfer-encoding: chunked" | "accept-encoding: br", _) | (.., "ok") => "200 ",
        ("GET https://a.test:PORT#@b.test/", ..) => "malformed",
        ("GET file:///etc/passwd", ..) => "malformed",
        (.., "not-sent") => "ErrorCode::DestinationUnavailable",
        (.., "invalid") => "ErrorCode::InternalError",
        _ => "ErrorCode::HttpRequestDenied",
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn wasi_http_does_what_is_granted_and_nothing_else() {
    let server = Server::start().await;
    for table in &TABLES {
        let requests = table.rows.iter().map(|row| {
            let asked = Asked::of(row, server.port);
            json!({ "method": asked.method, "url": asked.url, "headers": asked.headers })
        });
        let config = json!({ "behaviour": "send", "requests": requests.collect::<Vec<_>>() });
        let seen = seen(&mut sink(client(table, &server, trusted()), &config)).await;
        let wanted: Vec<_> = table.rows.iter().map(expected).collect();
        assert_eq!(seen, wanted, "{:#?}", table.rows);
        let sent = wanted.iter().filter(|outcome| **outcome == "200 ");
        check_arrived(&server, sent.count());
    }
}
