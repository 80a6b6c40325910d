//! Sends each change of a view to an Amazon SQS queue, with `SendMessageBatch` of the JSON protocol.
//!
//! This crate has the wire format. Order, batching and retries are in [`mz_sink_guest::queue`].

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use mz_sink_guest::delivery::Snapshot;
use mz_sink_guest::event_format::{Change, EventFormat};
use mz_sink_guest::json_text::push_quoted;
use mz_sink_guest::queue::{
    Limits, Message, Metadata, MetadataRules, MetadataSettings, Options, Outcomes, Packing, Queue,
    TextRule, key_digest, split_url,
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
    /// Further message attributes, with columns in braces, such as `{ tenant = "{tenant}" }`.
    #[serde(default)]
    attributes: BTreeMap<String, String>,
    /// The message group, with columns in braces, such as `{customer_id}`. By default, each key has its own.
    message_group: Option<String>,
    /// Set by the host to the value of `source.envelope`.
    #[schemars(extend("readOnly" = true))]
    source_envelope: Option<String>,
}

fn default_signing() -> String {
    "aws".into()
}

fn default_in_flight() -> NonZeroUsize {
    const { NonZeroUsize::new(16).expect("not zero") }
}

/// Whether `name` can be that of a message attribute, by the guide "Amazon SQS message metadata".
fn is_attribute_name(name: &str) -> bool {
    let folded = name.to_ascii_lowercase();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    name.len() <= 256
        && name.chars().all(is_allowed)
        && !name.split('.').any(str::is_empty)
        && !folded.starts_with("aws.")
        && !folded.starts_with("amazon.")
}

fn is_attribute_value(value: &str) -> bool {
    let is_refused = |c: char| {
        matches!(c, '\u{fffe}' | '\u{ffff}') || (c < ' ' && !matches!(c, '\t' | '\n' | '\r'))
    };
    !value.is_empty() && !value.contains(is_refused)
}

fn is_group(group: &str) -> bool {
    (1..=128).contains(&group.len()) && group.bytes().all(|byte| byte.is_ascii_graphic())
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
    const METADATA: MetadataRules = MetadataRules {
        group_setting: "sink.message_group",
        own_attributes: &["view", "op", "idempotency_key"],
        max_attributes: 10,
        name: TextRule {
            accepts: is_attribute_name,
            wording: "a name has up to 256 ASCII letters, digits, `_`, `-` and single inner dots, and \
                      begins with neither `AWS.` nor `Amazon.`",
        },
        value: TextRule {
            accepts: is_attribute_value,
            wording: "SQS refuses an attribute that is empty or has a control character",
        },
        group: TextRule {
            accepts: is_group,
            wording: "a message group has 1 to 128 ASCII letters, digits and punctuation marks, and \
                      no space",
        },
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

    fn metadata(&self) -> MetadataSettings<'_> {
        MetadataSettings {
            attributes: &self.attributes,
            group: self.message_group.as_deref(),
            is_diff: self.source_envelope.as_deref() == Some("diff"),
        }
    }

    fn message(
        &self,
        change: &Change,
        mut body: String,
        metadata: &Metadata<'_>,
    ) -> Result<Message> {
        // SQS refuses these two and most control characters, which JSON has escaped already.
        for (character, escape) in [("\u{fffe}", r"\ufffe"), ("\u{ffff}", r"\uffff")] {
            if body.contains(character) {
                body = body.replace(character, escape);
            }
        }
        let id = change.position;
        let key = &change.idempotency_key;
        let own = [
            ("view", change.view.name.as_str()),
            ("op", change.op.name()),
            ("idempotency_key", key),
        ];
        let added = metadata.attributes.iter();
        let added = added.map(|(name, value)| (*name, value.as_str()));
        let mut size = body.len();
        let body = serde_json::to_string(&body)?;
        let mut entry = format!(r#"{{"Id":"{id}","MessageBody":{body},"MessageAttributes":{{"#);
        for (name, value) in own.into_iter().chain(added) {
            size += name.len() + "String".len() + value.len();
            entry.extend(["\"", name, r#"":{"DataType":"String","StringValue":"#]);
            push_quoted(value, &mut entry);
            entry.push_str("},");
        }
        entry.pop();
        entry.push('}');
        let group = match &metadata.group {
            // The rows of a snapshot have no order, so they need not wait for each other.
            Some(group) if self.is_fifo() && !change.is_snapshot => group.clone(),
            // A standard queue keeps no order, so a view without a key need not be sent row by row.
            _ if !self.is_fifo() && change.view.key.is_empty() => key.clone(),
            _ => hex::encode(key_digest(change)),
        };
        if self.is_fifo() || metadata.group.is_some() {
            entry.push_str(r#","MessageGroupId":"#);
            push_quoted(metadata.group.as_ref().unwrap_or(&group), &mut entry);
        }
        if self.is_fifo() {
            entry.extend([r#","MessageDeduplicationId":""#, key, "\""]);
        }
        entry.push('}');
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
