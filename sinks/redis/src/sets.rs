//! Views whose rows are the members of sets or sorted sets.
//!
//! The host makes the columns of the set's key and the member the view's key, so each row is one member.
//! A snapshot adds its members in place, and then removes the others, so no set is ever emptied on the way.

use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Result, View};
use redis_fence::{SetKind, Store};
use serde::{Deserialize, Serialize};

use crate::layout::invalid;
use crate::own_keys::{is_wrong_type, read_some};
use crate::score;
use crate::settings::{RowFormat, ViewSettings};

/// The COUNT of one scan of a set, which blocks the server for less time than a piece.
pub(crate) const MAX_SCAN_COUNT: usize = 1000;

/// The columns that a set stores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SetColumns {
    pub member: usize,
    /// `Some` for a sorted set.
    pub score: Option<usize>,
}

impl SetColumns {
    /// Checks the settings of a view that has `format`. Returns `None` if that is no set.
    pub fn new(view: &View, settings: &ViewSettings, format: RowFormat) -> Result<Option<Self>> {
        let prefix = format!("sink.views.{}", view.name);
        let find = |setting: &str, name: &Option<String>| {
            let name = name.as_ref().ok_or_else(|| {
                invalid(format!("{prefix}.{setting} is missing"))
                    .advise(format!("set it to the column that is each row's {setting}"))
            })?;
            let position = view.columns.iter().position(|column| column.name == *name);
            position
                .ok_or_else(|| invalid(format!("{prefix}.{setting} is not a column of the view")))
        };
        let refuse = |setting: &str, is_set: bool, formats: &str| {
            if !is_set {
                return Ok(());
            }
            Err(
                invalid(format!("{prefix}.{setting} needs the format {formats}"))
                    .advise(format!("remove it, or set {prefix}.format")),
            )
        };
        let is_sorted = format == RowFormat::Zset;
        refuse("score", settings.score.is_some() && !is_sorted, "\"zset\"")?;
        if !is_sorted && format != RowFormat::Set {
            return refuse("member", settings.member.is_some(), "\"set\" or \"zset\"")
                .map(|()| None);
        }
        if settings.ttl.is_some() || settings.expires_at.is_some() {
            return Err(invalid(format!(
                "{prefix} has `ttl` or `expires_at`, but the members of a set cannot expire"
            ))
            .advise("remove that setting, and filter the view with mz_now() instead"));
        }
        let member = find("member", &settings.member)?;
        let score = is_sorted.then(|| find("score", &settings.score));
        let score = score.transpose()?;
        if score.is_some_and(|score| !score::accepts(&view.columns[score].ty)) {
            return Err(invalid(format!(
                "{prefix}.score must name a number, or a column of type timestamptz, timestamp or date"
            ))
            .advise("convert the column in the view"));
        }
        Ok(Some(Self { member, score }))
    }

    pub fn kind(self) -> SetKind {
        self.score.map_or(SetKind::Plain, |_| SetKind::Sorted)
    }
}

/// A set that has not been scanned to its end.
#[derive(Serialize, Deserialize)]
pub(crate) struct SetScan {
    key: Vec<u8>,
    cursor: String,
}

impl SetScan {
    pub fn start(key: Vec<u8>) -> Self {
        Self {
            key,
            cursor: "0".into(),
        }
    }
}

/// The result of one scan of a set.
#[derive(Serialize, Deserialize)]
pub(crate) struct Members {
    pub key: Vec<u8>,
    /// Each member with its score, which is empty in a plain set. `None` if the key has another type.
    pub entries: Option<Vec<[Vec<u8>; 2]>>,
}

impl Members {
    /// The number of members, but at least 1, because an empty scan is work too.
    fn weight(&self) -> usize {
        self.entries.as_ref().map_or(0, Vec::len).max(1)
    }
}

/// Continues `scans` until they have returned `wanted` members, and removes those that have ended. Only the
/// last result goes beyond `wanted`.
pub(crate) fn read_members(
    store: &Store<impl Redis>,
    kind: SetKind,
    scans: &mut Vec<SetScan>,
    wanted: usize,
) -> Result<Vec<Members>> {
    let mut found = Vec::new();
    let mut members = 0;
    // Many small sets share a round trip. Replies beyond `wanted` are discarded, so their number grows slowly.
    let mut width = 1;
    while members < wanted && !scans.is_empty() {
        let first = scans.len().saturating_sub(width);
        let share = (wanted - members) / (scans.len() - first);
        let count = share.clamp(1, MAX_SCAN_COUNT).to_string();
        let command = |scan: &SetScan| {
            let command = Command::new(kind.scan_command()).arg(&*scan.key);
            command.args([&*scan.cursor, "COUNT", &count])
        };
        let replies = read_some(store, &scans[first..], command)?;
        let mut replies = replies.into_iter();
        for mut scan in scans.split_off(first) {
            let reply = if members < wanted {
                replies.next()
            } else {
                None
            };
            if let Some(reply) = reply {
                let page = parse_page(&mut scan, reply, kind)?;
                members += page.weight();
                found.push(page);
                if scan.cursor == "0" {
                    continue;
                }
            }
            scans.push(scan);
        }
        width = (width * 2).min(wanted);
    }
    Ok(found)
}

/// Parses the reply to one scan, and advances its cursor.
fn parse_page(scan: &mut SetScan, reply: Reply, kind: SetKind) -> Result<Members> {
    let key = scan.key.clone();
    scan.cursor = "0".into();
    if is_wrong_type(&reply) {
        return Ok(Members { key, entries: None });
    }
    let mut parts = reply.checked()?.into_array().into_iter();
    if let Some(cursor) = parts.next().and_then(Reply::into_text) {
        scan.cursor = cursor;
    }
    let mut words = parts
        .flat_map(Reply::into_array)
        .filter_map(Reply::into_bytes);
    let mut entries = Vec::new();
    while let Some(member) = words.next() {
        let score = if kind == SetKind::Sorted {
            words.next()
        } else {
            None
        };
        entries.push([member, score.unwrap_or_default()]);
    }
    Ok(Members {
        key,
        entries: Some(entries),
    })
}
