//! Tests the binary, started as in the README.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

#[test]
fn the_binary_prints_where_it_listens_and_answers_there() {
    let mut store = Command::new(env!("CARGO_BIN_EXE_kv-sim"))
        .args(["--listen", "127.0.0.1:0"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut line = String::new();
    let stdout = store.stdout.take().expect("a pipe");
    BufReader::new(stdout).read_line(&mut line).expect("a line");
    let address = line.trim_end().strip_prefix("listening on http://");
    let mut stream = TcpStream::connect(address.expect("a URL")).expect("it listens");
    let request = "GET /stores/s HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    store.kill().expect("it runs");
    store.wait().expect("it ends");
    assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
}
