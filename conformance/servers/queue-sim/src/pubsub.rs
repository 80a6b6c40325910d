//! The part of the Pub/Sub REST API that a publisher and a pulling subscriber need.
//!
//! The limits are those of "Pub/Sub quotas and limits" and of the reference of `PubsubMessage`. Like
//! Google's emulator, it needs no credentials. A message that is pulled but not acknowledged is not
//! delivered again.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use emulator::{Answer, Api, Call};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::queue::{Message, Queues};

const MAX_MESSAGES: usize = 1000;
const MAX_ATTRIBUTES: usize = 100;
const MAX_ATTRIBUTE_KEY_BYTES: usize = 256;

/// The limit of an attribute's value and of an ordering key.
const MAX_VALUE_BYTES: usize = 1024;

/// The documented 10 MB, in its strictest reading: decimal, and after Base64 encoding.
const MAX_REQUEST_BYTES: usize = 10_000_000;

pub(crate) struct PubSub {
    topics: Queues,
    subscriptions: Mutex<BTreeMap<String, Subscription>>,
}

struct Subscription {
    /// The path of its topic.
    topic: String,
    /// The position of the next message to deliver.
    next: usize,
}

/// A canonical error code and its message.
struct Error(&'static str, String);

fn invalid(message: impl ToString) -> Error {
    Error("INVALID_ARGUMENT", message.to_string())
}

fn not_found() -> Error {
    Error("NOT_FOUND", "Resource not found".into())
}

fn require(condition: bool, message: &str) -> Result<(), Error> {
    condition.then_some(()).ok_or_else(|| invalid(message))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Publish {
    messages: Vec<PubsubMessage>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct PubsubMessage {
    data: String,
    attributes: BTreeMap<String, String>,
    ordering_key: String,
}

impl Api for PubSub {
    fn route(&self, _method: &str, path: &str) -> &'static str {
        if path.ends_with(":publish") {
            "POST /v1/{topic}:publish"
        } else {
            "other"
        }
    }

    fn max_body_bytes(&self) -> usize {
        MAX_REQUEST_BYTES
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        match self.dispatch(call) {
            Ok(response) => Answer::json(200, &response),
            Err(error) => error.answer(),
        }
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        let code = match status {
            403 => "PERMISSION_DENIED",
            429 => "RESOURCE_EXHAUSTED",
            503 => "UNAVAILABLE",
            500.. => "INTERNAL",
            _ => "INVALID_ARGUMENT",
        };
        Error(code, text.into()).answer()
    }
}

impl Error {
    fn answer(self) -> Answer {
        let Self(code, message) = self;
        let status = match code {
            "PERMISSION_DENIED" => 403,
            "NOT_FOUND" => 404,
            "ALREADY_EXISTS" => 409,
            "RESOURCE_EXHAUSTED" => 429,
            "INTERNAL" => 500,
            "UNAVAILABLE" => 503,
            _ => 400,
        };
        let error = json!({ "code": status, "message": message, "status": code });
        Answer::json(status, &json!({ "error": error }))
    }
}

impl PubSub {
    pub(crate) fn new(topics: Queues) -> Self {
        Self {
            topics,
            subscriptions: Mutex::default(),
        }
    }

    fn subscriptions(&self) -> MutexGuard<'_, BTreeMap<String, Subscription>> {
        (self.subscriptions.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn dispatch(&self, call: &Call<'_>) -> Result<Value, Error> {
        let (path, verb) = call.path.rsplit_once(':').unwrap_or((call.path, ""));
        let segments: Vec<_> = path.split('/').collect();
        let ["", "v1", "projects", _, collection, _] = segments[..] else {
            return Err(not_found());
        };
        let resource = json!({ "name": path.trim_start_matches("/v1/") });
        let is_topic = self.topics.lock().contains_key(path);
        let is_subscription = self.subscriptions().contains_key(path);
        match (call.method, collection, verb) {
            ("PUT", _, "") if is_topic || is_subscription => {
                Err(Error("ALREADY_EXISTS", "Resource already exists".into()))
            }
            ("PUT", "topics", "") => {
                self.topics.lock().entry(path.into()).or_default();
                Ok(resource)
            }
            ("PUT", "subscriptions", "") => {
                self.subscribe(path, &parse(call.body)?).map(|()| resource)
            }
            ("GET", "topics", "") if is_topic => Ok(resource),
            ("POST", "topics", "publish") => self.publish(path, parse(call.body)?),
            ("POST", "topics", "testIamPermissions") if is_topic => parse(call.body),
            ("POST", "subscriptions", "pull") => self.pull(path, &parse(call.body)?),
            ("POST", "subscriptions", "acknowledge") if is_subscription => Ok(json!({})),
            _ => Err(not_found()),
        }
    }

    /// A request is accepted or refused as a whole.
    fn publish(&self, topic: &str, request: Publish) -> Result<Value, Error> {
        let mut topics = self.topics.lock();
        let topic = topics.get_mut(topic).ok_or_else(not_found)?;
        let messages = request.messages;
        require(
            (1..=MAX_MESSAGES).contains(&messages.len()),
            "a request has 1 to 1000 messages",
        )?;
        let key = &messages[0].ordering_key;
        if messages.iter().any(|message| message.ordering_key != *key) {
            let message = "all messages of a request must have the same ordering key";
            return Err(Error("FAILED_PRECONDITION", message.into()));
        }
        let messages = messages.into_iter().map(PubsubMessage::validate);
        let messages = messages.collect::<Result<Vec<_>, _>>()?.into_iter();
        let ids: Value = messages
            .map(|message| topic.push(message).to_string())
            .collect();
        Ok(json!({ "messageIds": ids }))
    }

    fn subscribe(&self, path: &str, request: &Value) -> Result<(), Error> {
        let topic = format!("/v1/{}", request["topic"].as_str().unwrap_or_default());
        let next = self
            .topics
            .lock()
            .get(&topic)
            .map(|topic| topic.messages.len());
        let next = next.ok_or_else(not_found)?;
        (self.subscriptions()).insert(path.into(), Subscription { topic, next });
        Ok(())
    }

    fn pull(&self, path: &str, request: &Value) -> Result<Value, Error> {
        let max = request["maxMessages"].as_u64().filter(|max| *max > 0);
        let max = max.ok_or_else(|| invalid("maxMessages must be positive"))?;
        let mut subscriptions = self.subscriptions();
        let subscription = subscriptions.get_mut(path).ok_or_else(not_found)?;
        let topics = self.topics.lock();
        let topic = topics.get(&subscription.topic).ok_or_else(not_found)?;
        let waiting = topic.messages.iter().enumerate().skip(subscription.next);
        let received = waiting
            .take(MAX_MESSAGES.min(max as usize))
            .map(|(id, message)| {
                json!({ "ackId": id.to_string(), "message": {
                    "messageId": id.to_string(), "data": STANDARD.encode(&message.body),
                    "attributes": message.attributes, "orderingKey": message.group,
                }})
            });
        let received: Vec<_> = received.collect();
        subscription.next += received.len();
        Ok(json!({ "receivedMessages": received }))
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(invalid)
}

impl PubsubMessage {
    fn validate(self) -> Result<Message, Error> {
        let is_empty = self.data.is_empty() && self.attributes.is_empty();
        require(!is_empty, "a message needs data or an attribute")?;
        let count = self.attributes.len();
        require(count <= MAX_ATTRIBUTES, "more than 100 attributes")?;
        for (key, value) in &self.attributes {
            require(
                (1..=MAX_ATTRIBUTE_KEY_BYTES).contains(&key.len()) && !key.starts_with("goog"),
                "an attribute has an invalid key",
            )?;
            require(value.len() <= MAX_VALUE_BYTES, "an attribute is too long")?;
        }
        let key_bytes = self.ordering_key.len();
        require(key_bytes <= MAX_VALUE_BYTES, "the ordering key is too long")?;
        Ok(Message {
            body: STANDARD.decode(self.data).map_err(invalid)?,
            attributes: self.attributes,
            group: self.ordering_key,
            deduplication_id: None,
        })
    }
}
