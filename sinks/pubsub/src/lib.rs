//! Publishes each change of a view to a Google Cloud Pub/Sub topic, with the REST API.
//!
//! This crate has the wire format. Order, batching and retries are in [`mz_sink_guest::queue`].

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mz_sink_guest::delivery::Snapshot;
use mz_sink_guest::event_format::{Change, EventFormat};
use mz_sink_guest::json_text::push_quoted;
use mz_sink_guest::queue::{
    Limits, Message, Metadata, MetadataRules, MetadataSettings, Options, Outcome, Outcomes,
    Packing, Queue, TextRule, key_digest, split_url,
};
use mz_sink_guest::wording::{invalid, warning};
use mz_sink_guest::{Error, Failure, Http, HttpError, Request, Response, Result};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

#[cfg(test)]
mod tests;

const PERMISSION: &str = "pubsub.topics.publish";

/// Settings of the Pub/Sub sink.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:singleton-key" = true))]
#[schemars(extend("mz:typed-values" = true))]
#[schemars(extend("mz:schema-changes" = true, "mz:replays-snapshots" = true))]
#[schemars(extend("mz:tracks-progress" = true, "mz:diagnoses-runs" = true))]
#[schemars(extend("mz:omits-first-snapshots" = { "snapshot": "ignore" }))]
#[schemars(extend("mz:previous-rows" = { "event_format": ["before-after", "debezium", "cloudevents"] }))]
pub struct Settings {
    /// The topic, as `projects/PROJECT/topics/TOPIC`.
    topic: String,
    /// The server. A regional one, such as `https://europe-west1-pubsub.googleapis.com`, keeps the order
    /// of messages wherever the sink runs.
    #[serde(default = "default_endpoint")]
    #[schemars(extend("mz:grant" = {
        "method": "POST", "path": "/v1/<topic>:publish",
        "headers": { "authorization": "{{sign:<signing>}}" },
    }))]
    endpoint: String,
    /// The name of the signing rule. `google` refers to `[signing.google]`. Omit it for the emulator.
    signing: Option<String>,
    /// The number of ordering keys over which the keys of each view are spread. With 0, each key has its
    /// own, which takes a request for each key.
    #[serde(default = "default_ordering_keys")]
    ordering_keys: u32,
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
    /// The ordering key, with columns in braces, such as `{customer_id}`. It overrides `ordering_keys`.
    ordering_key: Option<String>,
    /// Set by the host to the value of `source.envelope`.
    #[schemars(extend("readOnly" = true))]
    source_envelope: Option<String>,
}

fn default_endpoint() -> String {
    "https://pubsub.googleapis.com".into()
}

fn default_ordering_keys() -> u32 {
    32
}

fn default_in_flight() -> NonZeroUsize {
    const { NonZeroUsize::new(16).expect("not zero") }
}

/// Whether this is the resource name of a topic, and cannot change the meaning of a URL.
fn is_topic(name: &str) -> bool {
    let is_id = |id: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.~+%:".contains(c);
        id.starts_with(|c: char| c.is_ascii_alphanumeric()) && id.chars().all(is_allowed)
    };
    let parts: Vec<_> = name.split('/').collect();
    matches!(parts[..], ["projects", project, "topics", topic] if is_id(project) && is_id(topic))
}

impl Settings {
    /// A request to the topic whose body has one array.
    fn call(&self, method: &str, array: &str, elements: &str) -> Request {
        let endpoint = self.endpoint.trim_end_matches('/');
        let topic = self.topic.replace('%', "%25");
        let request = Request {
            body: [r#"{""#, array, r#"":["#, elements, "]}"].concat().into(),
            ..Request::new("POST", format!("{endpoint}/v1/{topic}:{method}"))
        }
        .header("content-type", "application/json");
        match &self.signing {
            Some(rule) => request.header("authorization", format!("{{{{sign:{rule}}}}}")),
            None => request,
        }
    }

    /// Subscribers rely on the order within a key across restarts, so its derivation must never
    /// change.
    fn derived_ordering_key(&self, change: &Change) -> String {
        let view = &change.view.name;
        let digest = key_digest(change);
        let hash = u64::from_be_bytes(std::array::from_fn(|index| digest[index]));
        match hash.checked_rem(self.ordering_keys.into()) {
            Some(bucket) => format!("{view}/{bucket}"),
            None => format!("{view}/{hash:016x}"),
        }
    }

    /// Interprets an error response. Only an error about size rejects a message.
    fn failure(&self, response: &Response) -> Outcome {
        let body: Value = response.json().unwrap_or_default();
        // The server's message may quote the published data.
        let message = body["error"]["message"].as_str().unwrap_or_default();
        let status = response.status;
        let failure = |code: &str| {
            Failure::new(code, format!("Pub/Sub responded with {status}"))
                .retry_after_ms(response.retry_after_ms())
        };
        let stop = |code, remedy| Outcome::Stop(failure(code).advise(remedy));
        let is_about_size = ["size exceeds the limit", "is too large"]
            .iter()
            .any(|phrase| message.contains(phrase));
        match status {
            400 if body["error"]["status"] == "FAILED_PRECONDITION" => stop(
                "failed-precondition",
                "check that the topic's KMS key is enabled and usable by Pub/Sub, and that its \
                 message storage policy allows the region of sink.endpoint",
            ),
            400 | 413 if is_about_size || status == 413 => {
                let mut why = failure("message-too-large");
                why.message += ", because the message is too large";
                Outcome::Reject(
                    why.advise("shorten or omit large columns in the view"),
                    message.into(),
                )
            }
            400 => stop(
                "request-refused",
                "check sink.topic, and that the events match the topic's schema if it has one",
            ),
            401 | 403 if self.signing.is_none() => stop(
                "unauthenticated",
                "add a signing rule of type \"google\", and set sink.signing to its name",
            ),
            // The host refreshes a token that was refused.
            401 => Outcome::Retry(
                failure("unauthenticated")
                    .advise("check the identity of the signing rule, and the system clock"),
            ),
            403 => stop(
                "access-denied",
                "grant roles/pubsub.publisher on the topic, and enable the Pub/Sub API in its \
                 project",
            ),
            404 => stop(
                "topic-not-found",
                "create the topic, or correct sink.topic and sink.endpoint",
            ),
            429 => Outcome::Retry(failure("throttled")),
            // 409 is ABORTED and 499 is CANCELLED, which Google's clients retry too.
            408 | 409 | 425 | 499.. => Outcome::Retry(failure("unavailable")),
            _ => stop("request-refused", "check sink.endpoint"),
        }
    }

    /// Asks whether the caller may publish, which itself needs no permission.
    fn test_permission(&self, host: &impl Http) -> Result<Vec<Failure>> {
        let unconfirmed = |remedy: &str| {
            Ok(vec![warning(
                format!("cannot confirm {PERMISSION}"),
                remedy,
            )])
        };
        let request = self.call(
            "testIamPermissions",
            "permissions",
            &format!("{PERMISSION:?}"),
        );
        let url = request.url.clone();
        let response = match host.send(request) {
            Err(HttpError::Denied(_)) => {
                return unconfirmed(&format!(
                    "add {url} to grants.http and to the signing rule's hosts"
                ));
            }
            response => response?,
        };
        let body: Value = response.json().unwrap_or_default();
        let mut granted = body["permissions"].as_array().into_iter().flatten();
        match response.status {
            200 if granted.any(|permission| permission == PERMISSION) => Ok(Vec::new()),
            200 => Err(Error::permanent(
                "access-denied",
                format!("the topic does not exist, or the caller lacks {PERMISSION}"),
            )
            .advise("check sink.topic, and grant roles/pubsub.publisher on the topic")),
            501 => unconfirmed("remove sink.signing if the server is an emulator"),
            _ => self.failure(&response).into_result().map(|()| Vec::new()),
        }
    }
}

impl Queue for Settings {
    const NAME: &str = "pubsub";
    /// "Pub/Sub quotas and limits" allows 1,000 messages and 10 MB in a request, and 1 MB/s for an
    /// ordering key. Sizes are those of the JSON, which is larger than what Pub/Sub stores.
    const LIMITS: Limits = Limits {
        packing: Packing::SingleGroup,
        request_messages: 1000,
        request_bytes: 1_000_000,
        message_bytes: 10_000_000 - r#"{"messages":[]}"#.len(),
    };
    /// The sizes and the count are also from "Pub/Sub quotas and limits".
    const METADATA: MetadataRules = MetadataRules {
        group_setting: "sink.ordering_key",
        own_attributes: &["view", "op", "idempotency_key", "content-type"],
        max_attributes: 100,
        name: TextRule {
            accepts: |name| (1..=256).contains(&name.len()) && !name.starts_with("goog"),
            wording: "a name has 1 to 256 bytes, and does not begin with `goog`",
        },
        value: TextRule {
            accepts: |value| value.len() <= 1024,
            wording: "an attribute has at most 1,024 bytes",
        },
        group: TextRule {
            accepts: |key| (1..=1024).contains(&key.len()),
            wording: "an ordering key has 1 to 1,024 bytes",
        },
    };

    fn options(&self) -> Result<Options> {
        if !is_topic(&self.topic) {
            return Err(
                invalid("sink.topic is invalid").advise("set it to projects/PROJECT/topics/TOPIC")
            );
        }
        if !matches!(split_url(&self.endpoint), Some((_, "" | "/"))) {
            return Err(invalid("sink.endpoint is invalid").advise(
                "set it to a URL without a path, such as \
                 https://europe-west1-pubsub.googleapis.com",
            ));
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
            group: self.ordering_key.as_deref(),
            is_diff: self.source_envelope.as_deref() == Some("diff"),
        }
    }

    fn message(&self, change: &Change, body: String, metadata: &Metadata<'_>) -> Result<Message> {
        let group = metadata.group.clone();
        let group = group.unwrap_or_else(|| self.derived_ordering_key(change));
        let view = &change.view.name;
        let op = change.op.name();
        let key = &change.idempotency_key;
        let view = serde_json::to_string(view)?;
        let ordering_key = serde_json::to_string(&group)?;
        // Without this attribute, the CloudEvents binding reads the message in binary mode.
        let content_type = match self.event_format {
            EventFormat::Cloudevents => r#","content-type":"application/cloudevents+json""#,
            _ => "",
        };
        let mut added = String::new();
        for (name, value) in &metadata.attributes {
            added.push(',');
            push_quoted(name, &mut added);
            added.push(':');
            push_quoted(value, &mut added);
        }
        let mut entry = format!(
            r#"{{"attributes":{{"view":{view},"op":"{op}","idempotency_key":"{key}"{content_type}{added}}},"orderingKey":{ordering_key},"data":""#
        );
        entry.reserve_exact(body.len().div_ceil(3) * 4 + 2);
        STANDARD.encode_string(body, &mut entry);
        entry.push_str(r#""}"#);
        let size = entry.len();
        Ok(Message { group, entry, size })
    }

    fn request(&self, entries: &str) -> Request {
        self.call("publish", "messages", entries)
    }

    fn outcomes(&self, response: &Response, positions: &[u64]) -> Outcomes {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Published {
            message_ids: Vec<IgnoredAny>,
        }
        let is_complete = |published: Published| published.message_ids.len() == positions.len();
        Outcomes::All(match response.status {
            200..300 if response.json().is_ok_and(is_complete) => Outcome::Accepted,
            200..300 => Outcome::Retry(
                Failure::new(
                    "unconfirmed",
                    "the response does not have an id for each message",
                )
                .advise("check sink.endpoint"),
            ),
            _ => self.failure(response),
        })
    }

    fn diagnose(&self, host: &impl Http) -> Result<Vec<Failure>> {
        // A request without messages is authenticated like any other, and then refused as invalid.
        let response = host.send(self.request(""))?;
        match self.failure(&response) {
            Outcome::Stop(failure)
                if response.status == 400 && failure.code == "request-refused" => {}
            _ if response.status == 200 => {}
            outcome => outcome.into_result()?,
        }
        // Pub/Sub may refuse that request before it checks the topic. The emulator has no IAM.
        match self.signing {
            Some(_) => self.test_permission(host),
            None => Ok(Vec::new()),
        }
    }
}

mz_sink_guest::export!(
    mz_sink_guest::queue::QueueSink<mz_sink_guest::Imports, Settings>,
    Diagnose
);
