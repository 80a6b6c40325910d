//! A consumer of events that follows the documented rules, and so must end equal to the view.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Row, Sink};
use crate::lifecycle::row::VALUE;

/// Ignores events whose idempotency key it has seen, and those older than the last one for their key.
pub fn consume(events: &[Value]) -> Result<Vec<Row>> {
    let mut seen = BTreeSet::new();
    let mut latest = BTreeMap::new();
    for event in events {
        let field = |name| event[name].as_str().context("an event lacks a field");
        let row = Row::from_json(&event["row"], VALUE)?;
        let time = match event["timestamp"].as_u64() {
            Some(milliseconds) => milliseconds.to_string(),
            None => field("timestamp")?.to_owned(),
        };
        // This orders both decimal numbers and RFC 3339.
        let time = (time.len(), time);
        let is_late = latest.get(&row.key).is_some_and(|(last, _)| *last > time);
        if seen.insert(field("idempotency_key")?) && !is_late {
            latest.insert(row.key, (time, (field("op")? == "put").then_some(row)));
        }
    }
    Ok(latest.into_values().filter_map(|(_, row)| row).collect())
}

/// Keeps the last request for each key, as the receiver of `request_per = "key"` does.
pub fn overwrite(events: &[Value]) -> Result<Vec<Row>> {
    let mut latest = BTreeMap::new();
    for event in events {
        let row = Row::from_json(&event["row"], VALUE)?;
        latest.insert(row.key, (event["op"] == "put").then_some(row));
    }
    Ok(latest.into_values().flatten().collect())
}

/// Drops the events of the sink's other view.
pub fn of_view(sink: &Sink, mut events: Vec<Value>) -> Vec<Value> {
    events.retain(|event| event["view"] == sink.view_name());
    events
}

/// The checkpoint of a sink for which the host keeps it in a file.
pub fn checkpoint(sink: &Sink) -> Option<String> {
    let text = std::fs::read_to_string(sink.checkpoint_file()).unwrap_or_default();
    let line = text.lines().find(|line| line.starts_with('{'));
    line.map(str::to_owned)
}
