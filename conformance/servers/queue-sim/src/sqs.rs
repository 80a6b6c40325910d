//! `SendMessageBatch` and `GetQueueAttributes` in the AWS JSON 1.0 protocol.
//!
//! The limits are those of the API reference and of "Amazon SQS message quotas". A request must have
//! a signature for SQS, but its value is not verified, and responses have no MD5 digests.

use std::collections::{BTreeMap, BTreeSet};

use emulator::{Answer, Api, Call, ItemFault};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::queue::{Message, Queue, Queues};

const MAX_ENTRIES: usize = 10;
const MAX_ATTRIBUTES: usize = 10;

/// The limit of a message and of a batch, with attributes.
const MAX_BYTES: usize = 1 << 20;

const INVALID_VALUE: &str = "InvalidParameterValue";

pub(crate) struct Sqs {
    queues: Queues,
}

/// An error code and its message.
struct Error(&'static str, String);

fn require(condition: bool, code: &'static str, message: &str) -> Result<(), Error> {
    condition
        .then_some(())
        .ok_or_else(|| Error(code, message.into()))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct SendMessageBatch {
    queue_url: String,
    #[serde(default)]
    entries: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Entry {
    id: String,
    message_body: String,
    #[serde(default)]
    message_attributes: BTreeMap<String, Attribute>,
    message_group_id: Option<String>,
    message_deduplication_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Attribute {
    data_type: String,
    string_value: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct GetQueueAttributes {
    queue_url: String,
    #[serde(default)]
    attribute_names: Vec<String>,
}

impl Api for Sqs {
    fn route(&self, _method: &str, _path: &str) -> &'static str {
        "POST /"
    }

    /// JSON escapes make a body several times as long as its messages.
    fn max_body_bytes(&self) -> usize {
        8 * MAX_BYTES
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        match self.dispatch(call) {
            Ok(response) => Answer::json(200, &response),
            Err(error) => error.answer(),
        }
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        let code = match status {
            403 => "AccessDenied",
            429 => "RequestThrottled",
            503 => "ServiceUnavailable",
            500.. => "InternalFailure",
            _ => INVALID_VALUE,
        };
        Error(code, text.into()).answer()
    }
}

impl Error {
    fn answer(self) -> Answer {
        let Self(code, message) = self;
        let status = match code {
            "AccessDenied" | "MissingAuthenticationToken" | "SignatureDoesNotMatch" => 403,
            "InternalFailure" => 500,
            "ServiceUnavailable" => 503,
            _ => 400,
        };
        let body = json!({ "__type": format!("com.amazonaws.sqs#{code}"), "message": message });
        Answer::json(status, &body)
    }
}

impl Sqs {
    pub(crate) fn new(queues: Queues) -> Self {
        Self { queues }
    }

    fn dispatch(&self, call: &Call<'_>) -> Result<Value, Error> {
        let header = |name| {
            let value = call
                .headers
                .get(name)
                .and_then(|header| header.to_str().ok());
            value.unwrap_or_default()
        };
        let authorization = header("authorization");
        require(
            authorization.starts_with("AWS4-HMAC-SHA256 ") && !header("x-amz-date").is_empty(),
            "MissingAuthenticationToken",
            "the request is not signed",
        )?;
        require(
            authorization.contains("/sqs/aws4_request"),
            "SignatureDoesNotMatch",
            "the credential is not scoped to sqs",
        )?;
        let is_json =
            call.method == "POST" && header("content-type") == "application/x-amz-json-1.0";
        match header("x-amz-target") {
            "AmazonSQS.SendMessageBatch" if is_json => {
                self.send(parse(call.body)?, call.fault.items.as_ref())
            }
            "AmazonSQS.GetQueueAttributes" if is_json => self.attributes(&parse(call.body)?),
            _ => Err(Error("InvalidAction", "unknown action or protocol".into())),
        }
    }

    fn with_queue<T>(
        &self,
        url: &str,
        action: impl FnOnce(&mut Queue) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let rest = url.split_once("://").unwrap_or_default().1;
        let path = &rest[rest.find('/').unwrap_or_default()..];
        let missing = || Error("QueueDoesNotExist", "the queue does not exist".into());
        action(self.queues.lock().get_mut(path).ok_or_else(missing)?)
    }

    fn attributes(&self, request: &GetQueueAttributes) -> Result<Value, Error> {
        self.with_queue(&request.queue_url, |queue| {
            let name = request.queue_url.rsplit('/').next().unwrap_or_default();
            let limit = queue.max_message_bytes.unwrap_or(MAX_BYTES);
            let arn = format!("arn:aws:sqs:us-east-1:123456789012:{name}");
            let mut all =
                BTreeMap::from([("QueueArn", arn), ("MaximumMessageSize", limit.to_string())]);
            // A standard queue refuses to be asked for these.
            if name.ends_with(".fifo") {
                all.insert("FifoQueue", "true".into());
                all.insert("ContentBasedDeduplication", "false".into());
            }
            let names = &request.attribute_names;
            let is_known = |name: &String| name == "All" || all.contains_key(name.as_str());
            let are_known = names.iter().all(is_known);
            require(are_known, "InvalidAttributeName", "unknown attribute")?;
            all.retain(|known, _| names.iter().any(|name| name == "All" || name == known));
            Ok(json!({ "Attributes": all }))
        })
    }

    /// Entries after a failed one are accepted, even in the same message group.
    fn send(&self, batch: SendMessageBatch, fault: Option<&ItemFault>) -> Result<Value, Error> {
        let SendMessageBatch { queue_url, entries } = batch;
        self.with_queue(&queue_url, |queue| {
            check_batch(&entries, queue_url.ends_with(".fifo"))?;
            let limit = queue.max_message_bytes.unwrap_or(MAX_BYTES);
            let mut successful = Vec::new();
            let mut failed = Vec::new();
            for (index, entry) in entries.into_iter().enumerate() {
                let fault =
                    fault.filter(|fault| index >= fault.skip && index - fault.skip < fault.count);
                let checked = match fault.map(|fault| fault.status) {
                    None => entry.check(limit),
                    Some(429) => Err(Error("RequestThrottled", "injected".into())),
                    Some(500..) => Err(Error("InternalError", "injected".into())),
                    Some(_) => Err(Error(INVALID_VALUE, "injected".into())),
                };
                let id = entry.id.clone();
                match checked {
                    Ok(()) => {
                        let position = queue.push(entry.into_message());
                        successful.push(json!({ "Id": id, "MessageId": position.to_string() }));
                    }
                    Err(Error(code, message)) => failed.push(json!({
                        "Id": id, "Code": code, "Message": message,
                        "SenderFault": code != "InternalError",
                    })),
                }
            }
            // SQS can omit an empty list.
            let lists = [("Successful", successful), ("Failed", failed)].into_iter();
            Ok(lists.filter(|(_, list)| !list.is_empty()).collect())
        })
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| Error("SerializationException", error.to_string()))
}

/// Checks the rules that fail a whole batch.
fn check_batch(entries: &[Entry], is_fifo: bool) -> Result<(), Error> {
    require(!entries.is_empty(), "EmptyBatchRequest", "no entries")?;
    require(
        entries.len() <= MAX_ENTRIES,
        "TooManyEntriesInBatchRequest",
        "more than 10 entries",
    )?;
    require(
        entries.iter().map(Entry::size).sum::<usize>() <= MAX_BYTES,
        "BatchRequestTooLong",
        "a batch cannot be longer than 1048576 bytes",
    )?;
    let mut ids = BTreeSet::new();
    for entry in entries {
        require(
            is_name(&entry.id, 80, "-_"),
            "InvalidBatchEntryId",
            "an id has up to 80 letters, digits, hyphens and underscores",
        )?;
        let is_new = ids.insert(&entry.id);
        require(is_new, "BatchEntryIdsNotDistinct", "an id is repeated")?;
        require(
            !is_fifo || entry.message_group_id.is_some(),
            "MissingParameter",
            "a FIFO queue requires MessageGroupId",
        )?;
        require(
            is_fifo == entry.message_deduplication_id.is_some(),
            INVALID_VALUE,
            "a FIFO queue requires MessageDeduplicationId, and a standard queue refuses it",
        )?;
    }
    Ok(())
}

impl Entry {
    fn size(&self) -> usize {
        let attributes = self.message_attributes.iter();
        let sizes = attributes.map(|(name, attribute)| {
            name.len() + attribute.data_type.len() + attribute.string_value.len()
        });
        self.message_body.len() + sizes.sum::<usize>()
    }

    /// Checks the rules that fail only this entry.
    fn check(&self, max_bytes: usize) -> Result<(), Error> {
        let valid = |condition, message: &str| require(condition, INVALID_VALUE, message);
        valid(!self.message_body.is_empty(), "the body is empty")?;
        let too_long = format!("Message must be shorter than {max_bytes} bytes.");
        valid(self.size() <= max_bytes, &too_long)?;
        require(
            is_xml_text(&self.message_body),
            "InvalidMessageContents",
            "the body has an invalid character",
        )?;
        let ids = self.message_group_id.iter();
        for id in ids.chain(&self.message_deduplication_id) {
            valid(
                (1..=128).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic()),
                "a group or deduplication id has up to 128 letters, digits and punctuation marks",
            )?;
        }
        let count = self.message_attributes.len();
        valid(count <= MAX_ATTRIBUTES, "more than 10 attributes")?;
        for (name, attribute) in &self.message_attributes {
            let lowercase = name.to_ascii_lowercase();
            let is_reserved = lowercase.starts_with("aws.") || lowercase.starts_with("amazon.");
            valid(
                is_name(name, 256, "-_.") && !is_reserved && !name.split('.').any(str::is_empty),
                "an attribute has an invalid name",
            )?;
            let data_type = &attribute.data_type;
            let value = &attribute.string_value;
            valid(
                matches!(data_type.split('.').next(), Some("String" | "Number")),
                "an attribute has an invalid type",
            )?;
            valid(
                !value.is_empty() && is_xml_text(value),
                "an attribute has an invalid value",
            )?;
        }
        Ok(())
    }

    fn into_message(self) -> Message {
        let attributes = self.message_attributes.into_iter();
        Message {
            body: self.message_body.into_bytes(),
            attributes: attributes
                .map(|(name, attribute)| (name, attribute.string_value))
                .collect(),
            group: self.message_group_id.unwrap_or_default(),
            deduplication_id: self.message_deduplication_id,
        }
    }
}

fn is_name(text: &str, max_length: usize, punctuation: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    (1..=max_length).contains(&text.len()) && text.chars().all(is_allowed)
}

/// Whether every character is one that XML 1.0 allows.
fn is_xml_text(text: &str) -> bool {
    text.chars()
        .all(|c| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..))
}
