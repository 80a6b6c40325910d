//! Tests how the SDK classifies statuses and parses `Retry-After`, and that `Debug` hides bodies and headers.

use mz_sink_guest::{Error, Request, Response};

fn response(headers: &[(&str, &str)]) -> Response {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    Response {
        status: 429,
        headers: headers.iter().map(owned).collect(),
        body: b"secret row".to_vec(),
    }
}

#[test]
fn a_207_is_no_success() {
    let mut response = response(&[]);
    response.status = 207;
    let Err(Error::Permanent(failure)) = response.success() else {
        panic!("a 207 must stop the sink");
    };
    assert_eq!(failure.code, "status-207");
}

#[test]
fn statuses_are_classified_as_in_every_sdk() {
    let table = std::fs::read_to_string("../../conformance/fixtures/vectors/http_statuses.txt");
    let table = table.unwrap();
    for line in table.lines() {
        let (status, expected) = line.split_once(' ').unwrap();
        let mut response = response(&[]);
        response.status = status.parse().unwrap();
        let kind = match response.success() {
            Ok(_) => "success",
            Err(Error::Retryable(_)) => "retryable",
            Err(Error::Permanent(_)) => "permanent",
            Err(_) => "other",
        };
        assert_eq!(kind, expected, "{status}");
    }
}

#[test]
fn retry_after_is_understood_in_seconds_and_in_milliseconds() {
    for (headers, expected) in [
        (&[("Retry-After", "2")][..], Some(2000)),
        (
            &[("retry-after-ms", "250"), ("retry-after", "2")],
            Some(250),
        ),
        (&[("retry-after", " 3 ")], Some(3000)),
        (&[("retry-after", "4294967295")], Some(u32::MAX)),
        (&[("retry-after", "soon")], None),
        (&[("retry-after", "-1")], None),
        (&[], None),
    ] {
        assert_eq!(response(headers).retry_after_ms(), expected, "{headers:?}");
    }
}

#[test]
fn a_date_to_retry_after_is_read_by_the_clock_of_the_server() {
    let at = ("date", "Wed, 21 Oct 2015 07:28:00 GMT");
    for (date, expected) in [
        ("Wed, 21 Oct 2015 07:28:30 GMT", Some(30_000)),
        ("Wednesday, 21-Oct-15 07:29:00 GMT", Some(60_000)),
        ("Wed, 21 Oct 2015 07:27:00 GMT", Some(0)),
        ("Mon, 21 Oct 2115 07:28:00 GMT", Some(u32::MAX)),
        ("Wed, 32 Oct 2015 07:28:00 GMT", None),
    ] {
        let headers = [at, ("retry-after", date)];
        assert_eq!(response(&headers).retry_after_ms(), expected, "{date}");
        assert_eq!(response(&headers[1..]).retry_after_ms(), None, "{date}");
    }
}

#[test]
fn debug_output_holds_no_body_and_no_header() {
    let shown = format!("{:?}", response(&[("set-cookie", "secret")]));
    assert_eq!(shown, "status 429 (10 bytes)");
    let request = Request {
        method: "POST".into(),
        url: "https://example.com/".into(),
        headers: vec![("authorization".into(), "secret".into())],
        body: b"secret".to_vec(),
        timeout_ms: None,
    };
    assert_eq!(
        format!("{request:?}"),
        "POST https://example.com/ (6 bytes)"
    );
}
