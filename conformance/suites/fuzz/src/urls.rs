//! Any URL. If it is granted, no server may read its path as one elsewhere. This target sends nothing.

use std::sync::{Arc, LazyLock};

use arbitrary::Arbitrary;
use mz_sink_http::{HttpClient, HttpGrant, HttpOptions, HttpPolicy, Request};
use mz_sink_sandbox::budget::Budget;

use crate::read;

const GRANTED: &str = "https://granted.example/v2/";

/// With what a URL can begin.
const BEGINNINGS: [&str; 8] = [
    "https://granted.example/v2/",
    "https://granted.example/",
    "HTTPS://GRANTED.example:443/v2",
    "https://granted.example",
    "https://granted.example\\@",
    "https://granted.example#",
    "https://",
    "",
];

/// Pieces of paths that some servers read in their own way.
const PIECES: [&str; 24] = [
    "/", "\\", "..", ".", "%2e", "%2E", "%2f", "%5c", "%25", "25", "2e", "2f", ";", "%3b", "%00",
    "%", " ", "%20", "?", "#", "@", "v2", "．", "%c0%ae",
];

/// How often servers behind each other may decode a path.
const ROUNDS: usize = 6;

#[derive(Debug, Arbitrary)]
enum Piece<'a> {
    Known(u8),
    Again(u8),
    Other(&'a str),
}

#[derive(Debug, Arbitrary)]
struct Input<'a> {
    begin: u8,
    pieces: Vec<Piece<'a>>,
}

static CLIENT: LazyLock<HttpClient> = LazyLock::new(|| {
    let policy = HttpPolicy::parse(&[HttpGrant::to(GRANTED)], &[]);
    let client = HttpClient::new(HttpOptions {
        policy: policy.expect("a policy"),
        ..HttpOptions::default()
    });
    client.expect("a client")
});

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(input) = read::<Input>(data) else {
        return;
    };
    let mut url = BEGINNINGS[usize::from(input.begin) % BEGINNINGS.len()].to_owned();
    for piece in &input.pieces {
        url += match piece {
            Piece::Known(index) | Piece::Again(index) => PIECES[usize::from(*index) % PIECES.len()],
            Piece::Other(text) => text,
        };
    }
    let request = Request {
        method: "GET".into(),
        url: url.clone(),
        headers: Vec::new(),
        body: Vec::new(),
        timeout_ms: None,
    };
    let budget = Budget::new(1 << 20, Arc::default());
    if CLIENT.check(request, &budget).is_err() {
        return;
    }
    let rest = url.to_lowercase();
    let rest = rest.strip_prefix("https://granted.example").expect(&url);
    let rest = rest.strip_prefix(":443").unwrap_or(rest);
    let (path, _) = rest.split_once('?').unwrap_or((rest, ""));
    assert!(path == "/v2" || path.starts_with("/v2/"), "{url}");
    let mut path = path.as_bytes().to_vec();
    for _ in 0..ROUNDS {
        for segment in path.split(|byte| b"/\\".contains(byte)) {
            let name = segment.split(|byte| *byte == b';').next();
            let name = name.unwrap_or_default().trim_ascii();
            assert!(name != b".." && !name.contains(&0), "{url}");
        }
        path = decoded(&path);
    }
}

/// Decodes once, and leaves alone what is no escape.
fn decoded(path: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut rest = path;
    while let Some((first, behind)) = rest.split_first() {
        let digits = if *first == b'%' {
            behind.get(..2)
        } else {
            None
        };
        let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        out.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &behind[2..] } else { behind };
    }
    out
}
