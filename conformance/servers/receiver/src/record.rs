//! What was received, without repeats, and what must be true of it.

use std::collections::{BTreeMap, btree_map::Entry};

use serde::Deserialize;
use serde_json::{Deserializer, Value};

use crate::Received;

/// An event as the webhook sink sends it without a template.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// The name of the view.
    pub view: String,
    /// `put` or `delete`.
    pub op: String,
    /// When it changed in Materialize, in RFC 3339.
    pub timestamp: String,
    /// How many equal rows changed.
    pub count: u64,
    /// The same whenever this change is sent.
    pub idempotency_key: String,
    /// The same for all changes of a key.
    pub correlation_key: String,
    /// The row.
    pub row: Value,
}

/// Events without repeats, in the order in which they came first.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The events.
    pub events: Vec<Event>,
    /// How many more there were with repeats.
    pub repeats: usize,
}

/// A promise that was broken. The texts are for tests, and have keys.
#[derive(Debug, thiserror::Error)]
pub enum Wrong {
    /// A body that no event can have.
    #[error("this is not an event: {0}")]
    Body(#[from] serde_json::Error),
    /// The headers of a request must be the same whenever it is repeated.
    #[error("the request about {0} has no key, or not the key of its event")]
    Key(String),
    /// A repeat must have the same contents.
    #[error("two different events have the key {0}")]
    Changed(String),
    /// The changes of a key must come in order.
    #[error("a change at {after} came before one at {time}, and both are about {about}")]
    Order {
        /// The time of the later change, which came first.
        after: String,
        /// The time of the earlier change.
        time: String,
        /// Their correlation key.
        about: String,
    },
}

/// [`Event`] cannot gain a field for the resync mark, because callers construct it.
fn parse(mut value: Value) -> Result<Event, serde_json::Error> {
    if let Some(fields) = value.as_object_mut() {
        fields.remove("resync");
    }
    serde_json::from_value(value)
}

impl Received {
    /// The events in the body: one, an array, or lines.
    ///
    /// # Errors
    /// When there is something else in it.
    pub fn events(&self) -> Result<Vec<Event>, serde_json::Error> {
        let mut events = Vec::new();
        for value in Deserializer::from_slice(&self.body).into_iter() {
            match value? {
                Value::Array(values) => {
                    for value in values {
                        events.push(parse(value)?);
                    }
                }
                value => events.push(parse(value)?),
            }
        }
        Ok(events)
    }

    /// A header; empty if there is none.
    #[must_use]
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }
}

impl Record {
    /// Removes the repeats, and checks keys and order.
    ///
    /// # Errors
    /// When the sink has broken a promise.
    pub fn new(received: &[Received]) -> Result<Self, Wrong> {
        let mut record = Self::default();
        let mut places = BTreeMap::new();
        let mut times = BTreeMap::<_, String>::new();
        for request in received {
            let events = request.events()?;
            let key = request.header("idempotency-key");
            if key.is_empty()
                || key != request.header("webhook-id")
                || matches!(&events[..], [event] if !request.is_list() && event.idempotency_key != key)
            {
                return Err(Wrong::Key(key.to_owned()));
            }
            for event in events {
                match places.entry(event.idempotency_key.clone()) {
                    Entry::Occupied(place) => {
                        let before: &Event = &record.events[*place.get()];
                        if *before != event {
                            return Err(Wrong::Changed(event.idempotency_key));
                        }
                        record.repeats += 1;
                    }
                    Entry::Vacant(place) => {
                        let about = event.correlation_key.clone();
                        let last = times.insert(about, event.timestamp.clone());
                        if let Some(after) = last.filter(|last| *last > event.timestamp) {
                            return Err(Wrong::Order {
                                after,
                                time: event.timestamp,
                                about: event.correlation_key,
                            });
                        }
                        place.insert(record.events.len());
                        record.events.push(event);
                    }
                }
            }
        }
        Ok(record)
    }
}

impl Received {
    /// Whether the body is for several events, even if there is only one.
    fn is_list(&self) -> bool {
        self.body.first() == Some(&b'[') || self.header("content-type").ends_with("ndjson")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use hyper::HeaderMap;
    use serde_json::json;

    use super::*;

    fn event(key: &str, about: &str, time: u64) -> Value {
        json!({
            "view": "v", "op": "put", "timestamp": format!("2026-01-01T00:00:0{time}.000Z"),
            "count": 1, "idempotency_key": key, "correlation_key": about, "row": {},
        })
    }

    fn request(key: &str, body: &Value) -> Received {
        let mut headers = HeaderMap::new();
        for name in ["idempotency-key", "webhook-id"] {
            headers.insert(name, key.parse().unwrap());
        }
        Received {
            method: "POST".into(),
            path: "/".into(),
            headers,
            body: body.to_string().into(),
        }
    }

    #[test]
    fn repeats_are_removed_and_broken_promises_are_told() {
        let requests = ["a", "b", "a"].map(|key| request(key, &event(key, "k", 1)));
        let record = Record::new(&requests).unwrap();
        assert_eq!((record.events.len(), record.repeats), (2, 1));

        let told = |requests: &[Received]| Record::new(requests).unwrap_err().to_string();
        let first = request("a", &event("a", "k", 2));
        let changed = [first.clone(), request("a", &event("a", "k", 3))];
        assert!(told(&changed).contains("two different events"));
        let late = [first.clone(), request("b", &event("b", "k", 1))];
        assert!(told(&late).contains("came before"));
        assert!(told(&[request("b", &event("a", "k", 1))]).contains("no key"));
        let list = json!([event("a", "k", 2), event("c", "other", 1)]);
        let record = Record::new(&[first, request("d", &list)]).unwrap();
        assert_eq!((record.events.len(), record.repeats), (2, 1));
    }
}
