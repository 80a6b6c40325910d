//! Faults in bulk requests, and responses that are cut off.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use opensearch_sim::{Fault, FaultRule, ItemFault, Options, Server};

const ROWS: &str = "{\"index\":{\"_id\":\"1\"}}\n{}\n{\"index\":{\"_id\":\"2\"}}\n{}\n\
                    {\"index\":{\"_id\":\"3\"}}\n{}\n";

/// Sends one request on its own connection, and returns everything that comes back.
fn send(server: &Server, method: &str, path: &str, body: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(server.url().replace("http://", ""))?;
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-type: \
         application/x-ndjson\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

fn count(server: &Server) -> String {
    send(server, "POST", "/rows/_refresh", "").expect("answers");
    let answer = send(server, "GET", "/rows/_count?filter_path=count", "").expect("answers");
    answer.lines().last().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn single_items_can_be_refused() {
    let server = Server::start(Options::default()).await.expect("starts");
    server.add_faults([FaultRule::next(Fault {
        items: Some(ItemFault {
            status: 429,
            skip: 1,
            count: 1,
        }),
        ..Fault::default()
    })]);
    let path = "/rows/_bulk?filter_path=errors,items.*.status";
    let answer = send(&server, "POST", path, ROWS).expect("answers");
    let statuses = r#"{"errors":true,"items":[{"index":{"status":201}},{"index":{"status":429}},{"index":{"status":201}}]}"#;
    assert!(answer.ends_with(statuses), "{answer}");
    assert_eq!(count(&server), r#"{"count":2}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_can_be_cut_off_after_the_request_was_applied() {
    let server = Server::start(Options::default()).await.expect("starts");
    server.add_faults([FaultRule::next(Fault {
        cut_answer: true,
        ..Fault::default()
    })]);
    let answer = send(&server, "POST", "/rows/_bulk", ROWS).unwrap_or_default();
    assert!(!answer.ends_with('}'), "{answer}");
    assert_eq!(count(&server), r#"{"count":3}"#);
}
