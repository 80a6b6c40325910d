//! Compares the dates, times and intervals of a row with each other, and with strings that spell one.

use std::cmp::Ordering;

use jiff::tz::Offset;
use jiff::{Timestamp, civil};
use mz_sink_guest::text::{
    Type, parse_date, parse_iso_date, parse_iso_timestamp, parse_time, parse_timestamp,
};

use super::{Meaning, Value};

const SECOND: i128 = 1_000_000;
const DAY: i128 = 86_400 * SECOND;

/// The units of an interval, in the singular. As in PostgreSQL, a month counts as 30 days.
const UNITS: [(&[&str], i128); 9] = [
    (&["microsecond", "us"], 1),
    (&["millisecond", "ms"], 1000),
    (&["second", "sec", "s"], SECOND),
    (&["minute", "min", "m"], 60 * SECOND),
    (&["hour", "hr", "h"], 3600 * SECOND),
    (&["day", "d"], DAY),
    (&["week", "w"], 7 * DAY),
    (&["month", "mon"], 30 * DAY),
    (&["year", "yr", "y"], 360 * DAY),
];

impl Meaning {
    /// Returns the meaning of the strings in a column of type `ty`.
    pub fn of(ty: &Type) -> Self {
        match ty {
            Type::Date | Type::Timestamp | Type::TimestampTz => Self::Instant,
            Type::Time => Self::TimeOfDay,
            Type::Interval => Self::Interval,
            Type::Text => Self::TextColumn,
            _ => Self::Text,
        }
    }

    /// Reads `text` as a time of this kind, in microseconds.
    pub(super) fn micros(self, text: &str) -> Option<i128> {
        match self {
            Self::Instant => instant(text),
            Self::TimeOfDay => time_of_day(text),
            Self::Interval => interval(&text.to_ascii_lowercase()),
            _ => None,
        }
    }
}

impl Value {
    /// Returns the kind of time that this value is, if it is one.
    pub(super) fn time_kind(&self) -> Option<Meaning> {
        match self {
            Self::String(_, kind @ (Meaning::Instant | Meaning::TimeOfDay | Meaning::Interval)) => {
                Some(*kind)
            }
            _ => None,
        }
    }

    /// Whether this is a date or a timestamp, or a string of no known type that spells one.
    pub(super) fn is_instant(&self) -> bool {
        match self {
            Self::String(_, Meaning::Instant) => true,
            Self::String(text, Meaning::Text) => instant(text).is_some(),
            _ => false,
        }
    }

    /// Replaces the literals `now` and `today` by the time and the UTC date of `event_time`.
    pub(super) fn resolve_now(self, event_time: &Value) -> Value {
        match &self {
            Self::String(text, Meaning::Now) if &**text == "now" => event_time.clone(),
            Self::String(_, Meaning::Now) => {
                let time = event_time.text();
                let date = time.split('T').next().unwrap_or_default();
                Self::String(date.into(), Meaning::Instant)
            }
            _ => self,
        }
    }
}

/// Orders two strings of unknown types as times, if both spell the same kind of time.
pub(super) fn compare_spelled_times(left: &Value, right: &Value) -> Option<Ordering> {
    let mut kinds = [Meaning::Instant, Meaning::Interval].into_iter();
    let is_untyped = [left, right]
        .iter()
        .all(|value| matches!(value, Value::String(_, Meaning::Text)));
    is_untyped.then(|| kinds.find_map(|kind| compare_times(kind, left, right)))?
}

/// Returns `None` unless both values spell a time of this `kind`.
pub(super) fn compare_times(kind: Meaning, left: &Value, right: &Value) -> Option<Ordering> {
    let micros = |value: &Value| match value {
        Value::String(text, _) => kind.micros(text),
        _ => None,
    };
    Some(micros(left)?.cmp(&micros(right)?))
}

/// Reads both forms of a row's values, and ISO 8601 with any offset. Without an offset, a time is in UTC.
fn instant(text: &str) -> Option<i128> {
    let bytes = text.as_bytes();
    let of_row = parse_timestamp(bytes, true)
        .or_else(|| parse_timestamp(bytes, false))
        .or_else(|| parse_iso_timestamp(bytes));
    if let Some(micros) = of_row {
        return Some(micros.into());
    }
    if let Some(days) = parse_date(bytes).or_else(|| parse_iso_date(bytes)) {
        return Some(i128::from(days) * DAY);
    }
    let in_utc = || Offset::UTC.to_timestamp(text.parse().ok()?).ok();
    let timestamp = text.parse::<Timestamp>().ok().or_else(in_utc)?;
    Some(timestamp.as_microsecond().into())
}

fn time_of_day(text: &str) -> Option<i128> {
    let of_row = parse_time(text.as_bytes()).map(i128::from);
    of_row.or_else(|| {
        let time: civil::Time = text.parse().ok()?;
        let elapsed = time.duration_since(civil::Time::midnight());
        // The library would take the time out of a timestamp, and ignore an offset.
        let is_bare = !text.contains(['-', '+']);
        is_bare.then(|| elapsed.as_micros())
    })
}

/// Reads numbers with units and a clock, as in `1 day 2.5 hours`, `90m` and `-3 days +04:05:06`.
fn interval(text: &str) -> Option<i128> {
    let mut rest = text.trim();
    let mut total = None;
    while !rest.is_empty() {
        let (quantity, after) = split_while(rest, |c| c.is_ascii_digit() || "+-.:".contains(c));
        let (unit, after) = split_while(after.trim_start(), |c| c.is_ascii_alphabetic());
        let (sign, quantity) = match quantity.strip_prefix('-') {
            Some(quantity) => (-1, quantity),
            None => (1, quantity.strip_prefix('+').unwrap_or(quantity)),
        };
        let micros = if unit.is_empty() {
            clock(quantity)?
        } else {
            scaled(quantity, micros_per(unit)?)?
        };
        total = Some(total.unwrap_or(0_i128).checked_add(sign * micros)?);
        rest = after.trim_start();
    }
    total
}

fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()))
}

fn micros_per(unit: &str) -> Option<i128> {
    let find = |name: &str| UNITS.iter().find(|(names, _)| names.contains(&name));
    let (_, micros) = find(unit).or_else(|| find(unit.strip_suffix('s')?))?;
    Some(*micros)
}

/// Reads `HOURS:MINUTES` or `HOURS:MINUTES:SECONDS`.
fn clock(text: &str) -> Option<i128> {
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    Some(scaled(hours, 3600 * SECOND)? + scaled(minutes, 60 * SECOND)? + scaled(seconds, SECOND)?)
}

/// Multiplies the unsigned decimal `text` by `unit`.
fn scaled(text: &str, unit: i128) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: u64 = [whole, fraction].concat().parse().ok()?;
    Some(i128::from(digits) * unit / 10_i128.checked_pow(fraction.len().try_into().ok()?)?)
}
