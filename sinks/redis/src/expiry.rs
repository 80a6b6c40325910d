//! When keys expire: after a fixed time, or at the time in a column.

use std::collections::BTreeMap;

use mz_sink_guest::redis::Redis;
use mz_sink_guest::{Chunk, ColumnType, Error, Result, ValueRef, View};
use redis_fence::{Expiry, ExpiryRule, Pattern, Store};

use crate::layout::{Layout, invalid};
use crate::settings::{Settings, ViewSettings};
use crate::time;

/// Later times are not exact in Lua.
const MAX_MS: u64 = 1 << 52;

/// Reading a key's remaining time and the server's clock takes two commands.
const TOLERANCE_MS: u64 = 5000;

/// The expiry settings of one view.
#[derive(Default)]
pub(crate) struct ExpiryPolicy {
    pub ttl_ms: Option<u64>,
    pub column: Option<usize>,
}

/// A key's expiry as Redis reports it.
#[derive(Clone, Copy)]
pub(crate) struct StoredExpiry {
    pub remaining_ms: Option<u64>,
    pub now_ms: u64,
}

impl ExpiryPolicy {
    pub fn new(view: &View, own: &ViewSettings, settings: &Settings) -> Result<Self> {
        let prefix = format!("sink.views.{}", view.name);
        let default = parse_ttl("sink", settings.ttl.as_deref())?;
        let column = |name: &String| {
            let at = view.columns.iter().position(|column| column.name == *name);
            let at = at.ok_or_else(|| {
                invalid(format!("{prefix}.expires_at is not a column of the view"))
            })?;
            if time::is_time(&view.columns[at].ty) {
                return Ok(at);
            }
            Err(invalid(format!(
                "{prefix}.expires_at must name a column of type timestamptz, timestamp, date or \
                 mz_timestamp"
            ))
            .advise("convert the column in the view, for example with to_timestamp()"))
        };
        Ok(Self {
            ttl_ms: parse_ttl(&prefix, own.ttl.as_deref())?.or(default),
            column: own.expires_at.as_ref().map(column).transpose()?,
        })
    }

    pub fn is_set(&self) -> bool {
        self.ttl_ms.is_some() || self.column.is_some()
    }

    pub fn acl_rules(&self) -> impl Iterator<Item = &'static str> {
        let rules = [
            self.ttl_ms.map(|_| "+pexpire"),
            self.column.map(|_| "+pexpireat"),
            self.is_set().then_some("+pttl"),
            self.is_set().then_some("+time"),
        ];
        rules.into_iter().flatten()
    }

    /// The expiry of a row's key.
    pub fn of_row(&self, view: &View, chunk: &Chunk, row: usize) -> Option<Expiry> {
        let time =
            |column: usize| unix_ms(chunk.columns()[column].get(row)?, &view.columns[column].ty);
        self.with_time(self.column.and_then(time))
    }

    fn with_time(&self, time_ms: Option<u64>) -> Option<Expiry> {
        time_ms.map(Expiry::At).or(self.ttl_ms.map(Expiry::After))
    }

    /// Whether a key expires as it should. `time` is the text of its expiry column, unless that is NULL.
    pub fn is_met(&self, view: &View, time: Option<&[u8]>, stored: StoredExpiry) -> bool {
        let time_ms = self.column.zip(time).and_then(|(column, time)| {
            let ty = &view.columns[column].ty;
            unix_ms(time::parse(time, ty)?, ty)
        });
        match (self.with_time(time_ms), stored.remaining_ms) {
            (None, None) => true,
            (Some(Expiry::After(ttl)), Some(remaining)) => remaining <= ttl + TOLERANCE_MS,
            (Some(Expiry::At(time)), Some(remaining)) => {
                time.abs_diff(stored.now_ms + remaining) <= TOLERANCE_MS
            }
            _ => false,
        }
    }

    pub fn column_name<'a>(&self, view: &'a View) -> Option<&'a str> {
        self.column.map(|column| &*view.columns[column].name)
    }
}

fn parse_ttl(table: &str, text: Option<&str>) -> Result<Option<u64>> {
    let parse = |text| {
        let ttl = humantime::parse_duration(text).ok();
        ttl.and_then(|ttl| u64::try_from(ttl.as_millis()).ok())
            .filter(|ttl| (1..=MAX_MS).contains(ttl))
            .ok_or_else(|| {
                invalid(format!(
                    "{table}.ttl must be a duration of at least 1ms, such as \"90s\" or \"24h\""
                ))
            })
    };
    text.map(parse).transpose()
}

/// The time at which a key expires, within the range that Redis and Lua accept.
fn unix_ms(value: ValueRef<'_>, ty: &ColumnType) -> Option<u64> {
    Some(time::unix_ms(value, ty)?.clamp(1, MAX_MS.into()) as u64)
}

/// The rules to record for a write, which must not change them for a view without a snapshot.
///
/// The host's `mz:stored-settings` cannot do this check: it accepts the current values when its list grows, so it
/// would miss a TTL that is added during an upgrade.
pub(crate) fn rules(
    store: &Store<impl Redis>,
    stored: &BTreeMap<String, ExpiryRule>,
    layouts: &[Layout],
    snapshots: &[&Pattern],
) -> Result<BTreeMap<String, ExpiryRule>> {
    let mut rules = BTreeMap::new();
    for Layout {
        view,
        pattern,
        expiry,
        ..
    } in layouts
    {
        let name = &view.name;
        let column = expiry.column_name(view);
        let mut rule = stored.get(name).cloned();
        let applied = rule
            .as_ref()
            .map(|rule| (rule.ttl_ms, rule.column.as_deref()));
        if snapshots.contains(&pattern) {
            let since_ms = expiry.is_set().then(|| store.now_ms()).transpose()?;
            rule = since_ms.map(|since_ms| ExpiryRule {
                ttl_ms: expiry.ttl_ms,
                column: column.map(Into::into),
                since_ms,
            });
        } else if applied.unwrap_or_default() != (expiry.ttl_ms, column) {
            return Err(Error::permanent(
                "settings-changed",
                format!(
                    "the `ttl` or `expires_at` setting of view `{name}` has changed since its \
                     keys were written"
                ),
            )
            .advise(
                "run `mz-wasm-sink resnapshot` to apply it to all keys, or restore the previous \
                 setting",
            ));
        }
        rules.extend(rule.map(|rule| (name.clone(), rule)));
    }
    Ok(rules)
}
