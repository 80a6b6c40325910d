use super::*;

/// A request to one route: its content, its size, and its status or 0 for no response.
type Sent = (u64, usize, u16);

/// The content of a `GET`.
const READ: u64 = 9;

fn start(requests: &Requests, content: u64, bytes: usize) -> OpenRequest {
    let mut request = requests.open();
    let route = 1;
    request.sent(RequestId {
        route,
        content,
        bytes,
        is_read: content == READ,
    });
    request
}

fn head(status: u16) -> Option<ResponseHead> {
    (status > 0).then_some(ResponseHead {
        status,
        retry_after_ms: Some(7),
    })
}

fn after(sent: &[Sent]) -> Requests {
    let requests = Requests::default();
    for &(content, bytes, status) in sent {
        start(&requests, content, bytes).finish(head(status));
    }
    requests
}

fn hazard(requests: &Requests) -> Option<Hazard> {
    requests.hazard().map(|(hazard, _)| hazard)
}

#[test]
fn only_a_retry_a_split_or_a_rejection_resolves_a_failure() {
    for status in [0, 408, 429, 500, 503] {
        let failed = (1, 100, status);
        let cases: [(&[Sent], bool); 7] = [
            (&[failed], false),
            (&[failed, failed], false),
            (&[failed, (2, 100, 200), (3, 100, 200)], false),
            (&[failed, (2, 99, 200)], false),
            (&[failed, failed, (1, 100, 200)], true),
            (&[failed, (1, 100, 404)], true),
            (&[failed, (2, 60, 200), (3, 50, 200)], true),
        ];
        for (sent, is_resolved) in cases {
            let requests = after(sent);
            let expected = (!is_resolved).then_some(Hazard::RequestFailed);
            assert_eq!(hazard(&requests), expected, "{sent:?}");
            requests.resolve_all();
            assert_eq!(hazard(&requests), None);
        }
    }
    assert_eq!(hazard(&after(&[(1, 0, 404), (2, 0, 400)])), None);
    assert_eq!(hazard(&after(&[(READ, 0, 503)])), None);
}

#[test]
fn after_a_backoff_a_retry_may_have_another_body_of_the_same_size() {
    for (bytes, expected) in [(100, None), (101, Some(Hazard::RequestFailed))] {
        let requests = after(&[(1, 100, 503)]);
        requests.back_off();
        start(&requests, 2, bytes).finish(head(200));
        assert_eq!(hazard(&requests), expected);
    }
}

#[test]
fn a_request_is_open_until_it_or_its_retry_is_finished() {
    let requests = Requests::default();
    let request = start(&requests, 1, 10);
    assert_eq!(hazard(&requests), Some(Hazard::RequestOpen));
    drop(request);
    assert_eq!(hazard(&requests), Some(Hazard::RequestOpen));
    start(&requests, 1, 10).finish(head(200));
    assert_eq!(hazard(&requests), None);
}

fn classified(requests: &Requests, code: &str) -> String {
    let error = SinkError::Retryable(Failure {
        code: code.into(),
        message: "".into(),
        retry_after_ms: None,
    });
    match requests.classify(error) {
        SinkError::Retryable(failure) => format!("unchanged {}", failure.code),
        SinkError::Permanent(failure) => format!("permanent {}", failure.code),
        SinkError::Unknown(failure) => format!("{} {:?}", failure.code, failure.retry_after_ms),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_exception_is_classified_by_the_responses_before_it() {
    let cases: [(&[Sent], &str); 10] = [
        (&[], "unchanged exception"),
        (&[(1, 0, 400)], "permanent http-400"),
        (&[(1, 0, 401)], "permanent http-401"),
        (&[(1, 0, 412)], "unchanged exception"),
        (&[(1, 0, 408)], "http-408 Some(7)"),
        (&[(READ, 0, 429)], "http-429 Some(7)"),
        (&[(1, 0, 0)], "no-answer None"),
        (&[(1, 0, 503), (2, 0, 400)], "http-503 Some(7)"),
        (&[(1, 0, 503), (1, 0, 400)], "permanent http-400"),
        (&[(1, 0, 404), (2, 0, 200)], "unchanged exception"),
    ];
    for (sent, expected) in cases {
        assert_eq!(classified(&after(sent), "exception"), expected, "{sent:?}");
        assert_eq!(classified(&after(sent), "own"), "unchanged own");
    }
}

#[test]
fn any_failure_after_throttling_carries_the_delay() {
    let delay = |requests: &Requests, code: &str| {
        let error = SinkError::Retryable(Failure {
            code: code.into(),
            message: "".into(),
            retry_after_ms: None,
        });
        match requests.classify(error) {
            SinkError::Retryable(failure) | SinkError::Unknown(failure) => failure.retry_after_ms,
            other => panic!("{other:?}"),
        }
    };
    for code in ["own", "exception"] {
        for (status, retry_after_ms, expected) in [
            (429, Some(7), Some(7)),
            (429, None, Some(0)),
            (503, Some(7), Some(7)),
            (503, None, None),
        ] {
            let requests = Requests::default();
            let head = ResponseHead {
                status,
                retry_after_ms,
            };
            start(&requests, 1, 0).finish(Some(head));
            drop(start(&requests, 2, 0));
            assert_eq!(delay(&requests, code), expected, "{status}");
        }
        let requests = after(&[(1, 0, 429)]);
        start(&requests, 2, 0).rate_limited(9000);
        assert_eq!(delay(&requests, code), Some(9000));
        assert_eq!(delay(&after(&[(1, 0, 429), (1, 0, 200)]), code), None);
        assert_eq!(delay(&after(&[(1, 0, 429), (2, 0, 0)]), code), None);
    }
}

#[test]
fn concurrent_requests_do_not_hide_a_client_error() {
    let requests = Requests::default();
    let [refused, accepted, dropped] = [1, 2, 3].map(|content| start(&requests, content, 0));
    refused.finish(head(400));
    accepted.finish(head(200));
    drop(dropped);
    assert_eq!(classified(&requests, "exception"), "permanent http-400");
}
