//! A sink may try to send any request. It would go to a granted host, or it is refused. This target
//! sends nothing.

use std::sync::{Arc, OnceLock};

use arbitrary::Arbitrary;
use mz_sink_http::{
    Binding, HttpClient, HttpError, HttpGrant, HttpOptions, HttpPolicy, Request, Secret,
};
use mz_sink_sandbox::budget::Budget;
use url::Url;

use crate::read;

/// The value of the secret. No error may contain it.
const CANARY: &str = "canary-value";

const GRANTED: &str = "https://granted.example";

/// This is above the limit for one request, and above what a request can technically contain.
const MOST_HEADERS: usize = 30_000;
const LONGEST: usize = 70_000;

const METHODS: [&str; 4] = ["GET", "POST", "DELETE", "CONNECT"];
const PLACES: [&str; 4] = [
    "https://granted.example",
    "https://granted.example:443/under/",
    "https://granted.example.",
    "https://user@granted.example",
];

/// A text that a sink could send: its own words, a secret, or many repetitions of both.
#[derive(Debug, Arbitrary)]
struct Text<'a> {
    words: &'a str,
    names_secret: bool,
    times: u8,
}

impl Text<'_> {
    fn written(&self) -> String {
        let secret = if self.names_secret {
            "{{secret:key}}"
        } else {
            ""
        };
        let once = format!("{}{secret}", self.words);
        once.repeat(match self.times {
            // This is rare, because such a long text takes much time.
            u8::MAX => LONGEST / once.len().max(1),
            times => usize::from(times / 64),
        })
    }
}

#[derive(Debug, Arbitrary)]
struct Input<'a> {
    method: u8,
    place: u8,
    /// Replaces the URL of one of the known places.
    url: Option<&'a str>,
    path: Text<'a>,
    headers: Vec<(&'a str, Text<'a>)>,
    /// Additional headers with unique names: a few, or very many.
    more_headers: u8,
    body: u16,
    timeout_ms: Option<u32>,
}

/// One client for all inputs, because creating it reads the system's certificates.
fn client() -> Option<&'static HttpClient> {
    static CLIENT: OnceLock<Option<HttpClient>> = OnceLock::new();
    let made = CLIENT.get_or_init(|| {
        let binding = Binding::bearer(vec![GRANTED.into()]);
        let grant = HttpGrant {
            headers: vec!["x-*".into()],
            ..HttpGrant::to(GRANTED)
        };
        HttpClient::new(HttpOptions {
            policy: HttpPolicy::parse(&[grant], &[]).ok()?,
            secrets: vec![Secret::new("key".into(), CANARY.into(), &binding).ok()?],
            request_bytes: 60_000,
            // This is large, so that the fuzzer also reaches other checks than this limit.
            header_bytes: 1 << 20,
            ..HttpOptions::default()
        })
        .ok()
    });
    made.as_ref()
}

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(input) = read::<Input>(data) else {
        return;
    };
    let client = client().expect("a client that was made from constants");
    let place = PLACES[usize::from(input.place) % PLACES.len()];
    let own = input.headers.iter();
    let own = own.map(|(name, value)| ((*name).to_owned(), value.written()));
    let more = match input.more_headers {
        u8::MAX => MOST_HEADERS,
        more => usize::from(more / 64),
    };
    let more = (0..more).map(|n| (format!("x-{n}"), String::new()));
    let request = Request {
        method: METHODS[usize::from(input.method) % METHODS.len()].to_owned(),
        url: match input.url {
            Some(url) => url.to_owned(),
            None => format!("{place}/{}", input.path.written()),
        },
        headers: own.chain(more).collect(),
        body: vec![0; input.body.into()],
        timeout_ms: input.timeout_ms,
    };
    let url = Url::parse(&request.url);
    let is_granted =
        url.is_ok_and(|url| (url.scheme(), url.host_str()) == ("https", Some("granted.example")));
    let budget = Budget::new(1 << 20, Arc::default());
    match client.check(request, &budget) {
        Ok(()) => assert!(is_granted, "sent to a place that is not granted"),
        Err(HttpError::NotSent(text) | HttpError::MaybeSent(text)) => {
            panic!("nothing was sent, and yet: {text}")
        }
        Err(error) => assert!(!format!("{error:?}").contains(CANARY)),
    }
    assert_eq!(budget.held(), 0);
}
