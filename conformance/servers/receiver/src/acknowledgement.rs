//! Responses for the APIs whose clients need a confirmation of each message.

use serde_json::{Value, json};

use crate::Received;

/// The body that accepts every message of an SQS batch or a Pub/Sub request.
pub(crate) fn body(request: &Received) -> Option<Value> {
    let array = |name: &str| match serde_json::from_slice::<Value>(&request.body)
        .ok()?
        .get_mut(name)?
        .take()
    {
        Value::Array(elements) => Some(elements),
        _ => None,
    };
    if request.header("x-amz-target") == "AmazonSQS.SendMessageBatch" {
        let accept = |entry: &Value| json!({ "Id": entry["Id"], "MessageId": entry["Id"] });
        let successful: Value = array("Entries")?.iter().map(accept).collect();
        return Some(json!({ "Successful": successful, "Failed": [] }));
    }
    // The path cannot identify Pub/Sub, because `test.emulate` strips the granted URL from it.
    let messages = array("messages")?;
    let ids: Value = (0..messages.len()).map(|id| id.to_string()).collect();
    let is_publish = messages.iter().all(|message| message["data"].is_string());
    is_publish.then(|| json!({ "messageIds": ids }))
}
