//! Tests the embeddings client against the API dialects and failures of real services.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::cell::Cell;

use mz_sink_guest::embeddings::{
    Embedded, Embedder, EmbeddingQueue, Event, Transform, check_service,
};
use mz_sink_guest::{Column, ColumnType, Error, HttpError, Request, Response, View};
use serde_json::{Value, json};

type Reply = (u16, Value);

const TEXTS: [&str; 6] = ["a", "bb", "ccc", "overlong", "dddd", "e"];
const LENGTHS: [usize; 6] = [1, 2, 3, 8, 4, 1];

fn transform() -> Transform {
    let settings = json!({
        "attribute": "v", "sources": ["t"], "endpoint": "https://e.test", "model": "m", "dimensions": 2,
    });
    serde_json::from_value(settings).unwrap()
}

fn host(service: impl Fn(&Value) -> Reply) -> impl Fn(Request) -> Result<Response, HttpError> {
    move |request| {
        let (status, body) = service(&serde_json::from_slice(&request.body).unwrap());
        Ok(Response {
            status,
            headers: Vec::new(),
            // Python writes NaN without quotes.
            body: body.to_string().replace(r#""bare NaN""#, "NaN").into(),
        })
    }
}

/// Returns a successful embeddings response. Each input text gets a vector filled with the length
/// of that text.
fn vectors(request: &Value, size: u64) -> Reply {
    let item = |(index, text): (usize, &Value)| {
        let embedding = vec![text.as_str().unwrap().len(); size as usize];
        json!({ "index": index, "embedding": embedding })
    };
    let texts = request["input"].as_array().unwrap();
    let data: Value = texts.iter().enumerate().map(item).collect();
    (200, json!({ "data": data }))
}

/// Embeds [`TEXTS`], and returns the first element of each vector, or 0 for a rejected text.
fn embed(service: impl Fn(&Value) -> Reply) -> Result<Vec<usize>, Error> {
    let view = View {
        name: "view".into(),
        columns: vec![Column {
            name: "t".into(),
            ty: ColumnType::Text,
            nullable: true,
        }],
        key: vec![0],
    };
    let embedders = Embedder::of_view(&[transform()], &view)?;
    let host = host(service);
    let mut queue = EmbeddingQueue::new(&host, 1, 1);
    for (index, text) in TEXTS.into_iter().enumerate() {
        queue.push(&embedders[0], text.into(), index);
    }
    queue.seal();
    let mut results: Vec<(usize, Embedded)> = Vec::new();
    while let Some(event) = queue.wait()? {
        if let Event::Embedded(_, embedded) = event {
            results.extend(embedded);
        }
    }
    results.sort_by_key(|(index, _)| *index);
    let first = |(_, result)| match result {
        Embedded::Vector(numbers) => numbers[0] as usize,
        Embedded::Refused(_) => 0,
    };
    Ok(results.into_iter().map(first).collect())
}

fn gemini(request: &Value) -> Reply {
    let (status, mut body) = vectors(request, request["dimensions"].as_u64().unwrap_or(3));
    body["data"][0].as_object_mut().unwrap().remove("index");
    body["data"].as_array_mut().unwrap().reverse();
    (status, body)
}

fn voyage(request: &Value) -> Reply {
    if request["encoding_format"] == "float" || request.get("dimensions").is_some() {
        return (400, json!({ "detail": "not supported by our API" }));
    }
    vectors(request, request["output_dimension"].as_u64().unwrap_or(3))
}

fn without_indexes(request: &Value) -> Reply {
    let (status, mut body) = vectors(request, request["output_dimension"].as_u64().unwrap_or(3));
    for item in body["data"].as_array_mut().unwrap() {
        item.as_object_mut().unwrap().remove("index");
    }
    (status, body)
}

#[test]
fn each_dialect_passes_the_check_and_gives_each_text_its_vector() {
    for service in [gemini, voyage, without_indexes] {
        assert_eq!(check_service(&host(service), &transform()), Ok(()));
        assert_eq!(embed(service).unwrap(), LENGTHS);
    }
}

#[test]
fn a_text_that_always_gets_500_is_isolated_but_a_gateway_error_rejects_none() {
    let failing = |status, message: &str| {
        embed(|request| {
            if request.to_string().contains("overlong") {
                (status, json!({ "error": { "message": message } }))
            } else {
                vectors(request, 2)
            }
        })
    };
    for message in ["input is too large to process", "internal error"] {
        assert_eq!(failing(500, message).unwrap(), [1, 2, 3, 0, 4, 1]);
    }
    for status in [502, 503, 504] {
        assert!(matches!(failing(status, ""), Err(Error::Retryable(_))));
    }
}

#[test]
fn a_vector_that_is_not_finite_rejects_its_text_unless_every_text_gets_one() {
    for number in [
        json!(null),
        json!("bare NaN"),
        json!("-Infinity"),
        json!(1e39),
    ] {
        let broken_by = |text: &str| {
            embed(|request| {
                let (status, mut body) = vectors(request, 2);
                if request.to_string().contains(text) {
                    body["data"][0]["embedding"][1] = number.clone();
                }
                (status, body)
            })
        };
        assert_eq!(broken_by("overlong").unwrap(), [1, 2, 3, 0, 4, 1]);
        assert!(matches!(broken_by(""), Err(Error::Retryable(_))));
    }
}

#[test]
fn a_content_filter_rejects_its_text_but_a_wrong_key_rejects_none() {
    let forbidding = |forbids: &dyn Fn(u32, bool) -> bool| {
        let requests = Cell::new(0);
        embed(|request| {
            let is_filtered = request.to_string().contains("overlong");
            if forbids(requests.replace(requests.get() + 1), is_filtered) {
                (403, json!({}))
            } else {
                vectors(request, 2)
            }
        })
    };
    assert_eq!(
        forbidding(&|_, is_filtered| is_filtered).unwrap(),
        [1, 2, 3, 0, 4, 1]
    );
    let is_unauthorized =
        |error| matches!(error, Error::Permanent(why) if why.code == "embeddings-unauthorized");
    for n in 0..12 {
        let revoked = forbidding(&|request, is_filtered| is_filtered || request >= n);
        assert!(revoked.is_err_and(is_unauthorized), "{n}");
        let on_one_backend = forbidding(&|request, _| request % (n + 2) == 1);
        assert!(
            on_one_backend.map_or_else(is_unauthorized, |lengths| lengths == LENGTHS),
            "{n}"
        );
    }
}

#[test]
fn an_outage_or_a_broken_backend_rejects_no_text() {
    let flaky = |fails: &dyn Fn(u32) -> bool| {
        let requests = Cell::new(0);
        embed(|request| {
            if fails(requests.replace(requests.get() + 1)) {
                (500, json!({}))
            } else {
                vectors(request, 2)
            }
        })
    };
    for n in 2..12 {
        assert_eq!(flaky(&|request| request < n).unwrap(), LENGTHS);
        assert_eq!(flaky(&|request| request % n == 0).unwrap(), LENGTHS);
    }
    assert!(matches!(
        flaky(&|request| request > 0),
        Err(Error::Retryable(_))
    ));
}

#[test]
fn the_check_reports_what_would_stop_a_run_without_retrying() {
    for (status, body, expected, requests) in [
        (400, json!({ "error": "no model" }), "no model", 1),
        (402, json!({}), "has no credit", 1),
        (401, json!({ "error": "canary" }), "api-key", 1),
        (501, json!({ "error": "disabled" }), "501 (disabled)", 1),
        (200, json!({}), "without embeddings", 1),
        (
            200,
            json!({ "data": [{ "embedding": [1] }] }),
            "1 dimensions",
            3,
        ),
    ] {
        let sent = Cell::new(0);
        let host = host(|_| {
            sent.update(|n| n + 1);
            (status, body.clone())
        });
        let error = check_service(&host, &transform()).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("canary"),
            "{error}"
        );
        assert_eq!(sent.get(), requests, "{error}");
    }
}

#[test]
fn an_account_without_credit_is_reported_at_once() {
    let quota = json!({ "error": { "code": "insufficient_quota", "message": "canary" } });
    let limit = json!({ "error": { "code": "billing_hard_limit_reached" } });
    for reply in [(429, quota), (400, limit), (402, json!({}))] {
        let requests = Cell::new(0);
        let outcome = embed(|request| match requests.replace(requests.get() + 1) {
            0 => vectors(request, 2),
            _ => reply.clone(),
        });
        let Err(Error::Permanent(failure)) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!(
            (&*failure.code, requests.get()),
            ("embeddings-no-credit", 2)
        );
        assert!(!failure.message.contains("canary"), "{failure}");
    }
}

#[test]
fn a_service_that_begins_to_refuse_every_text_rejects_none() {
    let requests = Cell::new(0);
    let outcome = embed(|request| match requests.replace(requests.get() + 1) {
        0 => vectors(request, 2),
        _ => (400, json!({ "error": "no such model" })),
    });
    let error = outcome.unwrap_err().to_string();
    assert!(
        error.contains("(no such model), even for a test text"),
        "{error}"
    );
}
