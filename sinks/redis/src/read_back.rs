//! Reads keys back as rows, for `verify`.

mod members;

use std::collections::BTreeMap;

use mz_sink_guest::json::{PlainText, push_text};
use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::text::Type;
use mz_sink_guest::{ColumnType, Error, KeyLookup, Log, Page, ReadBack, Result, mistyped};
use redis_fence::Cursor;
use serde_json::value::RawValue;

use crate::expiry::StoredExpiry;
use crate::layout::{Format, Layout};
use crate::own_keys::{is_wrong_type, read_some};
use crate::position::Position;
use crate::score;
use crate::sink::RedisSink;

/// Stands for every value of a key that has a wrong expiry, so that the row differs.
const UNREADABLE: &[u8] = b"(unreadable)";

/// The most names of extra fields that a row reports.
const MAX_EXTRA: usize = 8;

/// Reads a value together with its expiry, so that a running worker cannot change one of them in between.
const READ_WITH_EXPIRY: &str = "local time = redis.call('TIME')
return {redis.pcall(ARGV[1], KEYS[1]), redis.call('PTTL', KEYS[1]), time[1] * 1e3 + math.floor(time[2] / 1e3)}";

/// The rows of a page.
struct Rows {
    /// A JSON array without its closing bracket.
    json: Vec<u8>,
    /// The members that the first row gets in addition, until there is one.
    declarations: Option<String>,
}

impl Rows {
    /// Adds a row, which `write` appends as a JSON object.
    fn push(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.json.extend((self.json.len() > 1).then_some(b','));
        write(&mut self.json);
        if let Some(members) = self.declarations.take() {
            self.json.pop();
            self.json.extend(format!(",{members}}}").bytes());
        }
    }
}

impl<H: Redis + Log> ReadBack for RedisSink<H> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page> {
        let layout = &self.layouts[view];
        let max = max.max(1) as usize;
        let lookup = KeyLookup::parse(after);
        let is_first = after.is_none() || lookup.is_some();
        let mut position = match (lookup, after) {
            (Some(lookup), _) => {
                key_of(layout, &lookup).map_or_else(Position::start, Position::only)
            }
            (None, Some(after)) => serde_json::from_slice(after)?,
            (None, None) => Position::start(),
        };
        let mut rows = Rows {
            json: vec![b'['],
            declarations: Some(declarations(layout)),
        };
        if is_first && layout.expiry.is_set() {
            serde_json::to_writer(&mut rows.json, &self.expiry_declaration(layout)?)?;
        }
        let scan = |cursor: &mut Cursor, count| {
            let keys = self.store.scan(&layout.pattern, cursor, count);
            keys.map(Option::unwrap_or_default)
        };
        loop {
            if !position.has_members() {
                position.fill(max, is_first, scan)?;
            }
            match layout.format.set() {
                Some(set) => self.push_members(layout, set, &mut position, max, &mut rows)?,
                None => self.push_rows(layout, &mut position, max, &mut rows)?,
            }
            // The host takes the declarations from the first row of the first page.
            if rows.declarations.is_none() || !is_first || position.is_at_end() {
                break;
            }
        }
        rows.json.push(b']');
        let is_last = position.is_at_end();
        // After a takeover, also one during the comparison, these are the rows of another sink.
        if is_first || is_last {
            self.store.check_not_displaced()?;
        }
        Ok(Page {
            rows: String::from_utf8_lossy(&rows.json).into_owned(),
            next: (!is_last)
                .then(|| serde_json::to_vec(&position))
                .transpose()?,
        })
    }
}

impl<H: Redis> RedisSink<H> {
    /// Reads up to `max` keys of `position`, and appends those that hold a row.
    fn push_rows(
        &self,
        layout: &Layout,
        position: &mut Position,
        max: usize,
        rows: &mut Rows,
    ) -> Result {
        let name = if layout.format == Format::Hash {
            "HGETALL"
        } else {
            "GET"
        };
        let count = position.keys.len().min(max);
        let replies = read_some(&self.store, &position.keys[..count], |key| {
            if layout.expiry.is_set() {
                Command::eval(READ_WITH_EXPIRY, vec![key.clone()]).arg(name)
            } else {
                Command::new(name).arg(key.clone())
            }
        })?;
        for (key, reply) in position.keys.drain(..replies.len()).zip(replies) {
            let (reply, expiry) = if layout.expiry.is_set() {
                split_expiry(reply)?
            } else {
                (reply, None)
            };
            let reply = match reply {
                reply if is_wrong_type(&reply) => continue,
                // The key was deleted after the SCAN.
                Reply::Nil => continue,
                Reply::Array(fields) if fields.is_empty() => continue,
                reply => reply.checked()?,
            };
            let Some(row) = StoredRow::parse(layout, &key, reply) else {
                continue;
            };
            rows.push(|out| row.push(layout, expiry, out));
        }
        Ok(())
    }

    /// Tells `verify` which rows may be missing.
    fn expiry_declaration(&self, layout: &Layout) -> Result<serde_json::Value> {
        let owner = self.store.owner()?;
        let since_ms = owner
            .expiry()
            .get(&layout.view.name)
            .map_or(0, |rule| rule.since_ms);
        Ok(serde_json::json!({ "mz:expiry": {
            "now_ms": self.store.now_ms()?,
            "column": layout.expiry.column_name(&layout.view),
            "default_ms": layout.expiry.ttl_ms.map(|ttl| since_ms + ttl),
        } }))
    }
}

/// Returns the Redis key of the row in `lookup`, or of the set that has the row.
fn key_of(layout: &Layout, lookup: &KeyLookup) -> Option<Vec<u8>> {
    layout.pattern.render(|field, out| {
        let column = &layout.view.columns[layout.key_columns[field]];
        let value = lookup.plain(&column.name, PlainText::of(&column.ty));
        value.map(|value| out.extend(value.bytes())).is_some()
    })
}

/// The members that the first row of a page has in addition.
fn declarations(layout: &Layout) -> String {
    let rejected = r#""mz:rejected":"absent""#;
    match normalizations(layout) {
        Some(all) => format!(r#"{rejected},"mz:normalize":{all}"#),
        None => rejected.into(),
    }
}

/// Declares that `jsonb` is read back as text also in the typed form, so that `null` differs from NULL,
/// and how a score rounds its column.
fn normalizations(layout: &Layout) -> Option<serde_json::Value> {
    let columns = layout.view.columns.iter().zip(&layout.codecs);
    let mut all: serde_json::Map<_, _> = columns
        .filter(|(_, codec)| codec.value_type == Some(Type::Json))
        .map(|(column, _)| (column.name.clone(), ["text"].into()))
        .collect();
    if let Some(column) = layout.format.set().and_then(|set| set.score)
        && let column = &layout.view.columns[column]
        && let Some(names) = score::normalizations(&column.ty)
    {
        all.insert(column.name.clone(), names.into());
    }
    (!all.is_empty()).then(|| all.into())
}

/// Splits a reply to [`READ_WITH_EXPIRY`].
fn split_expiry(reply: Reply) -> Result<(Reply, Option<StoredExpiry>)> {
    match <[Reply; 3]>::try_from(reply.checked()?.into_array()) {
        Ok([value, Reply::Int(remaining), Reply::Int(now)]) => {
            let expiry = StoredExpiry {
                remaining_ms: remaining.try_into().ok(),
                now_ms: now.unsigned_abs(),
            };
            Ok((value, Some(expiry)))
        }
        _ => Err(Error::permanent(
            "redis-refused",
            "a Lua script returned an unexpected reply",
        )),
    }
}

/// A key and its value. The columns are in the JSON form of the contract, by their index.
struct StoredRow {
    /// The key columns come from the key, because a repair must find it again.
    from_key: BTreeMap<usize, Vec<u8>>,
    values: BTreeMap<usize, Vec<u8>>,
    /// The names of fields that are no columns, and of missing JSON members.
    extra: Vec<String>,
}

impl StoredRow {
    /// Returns `None` if the layout cannot have written the value. Such a key is not a row, so a repair
    /// leaves it alone unless the view has a row for it.
    fn parse(layout: &Layout, key: &[u8], reply: Reply) -> Option<Self> {
        let mut extra = Vec::new();
        let values = stored_values(layout, reply, &mut extra)?;
        let mut from_key = BTreeMap::new();
        for (&column, value) in layout.key_columns.iter().zip(layout.pattern.parse(key)?) {
            let mut json = Vec::new();
            layout.codecs[column].push_key_read_back(&value, &mut json);
            match values.get(&column).map(|copy| (unquoted(copy), copy)) {
                // The stored value may spell negative zero differently from the key, so keep its
                // spelling.
                Some((b"-0" | b"-0.0", copy)) if value == b"-0" => json.clone_from(copy),
                Some((copy, _)) if copy == unquoted(&json) => {}
                Some((_, copy)) if layout.codecs[column].is_typed_copy(&value, copy) => {}
                _ if matches!(layout.format, Format::Column(_)) => {}
                _ => return None,
            }
            from_key.insert(column, json);
        }
        Some(Self {
            from_key,
            values,
            extra,
        })
    }

    fn expires_correctly(&self, layout: &Layout, expiry: StoredExpiry) -> bool {
        let column = layout.expiry.column;
        let time =
            column.and_then(|column| self.from_key.get(&column).or(self.values.get(&column)));
        let is_unknown =
            column.is_some() && time.is_none() && matches!(layout.format, Format::Column(_));
        let time = time
            .filter(|json| *json != b"null")
            .map(|json| unquoted(json));
        is_unknown || layout.expiry.is_met(&layout.view, time, expiry)
    }

    /// Appends the row as a JSON object.
    fn push(mut self, layout: &Layout, expiry: Option<StoredExpiry>, out: &mut Vec<u8>) {
        let is_readable = expiry.is_none_or(|expiry| self.expires_correctly(layout, expiry));
        let start = out.len();
        if !self.extra.is_empty() {
            self.extra.sort();
            self.extra.truncate(MAX_EXTRA);
            out.extend(format!(r#"{{"mz:extra":{}"#, serde_json::json!(self.extra)).bytes());
        }
        for (column, codec) in layout.codecs.iter().enumerate() {
            if matches!(layout.format, Format::Column(only) if only != column)
                && !self.from_key.contains_key(&column)
            {
                continue;
            }
            out.push(if out.len() == start { b'{' } else { b',' });
            out.extend_from_slice(&codec.member);
            match self.from_key.get(&column) {
                Some(json) => out.extend_from_slice(json),
                None if is_readable => {
                    out.extend_from_slice(self.values.get(&column).map_or(b"null", |json| json))
                }
                None => push_text(UNREADABLE, out),
            }
        }
        out.push(b'}');
    }
}

fn unquoted(json: &[u8]) -> &[u8] {
    json.strip_prefix(b"\"")
        .and_then(|rest| rest.strip_suffix(b"\""))
        .unwrap_or(json)
}

/// The values by column, in the JSON form of the contract. `None` if the sink cannot have written them.
/// Adds the names of fields that are no columns, and of missing JSON members, to `extra`.
fn stored_values(
    layout: &Layout,
    reply: Reply,
    extra: &mut Vec<String>,
) -> Option<BTreeMap<usize, Vec<u8>>> {
    let mut column = |name: &[u8]| {
        let mut columns = layout.view.columns.iter();
        let found = columns.position(|column| column.name.as_bytes() == name);
        if found.is_none() {
            extra.push(String::from_utf8_lossy(name).into_owned());
        }
        found
    };
    let plain = |column: usize, stored: &[u8]| {
        let mut json = Vec::new();
        layout.codecs[column].push_read_back(stored, &mut json);
        (column, json)
    };
    match layout.format {
        Format::Set(_) => None,
        Format::Column(column) => Some([plain(column, &reply.into_bytes()?)].into()),
        Format::Hash => {
            let fields: Vec<_> = reply
                .into_array()
                .into_iter()
                .filter_map(Reply::into_bytes)
                .collect();
            let pairs = fields.chunks_exact(2);
            Some(
                pairs
                    .filter_map(|pair| Some(plain(column(&pair[0])?, &pair[1])))
                    .collect(),
            )
        }
        Format::Json => {
            let bytes = reply.into_bytes()?;
            let members: BTreeMap<String, &RawValue> = serde_json::from_slice(&bytes).ok()?;
            let value = |(name, json): (String, &RawValue)| {
                let column = column(name.as_bytes())?;
                let json = json.get();
                let codec = &layout.codecs[column];
                Some(if codec.ty == ColumnType::Json {
                    plain(column, json.as_bytes())
                } else if codec.is_mistyped(json) {
                    let mut marked = Vec::new();
                    push_text(mistyped::marked(json).as_bytes(), &mut marked);
                    (column, marked)
                } else {
                    (column, json.as_bytes().to_vec())
                })
            };
            let values: BTreeMap<_, _> = members.into_iter().filter_map(value).collect();
            // Only a `jsonb` column is left out for NULL. An added column causes a snapshot.
            for (index, column) in layout.view.columns.iter().enumerate() {
                if column.ty != ColumnType::Json && !values.contains_key(&index) {
                    extra.push(format!("{} (missing)", column.name));
                }
            }
            Some(values)
        }
    }
}
