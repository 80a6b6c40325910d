//! The bodies of injected responses, as real servers send them.

use mz_sink_sandbox::interpose::Call;
use serde_json::{Value, json};

use crate::fault::Fault;

type Headers = &'static [(&'static str, &'static str)];

/// Headers and a body.
pub(crate) type Body = (Headers, String);

/// Elasticsearch's clients refuse a 200 without the second header, before the sink sees its items.
const JSON: Headers = &[
    ("content-type", "application/json"),
    ("x-elastic-product", "Elasticsearch"),
];

/// A scenario's own response with status 200, for requests whose path ends with `path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ItemError {
    pub(crate) path: String,
    pub(crate) body: String,
}

/// The body with which `fault` answers `call`. `None` if it injects no HTTP response there.
pub(crate) fn body(fault: Fault, call: Call<'_>, custom: &[ItemError]) -> Option<Body> {
    let Call::Http { method, url, body } = call else {
        return None;
    };
    let error = |kind: &str, message: &str| {
        let error = json!({ "error": { "type": kind, "message": message }, "message": message });
        Some((JSON, error.to_string()))
    };
    match fault {
        Fault::Throttled => error("rate_limit_exceeded", "Too many requests"),
        Fault::Unavailable => error("service_unavailable", "Try again later"),
        Fault::Unauthorized => error("unauthorized", "The API key has expired"),
        Fault::BadGateway => {
            let page = "<html><head><title>502 Bad Gateway</title></head>\r\n\
                        <body><center><h1>502 Bad Gateway</h1></center></body></html>\r\n";
            Some((&[("content-type", "text/html")], page.into()))
        }
        Fault::ItemError if method != "GET" => {
            let url = url.split('?').next().unwrap_or(url);
            match custom.iter().find(|custom| url.ends_with(&custom.path)) {
                Some(custom) => Some((JSON, custom.body.clone())),
                None => item_errors(url, body).map(|body| (JSON, body)),
            }
        }
        _ => None,
    }
}

/// A response in which each item has failed, if the request is for a known API that reports such
/// failures with status 200. Other targets never respond like this, so their sinks need not check.
fn item_errors(url: &str, body: &[u8]) -> Option<String> {
    let (host, path) = url.split_once("://")?.1.split_once('/')?;
    let lines = || {
        body.split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
    };
    let request = || serde_json::from_slice::<Value>(body).ok();
    let response = if path.rsplit('/').next() == Some("_bulk") {
        elasticsearch(lines())?
    } else if path.ends_with("/documents/import") {
        let typesense = r#"{"success":false,"code":503,"error":"Not Ready or Lagging"}"#;
        return Some(vec![typesense; lines().count()].join("\n"));
    } else if path.ends_with("/insertAll") {
        let rows = 0..request()?["rows"].as_array()?.len();
        let rows = rows.map(|at| json!({ "index": at, "errors": [{ "reason": "backendError" }] }));
        json!({ "kind": "bigquery#tableDataInsertAllResponse", "insertErrors": Value::from_iter(rows) })
    } else if host == "slack.com" && path.starts_with("api/") {
        json!({ "ok": false, "error": "service_unavailable" })
    } else if path.is_empty() {
        aws(&request()?)?
    } else {
        return None;
    };
    Some(response.to_string())
}

fn elasticsearch<'a>(mut lines: impl Iterator<Item = &'a [u8]>) -> Option<Value> {
    let mut items = Vec::new();
    while let Some(line) = lines.next() {
        let line: Value = serde_json::from_slice(line).ok()?;
        let (action, target) = line.as_object()?.iter().next()?;
        if action != "delete" {
            lines.next()?;
        }
        items.push(json!({ action: {
            "_index": target["_index"], "_id": target["_id"], "status": 429,
            "error": { "type": "es_rejected_execution_exception", "reason": "the queue is full" },
        }}));
    }
    Some(json!({ "took": 1, "errors": true, "items": items }))
}

/// The batch operations of DynamoDB, Firehose, Kinesis and SQS, which all post to the root.
fn aws(request: &Value) -> Option<Value> {
    let has = |member: &str| request.get(member).is_some();
    let records = |code: &str| {
        let error = json!({ "ErrorCode": code, "ErrorMessage": "Slow down." });
        Some(vec![error; request["Records"].as_array()?.len()])
    };
    if let Some(tables) = request["RequestItems"].as_object() {
        let is_write = tables.values().all(Value::is_array);
        is_write.then(|| json!({ "UnprocessedItems": tables }))
    } else if has("DeliveryStreamName") {
        let records = records("ServiceUnavailableException")?;
        Some(json!({ "FailedPutCount": records.len(), "RequestResponses": records }))
    } else if has("StreamName") || has("StreamARN") {
        let records = records("ProvisionedThroughputExceededException")?;
        Some(json!({ "FailedRecordCount": records.len(), "Records": records }))
    } else if has("QueueUrl") {
        let entries = request["Entries"].as_array()?.iter();
        let failed = entries.map(
            |entry| json!({ "Id": entry["Id"], "SenderFault": false, "Code": "InternalError" }),
        );
        Some(json!({ "Successful": [], "Failed": Value::from_iter(failed) }))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(url: &str, request: &str) -> Option<String> {
        let call = Call::Http {
            method: "POST",
            url,
            body: request.as_bytes(),
        };
        let custom = ItemError {
            path: "/mine".into(),
            body: r#"{"failed":1}"#.into(),
        };
        body(Fault::ItemError, call, &[custom]).map(|(_, body)| body)
    }

    #[test]
    fn known_bulk_apis_get_an_error_for_each_item() {
        let bulk = "{\"delete\":{\"_id\":\"a\"}}\n{\"index\":{\"_id\":\"b\"}}\n{\"delete\":1}\n";
        let sqs = r#"{"QueueUrl":"q","Entries":[{"Id":"a"},{"Id":"b"}]}"#;
        let kinesis = r#"{"StreamName":"s","Records":[{},{}]}"#;
        let firehose = r#"{"DeliveryStreamName":"s","Records":[{},{}]}"#;
        let dynamodb = r#"{"RequestItems":{"t":[{"PutRequest":{}},{"PutRequest":{}}]}}"#;
        for (path, request, item) in [
            ("i/_bulk?refresh=true", bulk, r#""status":429"#),
            ("collections/c/documents/import", "{}\n{}", "false"),
            ("tables/t/insertAll", r#"{"rows":[{},{}]}"#, "backendError"),
            ("", sqs, "InternalError"),
            ("", kinesis, "ErrorCode"),
            ("", firehose, "ErrorCode"),
            ("", dynamodb, "PutRequest"),
        ] {
            let response = response(&format!("https://h/{path}"), request).expect(request);
            assert_eq!(response.matches(item).count(), 2, "{response}");
        }
        let slack = response("https://slack.com/api/chat.postMessage", "{}");
        assert!(slack.is_some_and(|body| body.contains(r#""ok":false"#)));
        let custom = response("https://h/mine?a=b", "");
        assert_eq!(custom.as_deref(), Some(r#"{"failed":1}"#));
    }

    #[test]
    fn other_apis_never_get_one() {
        for (path, request) in [
            ("", r#"{"Records":[{}]}"#),
            ("", r#"{"RequestItems":{"t":{"Keys":[]}}}"#),
            ("api/events", "{}"),
            ("_bulk", "compressed"),
        ] {
            assert_eq!(response(&format!("https://h/{path}"), request), None);
        }
    }
}
