//! Tests the binary, started as scripts start it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

#[test]
fn the_binary_prints_where_it_listens_and_answers_there() {
    let mut sim = Command::new(env!("CARGO_BIN_EXE_opensearch-sim"))
        .args(["--product", "elasticsearch", "--authorization", "ApiKey k"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("starts");
    let mut line = String::new();
    let stdout = sim.stdout.take().expect("piped");
    BufReader::new(stdout)
        .read_line(&mut line)
        .expect("prints a line");
    let address = line.trim_end().strip_prefix("listening on http://");
    let address = address.expect("prints a URL").to_owned();
    let ask = |authorization: &str| {
        let mut stream = TcpStream::connect(&address).expect("listens");
        let request = format!(
            "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\nauthorization: {authorization}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).expect("is sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("is answered");
        answer
    };
    let right = ask("ApiKey k");
    let wrong = ask("ApiKey other");
    sim.kill().expect("is running");
    sim.wait().expect("ends");
    assert!(right.starts_with("HTTP/1.1 200"), "{right}");
    assert!(
        right.contains("x-elastic-product: Elasticsearch"),
        "{right}"
    );
    assert!(wrong.starts_with("HTTP/1.1 401"), "{wrong}");
    assert!(wrong.contains("security_exception"), "{wrong}");
}
