//! The values of the `event_format` setting, which the built-in event sinks share.
//!
//! A sink lists every value but `plain` under `mz:previous-rows`, and passes its views through
//! [`EventFormat::own_views`] when it opens.

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::events::{Event, Kind, Transition};
use crate::transition::own_columns;
use crate::{Error, Op, Result, View};

/// The first millisecond of the year 10000, which RFC 3339 cannot express.
const END_OF_RFC_3339_MS: u64 = 253_402_300_800_000;

/// What an event says about a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EventFormat {
    /// A put with the new row, or a delete.
    #[default]
    Plain,
    /// Also the kind of change, the rows before and after it, and the changed columns.
    BeforeAfter,
    /// The payload of a Debezium change event.
    Debezium,
    /// A CloudEvent in the JSON format.
    Cloudevents,
}

impl EventFormat {
    /// Returns the views without the extra columns in which the host passes previous rows.
    ///
    /// # Errors
    /// Returns a permanent error if the format needs previous rows and the host provides none.
    pub fn own_views(self, views: Vec<View>) -> Result<Vec<View>> {
        if self == Self::Plain {
            return Ok(views);
        }
        let own: Option<_> = views.iter().map(own_columns).collect();
        own.ok_or_else(|| {
            let message = "sink.event_format needs previous rows, which this host does not provide";
            Error::permanent("invalid-config", message)
                .advise("upgrade the host, or remove the setting")
        })
    }

    /// Returns whether the format is an external standard that defines the whole event.
    pub fn is_envelope(self) -> bool {
        matches!(self, Self::Debezium | Self::Cloudevents)
    }

    /// Returns the media type of one event or, with `is_array`, of a JSON array of events.
    pub fn content_type(self, is_array: bool) -> &'static str {
        match (self, is_array) {
            (Self::Cloudevents, false) => "application/cloudevents+json",
            (Self::Cloudevents, true) => "application/cloudevents-batch+json",
            _ => "application/json",
        }
    }
}

/// A changed row, with all that any event format needs in addition to the row's JSON.
pub struct Change<'a> {
    /// The format of its event.
    pub format: EventFormat,
    /// The sink's id.
    pub sink_id: &'a str,
    /// The view that the row belongs to.
    pub view: &'a View,
    /// The row's position in the batch.
    pub position: u64,
    /// Whether the row was added or removed.
    pub op: Op,
    /// The change's Materialize timestamp, in milliseconds.
    pub timestamp: u64,
    /// The row's multiplicity.
    pub count: u64,
    /// Whether the change is part of a snapshot.
    pub is_snapshot: bool,
    /// Whether the change is part of a resync.
    pub is_resync: bool,
    /// A digest that is the same each time this change is delivered.
    pub idempotency_key: String,
    /// The values of the key columns as a JSON array; see [`JsonRow::key`](crate::JsonRow::key).
    pub key: String,
    /// The row before and after the change, or `None` in the plain format.
    pub transition: Option<Transition>,
}

impl Change<'_> {
    /// Encodes the event as JSON. Returns `None` unless the format [is an
    /// envelope](EventFormat::is_envelope).
    pub fn envelope(&self) -> Option<String> {
        let transition = self.transition.as_ref()?;
        match self.format {
            EventFormat::Plain | EventFormat::BeforeAfter => None,
            EventFormat::Debezium => Some(self.debezium(transition)),
            EventFormat::Cloudevents => Some(self.cloud_event(transition)),
        }
    }

    /// Encodes the change of `row` as JSON. The Debezium and CloudEvents formats use their standard
    /// envelopes. The plain format is an [`Event`], and the before-after format is an [`Event`]
    /// extended by the previous row.
    pub(crate) fn to_json(&self, row: &RawValue) -> Result<String> {
        if let Some(envelope) = self.envelope() {
            return Ok(envelope);
        }
        let event = Event {
            view: &self.view.name,
            op: self.op,
            timestamp: self.timestamp,
            count: self.count,
            snapshot: self.is_snapshot,
            resync: self.is_resync,
            idempotency_key: self.idempotency_key.clone(),
            row: match &self.transition {
                Some(transition) => serde_json::from_str(&transition.row)?,
                None => row,
            },
        };
        let mut json = serde_json::to_string(&event)?;
        if let Some(transition) = &self.transition {
            json.pop();
            json.extend([",", &self.members(transition), "}"]);
        }
        Ok(json)
    }

    /// Returns the fields `before`, `after` and `changed`, each with its value as JSON.
    pub fn fields(&self, transition: &Transition) -> [(&'static str, String); 3] {
        [
            ("before", before(transition).into()),
            ("after", after(self.op, transition).into()),
            ("changed", json!(transition.changed).to_string()),
        ]
    }

    /// Returns `kind` and [`Self::fields`] as the members of a JSON object, without its braces.
    pub fn members(&self, transition: &Transition) -> String {
        let mut members = format!(r#""kind":"{}""#, transition.kind.as_str());
        for (name, value) in self.fields(transition) {
            members.extend([",\"", name, "\":", &value]);
        }
        members
    }

    fn debezium(&self, transition: &Transition) -> String {
        let Transition { kind, row, .. } = transition;
        let (op, before) = match (kind, self.op) {
            // For a delete, put the change's own row into `before`, even if the previous row is
            // unknown. Debezium consumers read the deleted key from `before`.
            (_, Op::Delete) => ("d", row.as_str()),
            (Kind::Insert, _) => ("c", "null"),
            (Kind::Update, _) => ("u", before(transition)),
            _ => ("r", "null"),
        };
        let source = json!({
            // This is the version of the format, not of the sink, so that an event which is resent
            // after an upgrade has the same bytes.
            "version": "0.1.0",
            "connector": "materialize",
            "name": self.sink_id,
            "ts_ms": self.timestamp,
            "snapshot": (*kind == Kind::Snapshot).to_string(),
            "table": self.view.name,
            "kind": kind.as_str(),
            "changed": transition.changed,
            "count": self.count,
            "resync": self.is_resync,
            "idempotency_key": self.idempotency_key,
        });
        // The top-level `ts_ms` is also the change's timestamp rather than the current time, so
        // that a resent event has the same payload.
        format!(
            r#"{{"before":{before},"after":{},"source":{source},"op":"{op}","ts_ms":{}}}"#,
            after(self.op, transition),
            self.timestamp
        )
    }

    fn cloud_event(&self, transition: &Transition) -> String {
        let sink = path_segment(self.sink_id);
        let view = path_segment(&self.view.name);
        let mut attributes = json!({
            "specversion": "1.0",
            "id": self.idempotency_key,
            "source": format!("/mz-wasm-sink/{sink}/{view}"),
            "type": format!("com.materialize.row.{}", transition.kind.as_str()),
            "subject": self.key,
            "datacontenttype": "application/json",
        });
        if self.timestamp < END_OF_RFC_3339_MS {
            let time = UNIX_EPOCH + Duration::from_millis(self.timestamp);
            attributes["time"] = humantime::format_rfc3339_millis(time).to_string().into();
        }
        let attributes = attributes.to_string();
        format!(
            r#"{},"data":{{"view":{},"count":{},"resync":{},{}}}}}"#,
            attributes.trim_end_matches('}'),
            json!(self.view.name),
            self.count,
            self.is_resync,
            self.members(transition)
        )
    }
}

fn before(transition: &Transition) -> &str {
    transition.before.as_deref().unwrap_or("null")
}

fn after(op: Op, transition: &Transition) -> &str {
    match op {
        Op::Put => &transition.row,
        Op::Delete => "null",
    }
}

/// Percent-encodes everything but the unreserved characters of RFC 3986.
fn path_segment(name: &str) -> String {
    let mut segment = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            segment.push(byte.into());
        } else {
            let _ = write!(segment, "%{byte:02X}");
        }
    }
    segment
}
