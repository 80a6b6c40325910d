//! Sends each change of a view to an Amazon SQS queue, with `SendMessageBatch` of the JSON protocol.
//!
//! This crate has the wire format. Order, batching and retries are in [`mz_sink_guest::queue`].

use std::num::NonZeroUsize;

use mz_sink_guest::delivery::Snapshot;
use mz_sink_guest::event_format::{Change, EventFormat};
use mz_sink_guest::queue::{
    Limits, Message, Options, Outcomes, Packing, Queue, key_digest, split_url,
};
use mz_sink_guest::wording::warning;
use mz_sink_guest::{Error, Failure, Http, Request, Response, Result};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::response::ServiceError;

mod response;
#[cfg(test)]
mod tests;

/// The limit for one message and for a batch, from the API reference of `SendMessageBatch`.
const MAX_BYTES: usize = 1 << 20;

/// Settings of the SQS sink.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:singleton-key" = true))]
#[schemars(extend("mz:typed-values" = true))]
#[schemars(extend("mz:schema-changes" = true, "mz:replays-snapshots" = true))]
#[schemars(extend("mz:tracks-progress" = true, "mz:diagnoses-runs" = true))]
#[schemars(extend("mz:omits-first-snapshots" = { "snapshot": "ignore" }))]
#[schemars(extend("mz:previous-rows" = { "event_format": ["before-after", "debezium", "cloudevents"] }))]
pub struct Settings {
    /// The URL of the queue, such as `https://sqs.eu-west-1.amazonaws.com/123456789012/orders.fifo`.
    #[schemars(extend("mz:grant" = {
        "method": "POST", "path": "/",
        "headers": { "x-amz-target": "AmazonSQS.SendMessageBatch", "authorization": "{{sign:<signing>}}" },
    }))]
    queue_url: String,
    /// The name of the signing rule. `aws` refers to `[signing.aws]`.
    #[serde(default = "default_signing")]
    signing: String,
    /// Whether the rows of each view's first snapshot become messages.
    #[serde(default)]
    #[schemars(extend("default" = "send"))]
    snapshot: Snapshot,
    /// What a message says about a change. All formats but `plain` have the previous row.
    #[serde(default)]
    #[schemars(extend("default" = "plain"))]
    event_format: EventFormat,
    /// The number of concurrent requests. `limits.http_in_flight` must allow as many.
    #[serde(default = "default_in_flight")]
    #[schemars(range(min = 1, max = 100), extend("mz:affects" = "nothing"))]
    in_flight: NonZeroUsize,
    /// An event with more bytes of JSON becomes a dead letter. By default, only the service's limit applies.
    #[schemars(range(min = 1))]
    max_bytes: Option<usize>,
}

fn default_signing() -> String {
    "aws".into()
}

fn default_in_flight() -> NonZeroUsize {
    const { NonZeroUsize::new(16).expect("not zero") }
}

impl Settings {
    /// SQS requires this suffix for FIFO queues, and forbids it for others.
    fn is_fifo(&self) -> bool {
        self.queue_url.ends_with(".fifo")
    }

    /// A request whose body has the queue's URL and one array.
    fn call(&self, action: &str, array: &str, elements: &str) -> Request {
        let (origin, _) = split_url(&self.queue_url).unwrap_or_default();
        // `options` has checked that the URL needs no escaping.
        let url = &self.queue_url;
        let body = [
            r#"{"QueueUrl":""#,
            url,
            r#"",""#,
            array,
            r#"":["#,
            elements,
            "]}",
        ];
        Request {
            body: body.concat().into(),
            ..Request::new("POST", format!("{origin}/"))
        }
        .header("content-type", "application/x-amz-json-1.0")
        .header("x-amz-target", format!("AmazonSQS.{action}"))
        .header("authorization", format!("{{{{sign:{}}}}}", self.signing))
    }
}

impl Queue for Settings {
    const NAME: &str = "sqs";
    const LIMITS: Limits = Limits {
        packing: Packing::DistinctGroups,
        request_messages: 10,
        request_bytes: MAX_BYTES,
        message_bytes: MAX_BYTES,
    };

    fn options(&self) -> Result<Options> {
        if split_url(&self.queue_url).is_none_or(|(_, path)| path.is_empty() || path.ends_with('/'))
        {
            return Err(
                Error::permanent("invalid-config", "sink.queue_url is not a queue's URL")
                    .advise("set it to https://sqs.REGION.amazonaws.com/ACCOUNT/NAME"),
            );
        }
        Ok(Options {
            event_format: self.event_format,
            snapshot: self.snapshot,
            in_flight: self.in_flight,
            max_bytes: self.max_bytes,
        })
    }

    fn message(&self, change: &Change, mut body: String) -> Result<Message> {
        // SQS refuses these two and most control characters, which JSON has escaped already.
        for (character, escape) in [("\u{fffe}", r"\ufffe"), ("\u{ffff}", r"\uffff")] {
            if body.contains(character) {
                body = body.replace(character, escape);
            }
        }
        let id = change.position;
        let view = &change.view.name;
        let op = change.op.name();
        let key = &change.idempotency_key;
        let attributes = ["view", view, "op", op, "idempotency_key", key];
        let size = body.len() + attributes.map(str::len).iter().sum::<usize>() + 3 * "String".len();
        // A standard queue keeps no order, so a view without a key need not be sent row by row.
        let group = if self.is_fifo() || !change.view.key.is_empty() {
            hex::encode(key_digest(change))
        } else {
            key.clone()
        };
        let fifo = if self.is_fifo() {
            format!(r#","MessageGroupId":"{group}","MessageDeduplicationId":"{key}""#)
        } else {
            String::new()
        };
        let body = serde_json::to_string(&body)?;
        let view = serde_json::to_string(view)?;
        let string = r#""DataType":"String","StringValue""#;
        let entry = format!(
            r#"{{"Id":"{id}","MessageBody":{body},"MessageAttributes":{{"view":{{{string}:{view}}},"op":{{{string}:"{op}"}},"idempotency_key":{{{string}:"{key}"}}}}{fifo}}}"#
        );
        Ok(Message { group, entry, size })
    }

    fn request(&self, entries: &str) -> Request {
        self.call("SendMessageBatch", "Entries", entries)
    }

    fn outcomes(&self, response: &Response, positions: &[u64]) -> Outcomes {
        response::outcomes(response, positions)
    }

    fn diagnose(&self, host: &impl Http) -> Result<Vec<Failure>> {
        // An empty batch is authenticated like any other, and cannot send anything.
        if let Some(error) = ServiceError::of(&host.send(self.request(""))?)
            && !error.is_empty_batch()
        {
            error.outcome().into_result()?;
        }
        // SQS may refuse the empty batch before it looks for the queue.
        let look_up = self.call("GetQueueAttributes", "AttributeNames", r#""QueueArn""#);
        match ServiceError::of(&host.send(look_up)?) {
            Some(error) if error.is_access_denied() => Ok(vec![warning(
                "cannot confirm that the queue exists",
                "allow sqs:GetQueueAttributes on it",
            )]),
            Some(error) => error.outcome().into_result().map(|()| Vec::new()),
            None => Ok(Vec::new()),
        }
    }
}

mz_sink_guest::export!(
    mz_sink_guest::queue::QueueSink<mz_sink_guest::Imports, Settings>,
    Diagnose
);
