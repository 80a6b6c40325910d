//! Grants of any form, and a request. A simple model says whether the request is granted. This target
//! sends nothing.

use std::sync::Arc;

use arbitrary::Arbitrary;
use mz_sink_http::{Denied, HttpClient, HttpError, HttpGrant, HttpOptions, HttpPolicy, Request};
use mz_sink_sandbox::budget::Budget;

use crate::read;

const SERVERS: [&str; 4] = [
    "https://a.example",
    "https://a.example:8443",
    "http://a.example",
    "https://b.a.example",
];
const PATHS: [&str; 6] = ["", "/", "/v1", "/v1/", "/v1/x", "/v11"];
const METHODS: [&str; 3] = ["GET", "POST", "DELETE"];
const PATTERNS: [&str; 4] = ["x-one", "X-Two", "x-*", "*"];

/// Headers of requests, and whether every sink may set them.
const HEADERS: [(&str, bool); 6] = [
    ("accept", true),
    ("x-one", false),
    ("X-TWO", false),
    ("x-three", false),
    ("cookie", false),
    ("range", false),
];

/// Headers that no grant can allow.
const OF_HOST: [&str; 5] = [
    "Host",
    "content-length",
    "X-Forwarded-For",
    "x_forwarded_for",
    "proxy-connection",
];

/// The last two are sets: a bit for each method and pattern.
#[derive(Debug, Arbitrary)]
struct Grant {
    server: u8,
    path: u8,
    methods: u8,
    patterns: u8,
}

#[derive(Debug, Arbitrary)]
struct Input<'a> {
    grants: [Grant; 3],
    server: u8,
    path: u8,
    method: u8,
    headers: u8,
    /// Rarely, the request has one of these, too.
    of_host: u8,
    /// Rarely, the first grant has another text: as its URL, a method, a header or a range.
    other: u8,
    text: &'a str,
}

/// From here on, something is rare.
const RARE: u8 = 224;

fn of<T: Copy, const N: usize>(list: [T; N], index: u8) -> T {
    list[usize::from(index) % N]
}

/// Those whose bit is set.
fn some<T: Copy, const N: usize>(list: [T; N], bits: u8) -> impl Iterator<Item = T> {
    let indexed = list.into_iter().enumerate();
    indexed.filter_map(move |(index, one)| (bits >> index & 1 == 1).then_some(one))
}

impl Grant {
    fn written(&self) -> HttpGrant {
        let methods = some(METHODS, self.methods).map(str::to_owned);
        HttpGrant {
            url: [of(SERVERS, self.server), of(PATHS, self.path)].concat(),
            // The fourth bit means all.
            methods: (self.methods & 8 == 0).then(|| methods.collect()),
            headers: some(PATTERNS, self.patterns).map(str::to_owned).collect(),
            ..HttpGrant::default()
        }
    }

    /// The model: whether the grant allows all of a request.
    fn allows(&self, request: &Input<'_>) -> bool {
        let below = of(PATHS, self.path);
        let path = of(PATHS, request.path);
        let below = below.trim_end_matches('/');
        let is_below = path == below || path.starts_with(&format!("{below}/")) || below.is_empty();
        let mut methods = some(METHODS, self.methods);
        let has_method = methods.any(|method| method == of(METHODS, request.method));
        let has_header = |(name, is_usual): (&str, bool)| {
            is_usual
                || some(PATTERNS, self.patterns).any(|pattern| match pattern.strip_suffix('*') {
                    Some(begin) => name != "range" && name.to_lowercase().starts_with(begin),
                    None => name.eq_ignore_ascii_case(pattern),
                })
        };
        of(SERVERS, self.server) == of(SERVERS, request.server)
            && is_below
            && (has_method || self.methods & 8 != 0)
            && some(HEADERS, request.headers).all(has_header)
    }
}

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(input) = read::<Input>(data) else {
        return;
    };
    let mut grants = input.grants.each_ref().map(Grant::written);
    let has_other = input.other >= RARE;
    if has_other {
        let first = &mut grants[0];
        let text = input.text.to_owned();
        match input.other % 4 {
            0 => first.url = text,
            1 => first.methods = Some(vec![text]),
            2 => first.headers = vec![text],
            _ => first.private = vec![text],
        }
    }
    let policy = match HttpPolicy::parse(&grants, &[]) {
        Ok(policy) => policy,
        Err(error) => {
            let has_no_method = |grant: &Grant| grant.methods & 15 == 0;
            let is_wrong = has_other || input.grants.iter().any(has_no_method);
            assert!(is_wrong, "{error}");
            return;
        }
    };
    let client = HttpClient::new(HttpOptions {
        policy,
        ..HttpOptions::default()
    });
    let of_host = (input.of_host >= RARE).then(|| of(OF_HOST, input.of_host));
    let names = some(HEADERS, input.headers).map(|(name, _)| name);
    let names = names.chain(of_host);
    let request = Request {
        method: of(METHODS, input.method).into(),
        url: [of(SERVERS, input.server), of(PATHS, input.path)].concat(),
        headers: names.map(|name| (name.into(), "1".into())).collect(),
        body: Vec::new(),
        timeout_ms: None,
    };
    let budget = Budget::new(1 << 20, Arc::default());
    let checked = client.expect("a client").check(request, &budget);
    if has_other {
        return;
    }
    let is_granted = input.grants.iter().any(|grant| grant.allows(&input));
    match checked {
        Ok(()) => assert!(is_granted && of_host.is_none(), "{input:?}"),
        Err(HttpError::Invalid(_)) => assert!(of_host.is_some(), "{input:?}"),
        Err(HttpError::Denied(denial)) => {
            let is_known = [Denied::Place, Denied::Method, Denied::Header].contains(&denial.code);
            assert!(is_known && !is_granted, "{input:?}");
        }
        Err(other) => panic!("{other:?}"),
    }
}
