//! Tests of `Version`, which does compare-and-set over HTTP.

use std::cell::RefCell;

use mz_sink_guest::{Error, Request, Response, Version};

fn response(status: u16, tag: &str, body: &str) -> Response {
    Response {
        status,
        headers: vec![("ETag".into(), tag.into())],
        body: body.into(),
    }
}

fn condition(request: &Request) -> Option<(&str, &str)> {
    let (name, value) = request.headers.last()?;
    Some((name, value))
}

#[test]
fn each_patch_sends_the_etag_of_the_last_response() {
    let requests = RefCell::new(Vec::new());
    let server = |request: Request| {
        let tag = requests.borrow().len().to_string();
        requests.borrow_mut().push(request);
        Ok(response(200, &tag, "\"text\""))
    };
    let (value, mut version) = Version::read::<String>(&server, "/k").unwrap();
    assert_eq!(value.as_deref(), Some("text"));
    version.patch(&server, "/s", &[1]).unwrap();
    version.patch(&server, "/s", &[2]).unwrap();
    let requests = requests.take();
    assert_eq!(condition(&requests[1]), Some(("if-match", "0")));
    assert_eq!(condition(&requests[2]), Some(("if-match", "1")));
    assert_eq!(requests[2].body, b"[2]");
}

#[test]
fn more_headers_are_in_the_first_request_and_in_every_change() {
    let requests = RefCell::new(Vec::new());
    let server = |request: Request| {
        requests.borrow_mut().push(request);
        Ok(response(200, "a", "7"))
    };
    let secret = "Bearer {{secret:token}}";
    let read = Request::new("GET", "/k").header("authorization", secret);
    let (_, mut version) = Version::read_with::<u8>(&server, read).unwrap();
    version.patch(&server, "/s", &[1]).unwrap();
    version.patch(&server, "/s", &[2]).unwrap();
    for request in requests.take() {
        let first = request.headers.first();
        assert_eq!(first, Some(&("authorization".into(), secret.into())));
    }
}

#[test]
fn a_missing_resource_is_created_only_if_it_is_still_missing() {
    let last = RefCell::new(None);
    let server = |request: Request| {
        let status = if request.method == "GET" { 404 } else { 204 };
        last.replace(Some(request));
        Ok(Response {
            status,
            headers: vec![],
            body: vec![],
        })
    };
    let (value, mut version) = Version::read::<String>(&server, "/k").unwrap();
    assert_eq!(value, None);
    version.patch(&server, "/s", &()).unwrap();
    let last = last.take().unwrap();
    assert_eq!(condition(&last), Some(("if-none-match", "*")));
}

#[test]
fn each_status_says_what_the_host_does_next() {
    for (status, expected) in [
        (412, "unknown"),
        (429, "retryable"),
        (503, "retryable"),
        (400, "permanent"),
    ] {
        let server = |request: Request| {
            let status = if request.method == "GET" { 200 } else { status };
            Ok(response(status, "a", "7"))
        };
        let (_, mut version) = Version::read::<u8>(&server, "/k").unwrap();
        let found = match version.patch(&server, "/s", &()).unwrap_err() {
            Error::Retryable(_) => "retryable",
            Error::Permanent(_) => "permanent",
            Error::Unknown(_) => "unknown",
            Error::Conflict(_) => "conflict",
        };
        assert_eq!(found, expected, "{status}");
    }
}

#[test]
fn an_unparsable_response_is_refused_without_quoting_it() {
    let server = |_: Request| Ok(response(200, "a", "\"secret\""));
    let error = Version::read::<u8>(&server, "/k").unwrap_err();
    assert!(!error.to_string().contains("secret"), "{error}");
}
