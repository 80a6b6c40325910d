//! Decides which events share a request.
//!
//! The same changes always make the same groups, wherever a batch begins, so that a repeated request
//! has the same key.

use std::collections::HashMap;
use std::rc::Rc;
use std::{mem, ptr};

use mz_sink_guest::delivery::Progress;
use mz_sink_guest::{Error, Result};

use crate::change::Change;
use crate::config::{Config, RequestPer};
use crate::endpoint::Event;

/// How many bytes of rows are searched for several changes of a key.
pub(crate) const WINDOW_BYTES: u32 = 1 << 20;

/// Groups events of the same view and timestamp, because a batch can begin and end at any
/// timestamp.
#[derive(Default)]
pub(crate) struct Grouper<'a> {
    events: Vec<Event<'a>>,
    /// The index of each key's last event.
    keys: HashMap<Rc<str>, usize>,
    bytes: usize,
}

impl<'a> Grouper<'a> {
    /// Returns a complete group, or nothing.
    pub fn push(&mut self, event: Event<'a>, config: &Config) -> Vec<Event<'a>> {
        if config.request_per != RequestPer::Batch {
            return vec![event];
        }
        let fits = self.events.first().is_none_or(|first| {
            // If one event of a key may be retried alone, another one must not have overtaken it.
            let may_overtake =
                config.results.is_some() && self.keys.contains_key(&event.change.correlation_key);
            first.change.timestamp == event.change.timestamp
                && ptr::eq(first.change.view, event.change.view)
                && ptr::eq(first.endpoint, event.endpoint)
                && self.events.len() < config.max_events()
                && self.bytes + event.text.len() < config.max_bytes()
                && !may_overtake
        });
        let complete = if fits { Vec::new() } else { self.take() };
        self.keys
            .insert(event.change.correlation_key.clone(), self.events.len());
        self.bytes += event.text.len() + 1;
        self.events.push(event);
        complete
    }

    /// The last event of this key in the incomplete group.
    pub fn last_of(&self, correlation_key: &str) -> Option<&Event<'a>> {
        self.events.get(*self.keys.get(correlation_key)?)
    }

    pub fn take(&mut self) -> Vec<Event<'a>> {
        self.keys.clear();
        // The opening bracket of an array.
        self.bytes = 1;
        mem::take(&mut self.events)
    }
}

/// Keeps the last change of each key in each window, in their order. The others are skipped for good, because
/// the windows of a grown batch can differ. An ignored change replaces no other, or the last request
/// would depend on where a batch ends.
pub(crate) fn last_of_each_key<'a>(
    changes: Vec<Change<'a>>,
    progress: &mut Progress,
) -> Result<Vec<Change<'a>>> {
    let mut kept: Vec<Option<Change>> = Vec::new();
    let mut latest = HashMap::new();
    let mut bytes = 0;
    for change in changes {
        if change.is_ignored {
            kept.push(Some(change));
            continue;
        }
        bytes += change.json.len();
        if bytes > WINDOW_BYTES as usize {
            latest.clear();
            bytes = change.json.len();
        }
        let earlier = latest.insert(change.correlation_key.clone(), kept.len());
        if let Some(earlier) = earlier.and_then(|index| kept[index].take()) {
            if earlier.timestamp == change.timestamp {
                return Err(Error::permanent(
                    "wrong-envelope",
                    "sink.request_per = \"key\" needs the upsert envelope",
                )
                .advise("remove source.envelope"));
            }
            progress.skip(earlier.id);
        }
        kept.push(Some(change));
    }
    Ok(kept.into_iter().flatten().collect())
}
