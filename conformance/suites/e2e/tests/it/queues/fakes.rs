//! The fakes refuse what the services refuse. Otherwise the other tests would prove little.

use serde_json::{Value, json};

use super::{FIFO, STANDARD, Site, TOPIC};

/// Posts a request, and checks that its response contains `expected` and that nothing is stored.
async fn assert_refused(site: &Site, path: &str, body: Value, is_signed: bool, expected: &str) {
    let client = reqwest::Client::builder().tls_certs_only([]).no_proxy();
    let mut request = (client.build().unwrap())
        .post(site.server.url() + path)
        .header("content-type", "application/x-amz-json-1.0")
        .header("x-amz-target", "AmazonSQS.SendMessageBatch")
        .header("x-amz-date", "20260101T000000Z");
    if is_signed {
        request = request.header(
            "authorization",
            "AWS4-HMAC-SHA256 Credential=a/b/c/sqs/aws4_request",
        );
    }
    let response = request.body(body.to_string()).send().await.unwrap();
    let response = response.text().await.unwrap();
    assert!(response.contains(expected), "{expected}: {response}");
    assert_eq!(site.messages(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sqs_fake_enforces_the_documented_limits() {
    let entry = |id: &str, field: &str, value: Value| {
        let mut entry = json!({
            "Id": id, "MessageBody": "b", "MessageGroupId": "g", "MessageDeduplicationId": id,
        });
        entry[field] = value;
        entry
    };
    let body = |id: &str, text: &str| entry(id, "MessageBody", text.into());
    let one = |field, value| vec![entry("a", field, value)];
    let half = "x".repeat((1 << 19) + 1);
    let attribute = json!({ "a": { "DataType": "String", "StringValue": half } });
    let site = Site::new(FIFO).await;
    let url = site.server.create(site.queue);
    for (entries, expected) in [
        (vec![], "EmptyBatchRequest"),
        (
            (0..11).map(|id| body(&id.to_string(), "b")).collect(),
            "TooManyEntries",
        ),
        (
            vec![body("a", &half), entry("b", "MessageAttributes", attribute)],
            "BatchRequestTooLong",
        ),
        (vec![body("a", "b"); 2], "BatchEntryIdsNotDistinct"),
        (vec![body("a.b", "b")], "InvalidBatchEntryId"),
        (vec![body("a", "\u{ffff}")], "InvalidMessageContents"),
        (one("MessageGroupId", Value::Null), "MissingParameter"),
        (one("MessageGroupId", "a b".into()), "InvalidParameterValue"),
        (
            one("MessageDeduplicationId", Value::Null),
            "InvalidParameterValue",
        ),
        (
            one("MessageDeduplicationId", "x".repeat(129).into()),
            "InvalidParameterValue",
        ),
    ] {
        let batch = json!({ "QueueUrl": url, "Entries": entries });
        assert_refused(&site, "/", batch, true, expected).await;
    }
    for (url, is_signed, expected) in [
        (url.clone(), false, "MissingAuthenticationToken"),
        (url + "x", true, "QueueDoesNotExist"),
        (
            site.server.create(STANDARD.1),
            true,
            "standard queue refuses",
        ),
    ] {
        let batch = json!({ "QueueUrl": url, "Entries": [body("a", "b")] });
        assert_refused(&site, "/", batch, is_signed, expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pubsub_fake_enforces_the_documented_limits() {
    let keyed = |key: &str| json!({ "data": "YQ==", "orderingKey": key });
    let long = "x".repeat(1025);
    let site = Site::new(TOPIC).await;
    let path = site.service.path(site.queue) + ":publish";
    for (messages, expected) in [
        (vec![], "1 to 1000"),
        (vec![keyed("a"); 1001], "1 to 1000"),
        (vec![keyed("a"), keyed("b")], "FAILED_PRECONDITION"),
        (vec![keyed(&long)], "ordering key is too long"),
        (vec![json!({})], "needs data"),
        (vec![json!({ "attributes": { "a": long } })], "too long"),
        (
            vec![json!({ "attributes": { "googx": "a" } })],
            "invalid key",
        ),
        (
            vec![json!({ "data": "x".repeat(10_000_000) })],
            "larger than",
        ),
    ] {
        assert_refused(
            &site,
            &path,
            json!({ "messages": messages }),
            false,
            expected,
        )
        .await;
    }
}
