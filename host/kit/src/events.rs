//! Checks the events that an event sink has sent.
//!
//! Only the sink knows the format of its events, so this searches them for words that are unique to
//! one key or one row of the scenario. A [`Kind`] is something that a sink may omit on purpose: a
//! column, all deletions, or changes that are superseded within a batch. If the sink tried to send
//! any change of a kind, all changes of that kind must arrive.

use std::collections::{BTreeMap, HashMap, HashSet};

use aho_corasick::BuildError;
use mz_sink_core::types::Envelope;

use crate::materialize::{Change, Key, Move};
use crate::problem::Problem;
use crate::record::Delivery;
use crate::scenario::Scenario;
use crate::words::Words;

/// The most events that a finding lists.
const SHOWN: usize = 5;

/// The changes of one batch.
#[derive(Debug)]
pub(crate) struct Sent {
    /// The number of deliveries before this batch.
    pub(crate) from: usize,
    pub(crate) moves: Vec<Move>,
}

/// What a sink can leave out by choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind<'a> {
    /// A column of a view.
    Column(&'a str, usize),
    /// A column of a view, in changes that others of the same key follow in the same batch.
    Passing(&'a str, usize),
    Deletions,
}

/// A word that an event about a change must have, if its kind is sent.
struct Mark<'a> {
    kind: Kind<'a>,
    /// Whether the word is from the key, so that all rows with that key have it.
    is_of_key: bool,
    of: &'a Move,
    word: &'a str,
    number: usize,
    /// Whether the word arrived before `write` returned.
    is_sent: bool,
    /// Whether any request had the word by then, even one that was not accepted.
    is_attempted: bool,
    /// The last accepted delivery that has the word, from this batch on.
    last: Option<usize>,
}

/// Only a note, because a sink for chat messages may omit deletions on purpose.
const OMITS_DELETIONS: &str =
    "no event reports a deleted row: unless this is intended, the sink loses deletions";

/// How much a run could verify of what a sink has delivered. A later variant proves more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryCheck {
    /// The scenario has no change that could be recognised, or leaves no value beside the keys.
    #[default]
    NotApplicable,
    /// No event has a recognisable value, so the run has only verified that each batch produced events.
    Counted,
    /// The rows that were read back have no value beside their keys, so an update could have been lost.
    KeysOnly,
    /// The events were compared with the changes, or the rows with their view.
    Compared,
}

/// Checks that each change was sent with its values, and that the last one of each key came last.
/// Returns how much that has proved, and a note for the author about behaviour that may be intended.
pub(crate) fn judge(
    scenario: &Scenario,
    envelope: Envelope,
    batches: &[Sent],
    deliveries: &[Delivery],
) -> Result<(DeliveryCheck, Option<&'static str>), Problem> {
    let words = words(scenario);
    let words =
        words.map_err(|error| Problem::Unusable(format!("too many rows: {error}").into()))?;
    let accepted = deliveries
        .iter()
        .enumerate()
        .filter(|(_, delivery)| delivery.is_accepted);
    let places = words.places(accepted.map(|(number, delivery)| (number, &*delivery.text)));
    let attempts = words.places(
        deliveries
            .iter()
            .map(|delivery| &*delivery.text)
            .enumerate(),
    );
    let ends = batches.iter().skip(1).map(|batch| batch.from);
    let ends = ends.chain([deliveries.len()]);
    let mut marks = Vec::new();
    for (Sent { from, moves }, end) in batches.iter().zip(ends) {
        let has_new = |change: &&Move| change.row.is_some() && !change.is_passing;
        let own = deliveries.get(*from..end).unwrap_or_default();
        let new: Vec<_> = moves.iter().filter(has_new).collect();
        if !new.is_empty() && !own.iter().any(|delivery| delivery.is_accepted) {
            return Err(Problem::NotSent(shown(new)));
        }
        for mut mark in moves.iter().flat_map(|change| marks_of(change, &words)) {
            let (before, since) = {
                let places = &places[mark.number];
                places.split_at(places.partition_point(|place| place < from))
            };
            // The word was sent before its row existed, so it is the sink's own, such as a field
            // name.
            if !mark.is_of_key && !before.is_empty() {
                continue;
            }
            mark.is_sent = since.first().is_some_and(|first| *first < end);
            mark.is_attempted = attempts[mark.number]
                .iter()
                .any(|at| (*from..end).contains(at));
            mark.last = since.last().copied();
            marks.push(mark);
        }
    }
    complete(&marks)?;
    // With the diff envelope, a retraction repeats the old row, so order cannot be checked.
    if envelope == Envelope::Upsert {
        in_order(&marks)?;
    }
    if marks.is_empty() {
        return Ok((DeliveryCheck::NotApplicable, None));
    }
    if !marks.iter().any(|mark| mark.is_sent) {
        return Ok((DeliveryCheck::Counted, None));
    }
    let mut deletions = marks.iter().filter(|mark| mark.kind == Kind::Deletions);
    let omits = deletions.clone().next().is_some() && deletions.all(|mark| !mark.is_sent);
    Ok((DeliveryCheck::Compared, omits.then_some(OMITS_DELETIONS)))
}

/// Checks that a kind was sent completely if any of it was attempted.
fn complete(marks: &[Mark<'_>]) -> Result<(), Problem> {
    let mut kinds: BTreeMap<Kind<'_>, Vec<&Mark<'_>>> = BTreeMap::new();
    for mark in marks {
        kinds.entry(mark.kind).or_default().push(mark);
    }
    let is_sent = |marks: &&Vec<&Mark<'_>>| marks.iter().any(|mark| mark.is_attempted);
    let sent = kinds.values().filter(is_sent).flatten();
    let missing: Vec<_> = sent.filter(|mark| !mark.is_sent).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let is_there = |of: &Move| {
        let mut of = marks.iter().filter(|mark| std::ptr::eq(mark.of, of));
        of.any(|mark| mark.is_sent)
    };
    if missing.iter().all(|mark| is_there(mark.of)) {
        let lines = missing.iter().take(SHOWN);
        let lines = lines.map(|mark| format!("{}: no event has {}", line(mark.of), mark.word));
        return Err(Problem::Altered(lines.collect()));
    }
    let missing = missing.into_iter().filter(|mark| !is_there(mark.of));
    Err(Problem::NotSent(shown(missing.map(|mark| mark.of))))
}

/// Checks that no row of a key was last delivered after a newer row of that key.
fn in_order(marks: &[Mark<'_>]) -> Result<(), Problem> {
    let rows = marks.iter().filter(|mark| !mark.is_of_key);
    let mut latest: BTreeMap<(&str, &Key), &Mark<'_>> = BTreeMap::new();
    for mark in rows.filter(|mark| mark.last.is_some()) {
        let key = (mark.of.view.as_str(), &mark.of.key);
        match latest.get(&key) {
            Some(earlier) if earlier.last > mark.last => {
                let lines = vec![line(mark.of), line(earlier.of)];
                return Err(Problem::Disordered(lines));
            }
            _ => latest.insert(key, mark),
        };
    }
    Ok(())
}

/// The words of all rows of a scenario.
fn words(scenario: &Scenario) -> Result<Words<'_>, BuildError> {
    let mut rows = HashMap::new();
    let mut keys = HashMap::new();
    let mut texts = Vec::new();
    for Change { view, row, .. } in scenario.all_changes() {
        let Some(spec) = scenario
            .views
            .iter()
            .find(|candidate| candidate.name == *view)
        else {
            continue;
        };
        let next = (rows.len(), keys.len());
        let row_number = *rows.entry((view, row)).or_insert(next.0);
        let key_number = *keys.entry((view, spec.key_of(row))).or_insert(next.1);
        let of_row = row.iter().flatten();
        texts.extend(of_row.map(|text| (text.as_str(), row_number, key_number)));
    }
    Words::new(&texts)
}

/// The words that tell a change from all others.
fn marks_of<'a>(of: &'a Move, words: &Words<'_>) -> Vec<Mark<'a>> {
    let mark = |kind, is_of_key, (number, word)| Mark {
        kind,
        is_of_key,
        of,
        word,
        number,
        is_sent: false,
        is_attempted: false,
        last: None,
    };
    let Some(row) = &of.row else {
        let keys = of.key.iter().flatten();
        let word = keys.filter_map(|text| words.of(text, true)).next();
        let word = if of.is_passing { None } else { word };
        return word
            .map(|word| mark(Kind::Deletions, true, word))
            .into_iter()
            .collect();
    };
    let mut marks = Vec::new();
    let mut seen = HashSet::new();
    for (at, text) in row.iter().enumerate() {
        let Some(text) = text else { continue };
        let column = match of.is_passing {
            true => Kind::Passing(&of.view, at),
            false => Kind::Column(&of.view, at),
        };
        let is_key = of.key.iter().flatten().any(|value| value == text);
        let word = match is_key {
            true => {
                if of.is_passing {
                    None
                } else {
                    words.of(text, true)
                }
            }
            false => words.of(text, false),
        };
        if let Some(word) = word.filter(|(number, _)| seen.insert(*number)) {
            marks.push(mark(column, is_key, word));
        }
    }
    marks
}

/// Formats the first few distinct changes.
fn shown<'a>(moves: impl IntoIterator<Item = &'a Move>) -> Vec<String> {
    let mut seen = HashSet::new();
    let lines = moves.into_iter().map(line);
    let lines = lines.filter(|line| seen.insert(line.clone()));
    lines.take(SHOWN).collect()
}

fn line(of: &Move) -> String {
    let joined = |values: &[Option<String>]| {
        let values = values
            .iter()
            .map(|value| value.as_deref().unwrap_or("NULL"));
        values.collect::<Vec<_>>().join(", ")
    };
    match &of.row {
        Some(row) => format!("{}: {}", of.view, joined(row)),
        None => format!("{}: {} was deleted", of.view, joined(&of.key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::materialize::World;
    use crate::scenario::Step;

    const SCENARIO: &str = "view v (id text not null, name text, size bigint) key (id)\n\
        batch\n+ v [\"pear\", \"first\", 1]\n+ v [\"plum\", \"second\", 2]\n+ v [\"lemon\", \"third\", 3]\n\
        batch\n= v [\"pear\", \"fourth one\", 12345678]\n= v [\"plum\", \"fifth one\", 9007199254740993]\n\
        batch\n= v [\"pear\", \"sixth\", 4]\n- v [\"plum\"]\n\
        batch\n- v [\"lemon\"]\n";

    /// What a sink sends for each batch after the first.
    type Events<'a> = [&'a [&'a str]; 3];

    /// Those of a sink that sends everything.
    const ALL: Events<'_> = [
        &["pear fourth 12345678", "plum fifth 9007199254740993"],
        &["pear sixth 4", "plum gone"],
        &["lemon gone"],
    ];

    /// Judges a sink that sends these events. One with `!` was not accepted.
    fn judged(events: Events<'_>) -> Result<(DeliveryCheck, Option<&'static str>), Problem> {
        let scenario = Scenario::parse("s", SCENARIO).expect("a scenario");
        let world = World::new();
        let view = &scenario.views[0];
        world.create(&view.name, &view.columns, &view.key);
        let mut batches = Vec::new();
        let mut from = 0;
        for (step, batch) in scenario.steps.iter().zip(0..) {
            let Step::Batch(times) = step else { continue };
            let before = world.frontier() - 1;
            world.advance(times);
            if batch > 0 {
                let moves = world.moves(before);
                batches.push(Sent { from, moves });
                from += events[batch - 1].len();
            }
        }
        let deliveries = events.concat().into_iter().map(|event| Delivery {
            text: event.trim_start_matches('!').into(),
            is_accepted: !event.starts_with('!'),
        });
        let deliveries: Vec<_> = deliveries.collect();
        judge(&scenario, Envelope::Upsert, &batches, &deliveries)
    }

    #[test]
    fn everything_that_a_sink_sends_of_a_kind_must_arrive() {
        assert_eq!(
            judged(ALL).expect("all of it"),
            (DeliveryCheck::Compared, None)
        );
        let note = judged([ALL[0], &["pear sixth"], &[]]).expect("no deletions");
        assert_eq!(note, (DeliveryCheck::Compared, Some(OMITS_DELETIONS)));
        let note = judged([&["cGVhcg=="], &["cGx1bQ=="], &["bGVtb24="]]).expect("in Base64");
        assert_eq!(note, (DeliveryCheck::Counted, None));
        judged([&["pear fourth", "plum fifth"], &["pear sixth"], &[]]).expect("two columns");
        judged([&["pear is new", "plum is new"], &["pear is new"], &[]]).expect("only keys");
        let cases: [(Events<'_>, &str); 5] = [
            ([&["!pear fourth", "other"], &["other"], &[]], "fourth one"),
            ([&[], &[], &[]], "fourth one"),
            (
                [&["pear fourth", "!plum fifth"], ALL[1], ALL[2]],
                "fifth one",
            ),
            ([ALL[0], &["plum gone"], ALL[2]], "sixth"),
            ([ALL[0], ALL[1], &[]], "lemon was deleted"),
        ];
        for (events, says) in cases {
            match judged(events) {
                Err(Problem::NotSent(lines)) => {
                    assert!(lines.concat().contains(says), "{events:?}: {lines:?}");
                }
                other => panic!("{events:?}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_value_that_is_sent_for_some_rows_must_be_right_for_all() {
        let rounded = [ALL[0][0], "plum fifth 9007199254740992"];
        let Err(Problem::Altered(lines)) = judged([&rounded, ALL[1], ALL[2]]) else {
            panic!("a rounded number is no finding");
        };
        assert!(
            lines[0].ends_with("no event has 9007199254740993"),
            "{lines:?}"
        );
    }

    #[test]
    fn a_column_may_also_be_omitted_from_changes_that_others_follow() {
        let text = "view v (id integer, a text, b text) key (id)\nbatch\n\
            + v [1, \"first\", \"omitted\"]\nthen\n= v [1, \"second\", \"hidden\"]";
        let scenario = Scenario::parse("s", text).expect("a scenario");
        let world = World::new();
        let view = &scenario.views[0];
        world.create(&view.name, &view.columns, &view.key);
        let Step::Batch(times) = &scenario.steps[0] else {
            panic!("no batch")
        };
        world.advance(times);
        let batches = [Sent {
            from: 0,
            moves: world.moves(0),
        }];
        let deliveries = ["first", "second"].map(|text| Delivery {
            text: text.into(),
            is_accepted: true,
        });
        judge(&scenario, Envelope::Upsert, &batches, &deliveries).expect("one of two columns");
    }

    #[test]
    fn the_last_change_of_a_key_must_come_last() {
        let repeated = [ALL[0], ALL[0]].concat();
        judged([&repeated, ALL[1], ALL[2]]).expect("repeated in order");
        let late = judged([ALL[0], &["pear sixth", "plum gone", "pear fourth"], ALL[2]]);
        assert!(matches!(late, Err(Problem::Disordered(_))), "{late:?}");
    }
}
