//! The targets and histories that the enumeration covers.
//!
//! Two histories that differ only in the names of their values or in unused keys are the same case, so
//! only one of them is generated. The order of keys is no such symmetry, because it decides the order
//! of rows.

use std::fmt;

/// The most keys in a history.
pub(super) const KEYS: usize = 3;

/// The most transactions in a history.
const TRANSACTIONS: usize = 3;

/// A key, below [`KEYS`].
pub(super) type Key = usize;

/// The value of each key that has a row.
pub(super) type Rows = [Option<Value>; KEYS];

/// The contents of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// Written as a letter, of which `a` is 0.
    Valid(u8),
    /// The target refuses it until the operator fixes the cause.
    Bad,
    /// The row refers to the record of another key.
    ChildOf(Key),
}

impl Value {
    /// Reads what [`fmt::Display`] writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.as_bytes() {
            b"bad" => Some(Self::Bad),
            [b'^', key @ b'0'..=b'2'] => Some(Self::ChildOf((key - b'0').into())),
            [letter @ b'a'..=b'z'] => Some(Self::Valid(letter - b'a')),
            _ => None,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Valid(number) => write!(f, "{}", char::from(b'a' + number)),
            Self::Bad => write!(f, "bad"),
            Self::ChildOf(key) => write!(f, "^{key}"),
        }
    }
}

/// The kind of target. Those that do not get events have a leased sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Plain,
    /// Like `Plain`, but the sink has no `clear`.
    NoClear,
    /// Two records cannot have the same valid value.
    Unique,
    /// A child needs its parent, and a parent with children cannot be deleted.
    Parents,
    /// The keys 0 and 1 are two spellings of one record's key.
    Caseless,
    /// Other writers have records, whose keys the target refuses to the sink.
    Shared,
    /// Keys with the same value share one record. A delete meets a conflict until a put has followed
    /// its first attempt.
    Merging,
    /// Like `Merging`, but the sink shares the target.
    SharedMerging,
    /// A receiver of events, which keeps the newest one for each key.
    Events,
    /// Like `Events`, but the sink declares `mz:tracks-progress`, as the built-in ones do.
    TrackedEvents,
}

impl Shape {
    const ALL: [(Self, &str); 10] = [
        (Self::Plain, "plain"),
        (Self::NoClear, "no-clear"),
        (Self::Unique, "unique"),
        (Self::Parents, "parents"),
        (Self::Caseless, "caseless"),
        (Self::Shared, "shared"),
        (Self::Merging, "merging"),
        (Self::SharedMerging, "shared-merging"),
        (Self::Events, "events"),
        (Self::TrackedEvents, "tracked-events"),
    ];

    pub(super) fn sends_events(self) -> bool {
        matches!(self, Self::Events | Self::TrackedEvents)
    }

    pub(super) fn is_shared(self) -> bool {
        matches!(self, Self::Shared | Self::SharedMerging)
    }

    pub(super) fn merges_records(self) -> bool {
        matches!(self, Self::Merging | Self::SharedMerging)
    }

    /// Whether the target compares the values of different keys.
    fn compares_values(self) -> bool {
        self == Self::Unique || self.merges_records()
    }

    /// Returns the key under which the target stores the row of `key`.
    pub(super) fn record_of(self, key: Key) -> Key {
        if self == Self::Caseless && key == 1 {
            0
        } else {
            key
        }
    }

    /// Returns every state of the view that respects the target's constraint.
    fn states(self) -> Vec<Rows> {
        let mut values = vec![Value::Valid(0), Value::Valid(1), Value::Bad];
        match self {
            Self::Unique => values.push(Value::Valid(2)),
            Self::Parents => values.extend((0..KEYS).map(Value::ChildOf)),
            _ => {}
        }
        let mut states = vec![Rows::default()];
        for key in 0..KEYS {
            for rows in states.clone() {
                states.extend(values.iter().map(|value| {
                    let mut rows = rows;
                    rows[key] = Some(*value);
                    rows
                }));
            }
        }
        states.retain(|rows| (0..KEYS).all(|key| self.is_consistent(rows, key)));
        states
    }

    fn is_consistent(self, rows: &Rows, key: Key) -> bool {
        match (self, rows[key]) {
            (_, value @ Some(Value::Valid(_))) if self.compares_values() => {
                !rows[..key].contains(&value)
            }
            (Self::Caseless, Some(_)) => key != 1 || rows[0].is_none(),
            (_, Some(Value::ChildOf(_))) => {
                let ancestor = (0..KEYS).fold(key, |key, _| match rows[key] {
                    Some(Value::ChildOf(parent)) => parent,
                    _ => key,
                });
                matches!(rows[ancestor], Some(Value::Valid(_) | Value::Bad))
            }
            _ => true,
        }
    }

    /// Whether each valid value first appears after the letters before it.
    fn is_canonical(self, history: &[Rows]) -> bool {
        let mut next = [0; KEYS];
        rows_of(history).all(|(key, value)| {
            let next = &mut next[if self.compares_values() { 0 } else { key }];
            let Value::Valid(number) = value else {
                return true;
            };
            *next += u8::from(number == *next);
            number < *next
        })
    }

    /// Whether `history` meets what distinguishes this target from a plain one.
    fn is_exercised_by(self, history: &[Rows]) -> bool {
        let rows = || rows_of(history);
        let is_passed_on = |&(key, value): &(Key, Value)| {
            value != Value::Bad && rows().any(|other| other.0 != key && other.1 == value)
        };
        let is_only_value =
            |(key, value): (Key, Value)| rows().all(|other| other.0 != key || other.1 == value);
        match self {
            Self::Plain | Self::Shared | Self::Events | Self::TrackedEvents => true,
            Self::NoClear => rows().any(|(_, value)| value == Value::Bad),
            Self::Unique => rows().any(|row| is_passed_on(&row)),
            // A value passes only from a deleted row. No order of updates is safe in such a target.
            Self::Merging | Self::SharedMerging => {
                rows().any(|row| is_passed_on(&row))
                    && rows().filter(is_passed_on).all(is_only_value)
            }
            Self::Parents => rows().any(|(_, value)| matches!(value, Value::ChildOf(_))),
            Self::Caseless => rows().any(|(key, _)| key == 1),
        }
    }

    /// Returns the view's state after each transaction, for all histories with up to `changes` changes.
    fn histories(self, changes: usize) -> Vec<Vec<Rows>> {
        let states = self.states();
        let mut all = Vec::new();
        let mut shorter = vec![(Vec::new(), changes)];
        for _ in 0..TRANSACTIONS {
            for (history, budget) in std::mem::take(&mut shorter) {
                let last = history.last().copied().unwrap_or_default();
                for rows in &states {
                    let cost = changed_keys(&last, rows).count();
                    // Only the first transaction may be empty, so that the snapshot is.
                    if cost > budget || (cost == 0 && !history.is_empty()) {
                        continue;
                    }
                    let longer = [&history[..], &[*rows]].concat();
                    if self.is_canonical(&longer) {
                        shorter.push((longer, budget - cost));
                    }
                }
            }
            all.extend(shorter.iter().map(|(history, _)| history.clone()));
        }
        all.retain(|history| {
            let is_used = |key| rows_of(history).any(|row| row.0 == key);
            let keys = key_count(history);
            keys > 0 && (0..keys).all(is_used) && self.is_exercised_by(history)
        });
        all
    }
}

/// Returns the keys whose rows differ.
pub(super) fn changed_keys(before: &Rows, after: &Rows) -> impl Iterator<Item = Key> {
    (0..KEYS).filter(|key| before[*key] != after[*key])
}

fn rows_of(history: &[Rows]) -> impl Iterator<Item = (Key, Value)> {
    let rows = history.iter().flat_map(|rows| rows.iter().enumerate());
    rows.filter_map(|(key, value)| Some((key, (*value)?)))
}

fn key_count(history: &[Rows]) -> usize {
    rows_of(history).map(|(key, _)| key + 1).max().unwrap_or(0)
}

/// A target, a sink and a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scenario {
    pub(super) shape: Shape,
    shape_name: &'static str,
    /// Whether the sink rejects the rows that the target refuses. Otherwise its write fails.
    pub(super) rejects: bool,
    /// Whether a worker can resume. Otherwise every start needs a resync.
    pub(super) retains_history: bool,
    /// The first key of the second view, if there is one.
    second_view: Option<Key>,
    /// A bit for each key that another writer has a record with.
    foreign: u8,
    /// The rows of the views after each transaction.
    pub(super) history: Vec<Rows>,
}

impl Scenario {
    /// Returns all scenarios whose histories have up to `changes` changes.
    pub(super) fn all(changes: usize) -> impl Iterator<Item = Self> {
        Shape::ALL.into_iter().flat_map(move |(shape, shape_name)| {
            let histories = shape.histories(changes).into_iter();
            histories.flat_map(move |history| {
                let simplest = Self {
                    shape,
                    shape_name,
                    rejects: false,
                    retains_history: true,
                    second_view: None,
                    foreign: 0,
                    history,
                };
                simplest.variants()
            })
        })
    }

    /// Reads the scenario at the beginning of a case's name.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (settings, transactions) = name.rsplit_once(']')?.0.split_once(" [")?;
        let has = |word: &str| settings.split(' ').any(|found| found == word);
        let (shape, shape_name) = Shape::ALL.into_iter().find(|(_, name)| has(name))?;
        let mut history = Vec::new();
        let mut rows = Rows::default();
        for transaction in transactions.split("] [") {
            for change in transaction.split_whitespace() {
                let (key, value) = match change.split_once('=') {
                    Some((key, value)) => (key, Some(Value::parse(value)?)),
                    None => (change.strip_prefix('-')?, None),
                };
                *rows.get_mut(key.parse::<Key>().ok()?)? = value;
            }
            history.push(rows);
        }
        let foreign = (0..KEYS).filter(|key| has(&format!("foreign={key}")));
        Some(Self {
            shape,
            shape_name,
            rejects: has("reject"),
            retains_history: has("resume"),
            second_view: (1..KEYS).find(|key| has(&format!("second-view={key}"))),
            foreign: foreign.map(|key| 1 << key).sum(),
            history,
        })
    }

    fn variants(&self) -> Vec<Self> {
        let keys = key_count(&self.history);
        let owners = if self.shape == Shape::Shared {
            1 << keys
        } else {
            1
        };
        let mut variants = Vec::new();
        for second_view in [None].into_iter().chain((1..keys).map(Some)) {
            for foreign in 0..owners {
                for rejects in [false, true] {
                    variants.extend([true, false].map(|retains_history| Self {
                        rejects,
                        retains_history,
                        second_view,
                        foreign,
                        ..self.clone()
                    }));
                }
            }
        }
        variants.retain(|variant| variant.has_sound_views() && variant.is_distinct());
        variants
    }

    /// A sink orders its rows by view, so only references to an earlier view can work. A caseless or
    /// merging target has the records of all views in one collection.
    fn has_sound_views(&self) -> bool {
        match self.shape {
            _ if self.second_view.is_none() => true,
            Shape::Plain | Shape::Shared | Shape::Merging | Shape::SharedMerging => true,
            Shape::Caseless => true,
            Shape::Events | Shape::TrackedEvents => true,
            Shape::Parents => rows_of(&self.history).all(|(key, value)| match value {
                Value::ChildOf(parent) => self.view_of(parent) < self.view_of(key),
                _ => true,
            }),
            Shape::NoClear | Shape::Unique => false,
        }
    }

    /// Whether no simpler scenario gets the same responses.
    fn is_distinct(&self) -> bool {
        let bad_keys = || rows_of(&self.history).filter(|row| row.1 == Value::Bad);
        let can_refuse = match self.shape {
            Shape::Unique | Shape::Parents | Shape::Merging | Shape::SharedMerging => true,
            // Only the edit after a failed write can make the sink start its snapshot again.
            Shape::NoClear => false,
            _ => self.foreign != 0 || bad_keys().next().is_some(),
        };
        (can_refuse || !self.rejects) && !bad_keys().any(|(key, _)| self.is_foreign(key))
    }

    /// Returns the number of changes in the history.
    pub(super) fn changes(&self) -> usize {
        let before = [Rows::default()]
            .into_iter()
            .chain(self.history.iter().copied());
        let transactions = before.zip(&self.history);
        transactions
            .map(|(before, after)| changed_keys(&before, after).count())
            .sum()
    }

    pub(super) fn views(&self) -> usize {
        1 + usize::from(self.second_view.is_some())
    }

    pub(super) fn view_of(&self, key: Key) -> usize {
        usize::from(self.second_view.is_some_and(|first| key >= first))
    }

    pub(super) fn is_foreign(&self, key: Key) -> bool {
        self.foreign & (1 << key) != 0
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let refusal = if self.rejects { "reject" } else { "fail" };
        let start = if self.retains_history {
            "resume"
        } else {
            "resync"
        };
        write!(f, "{} {refusal} {start}", self.shape_name)?;
        if let Some(key) = self.second_view {
            write!(f, " second-view={key}")?;
        }
        for key in (0..KEYS).filter(|key| self.is_foreign(*key)) {
            write!(f, " foreign={key}")?;
        }
        let mut before = Rows::default();
        for rows in &self.history {
            let change = |key| match rows[key] {
                Some(value) => format!("{key}={value}"),
                None => format!("-{key}"),
            };
            let changes: Vec<_> = changed_keys(&before, rows).map(change).collect();
            write!(f, " [{}]", changes.join(" "))?;
            before = *rows;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_key_has_each_history_once_up_to_the_names_of_its_values() {
        let histories = Shape::Plain.histories(KEYS * TRANSACTIONS);
        let of_one_key = histories.iter().filter(|history| key_count(history) == 1);
        // After an empty snapshot or not: 2 with one change and 5 with two. Without one: 14 with three.
        assert_eq!(of_one_key.count(), 2 * (2 + 5) + 14);
    }

    #[test]
    fn a_name_identifies_its_scenario() {
        for scenario in Scenario::all(3) {
            let name = format!("{scenario} run");
            assert_eq!(Scenario::parse(&name), Some(scenario), "{name}");
        }
    }
}
