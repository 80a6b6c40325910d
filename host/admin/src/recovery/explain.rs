//! The request and the result of `explain`, and the words for each verdict.

use std::collections::BTreeMap;

use mz_sink_compare::explanation::{CommitState, RowVerdict};
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::duplicates::is_exact;
use mz_sink_core::statements::{identifier, literal};
use mz_sink_core::types::ColumnType;
use mz_sink_driver::FoundRow;
use mz_sink_message::{Audience, Message, Part, command, command_with, names};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::DeadLetterSummary;
use crate::pause::timestamp;

/// The most rows of each side, and the most dead letters, that an explanation lists.
const MAX_LISTED: usize = 20;

/// The row to explain.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainOptions {
    /// The view. Required if the sink has several.
    #[serde(default)]
    pub view: Option<String>,
    /// The value of each key column, as Materialize prints it. A view without a key takes any columns.
    pub row: BTreeMap<String, Option<String>>,
}

/// A row of a view or of a target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct CountedRow {
    /// A string or `null` for each column.
    pub values: BTreeMap<String, Option<String>>,
    /// How often the row is there.
    pub count: u64,
}

/// Why a row is in the target as it is.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// `equal`, `committed`, `pending`, `rejected`, `duplicated`, `not-in-view`, `missing`, `different`,
    /// `extra`, `not-loaded` or `undetermined`.
    pub verdict: String,
    /// The verdict as a sentence.
    pub summary: String,
    /// The view's name.
    pub view: String,
    /// The committed frontier, or `null` before the view's snapshot is committed.
    pub frontier: Option<String>,
    /// Up to 20 current rows of the view. `null` for a caller who may not read row values.
    pub view_rows: Option<Vec<CountedRow>>,
    /// The same for the target. Also `null` if the sink cannot read its target back.
    pub target_rows: Option<Vec<CountedRow>>,
    /// The number of rows that were read from the target. A sink that cannot read by key lists them all.
    pub listed_rows: u64,
    /// The columns that differ, if each side has one row.
    pub columns: Vec<String>,
    /// The row's last 20 dead letters, the oldest first.
    pub dead_letters: Vec<DeadLetterSummary>,
    /// What the host cannot know about the row.
    pub unknown: Vec<String>,
    /// The next step.
    pub help: Option<String>,
    /// `summary` and `help` as lists of texts and commands.
    #[schema(value_type = Object)]
    pub parts: Message,
}

impl Explanation {
    /// Explains a row. Each of its `letters` comes with whether it is superseded.
    pub fn new(
        found: &FoundRow,
        letters: &[(Entry, bool)],
        shares_target: bool,
        is_paused: bool,
    ) -> Self {
        let open = letters.iter().filter(|(_, is_superseded)| !is_superseded);
        let open = (open.map(|(letter, _)| letter)).max_by_key(|letter| letter.change.time);
        let verdict = found.facts.verdict(open.map(|letter| letter.change.time));
        let mut parts = message(verdict, found, open, shares_target);
        let awaits_commit = matches!(
            verdict,
            RowVerdict::Pending(_) | RowVerdict::NotLoaded | RowVerdict::Undetermined
        );
        if is_paused && awaits_commit {
            parts = (parts.without_remedy().append(", and the sink is paused")).advise_with(
                "{} shows why, and {} continues it",
                ["status", "resume"].map(command),
            );
        }
        let (summary, help) = parts.problem_and_remedy(&Audience::default());
        let view_rows = found.view_rows.iter().map(|(values, count)| CountedRow {
            values: values.clone(),
            count: *count,
        });
        let listed = letters
            .iter()
            .skip(letters.len().saturating_sub(MAX_LISTED));
        let summarize = |(letter, is_superseded): &(Entry, bool)| DeadLetterSummary {
            is_superseded: *is_superseded,
            ..letter.into()
        };
        Self {
            verdict: verdict.code().into(),
            summary,
            view: found.view.name.clone(),
            frontier: found.frontier.map(|frontier| frontier.to_string()),
            view_rows: Some(view_rows.take(MAX_LISTED).collect()),
            target_rows: target_rows(found),
            listed_rows: found.listing.rows,
            columns: differing_columns(found),
            dead_letters: listed.map(summarize).collect(),
            unknown: unknown(verdict, found, shares_target),
            help,
            parts,
        }
    }
}

fn target_rows(found: &FoundRow) -> Option<Vec<CountedRow>> {
    let mut rows = Vec::new();
    for (row, count) in found.facts.target.as_ref()? {
        let values = found.form.key(&row.key).into_iter();
        let values = values.chain(found.form.rest(&row.rest));
        let owned = |(name, text): (&str, Option<&str>)| (name.into(), text.map(String::from));
        rows.push(CountedRow {
            values: values.map(owned).collect(),
            count: *count,
        });
    }
    rows.sort_unstable();
    rows.truncate(MAX_LISTED);
    Some(rows)
}

fn differing_columns(found: &FoundRow) -> Vec<String> {
    let view = Vec::from_iter(found.facts.view.keys());
    let target = Vec::from_iter(found.facts.target.iter().flat_map(|rows| rows.keys()));
    let ([view], [target]) = (&view[..], &target[..]) else {
        return Vec::new();
    };
    let columns = found.form.differing(&view.rest, &target.rest);
    columns.into_iter().map(String::from).collect()
}

fn message(
    verdict: RowVerdict,
    found: &FoundRow,
    letter: Option<&Entry>,
    shares_target: bool,
) -> Message {
    let status =
        |problem: String, remedy| Message::new(problem).advise_with(remedy, [command("status")]);
    let repair = || command_with("verify", ["--repair"]);
    let rewrite = |problem: &str| {
        let part = if found.facts.has_key {
            resend(found)
        } else {
            repair()
        };
        Message::new(problem).advise_with("write it again with {}", [part])
    };
    match verdict {
        RowVerdict::Equal => Message::new("the row is delivered and equal"),
        RowVerdict::Committed => {
            let message = Message::new("the sink has committed the row, and has not rejected it");
            if !found.facts.has_key {
                return message;
            }
            message.advise_with("if it has not arrived, run {}", [resend(found)])
        }
        RowVerdict::Pending(time) => status(
            format!(
                "the row changed at {}, after the last commit",
                timestamp(time)
            ),
            "wait for the next commit; {} shows whether the sink is running",
        ),
        RowVerdict::Rejected(time) => {
            let id = letter.map_or("", |letter| &letter.id);
            let id = id.get(..12).unwrap_or(id);
            let category = letter.map_or("", |letter| &letter.category);
            let time = timestamp(time);
            Message::new(format!(
                "the row's change at {time} was rejected ({category})"
            ))
            .advise_with(
                "see why with {}, fix the cause, and run {}",
                [
                    command_with("dlq show", [id]),
                    command_with("dlq replay", [id]),
                ],
            )
        }
        RowVerdict::Duplicated => {
            let rows: u64 = found.facts.view.values().sum();
            Message::new(format!(
                "the row's key is duplicated: {rows} rows of the view have it"
            ))
            .advise("remove all but one of them from the view, and the sink delivers that one")
        }
        RowVerdict::NotInView => Message::new("the row is not in the view")
            .advise("if it should be, check the view's query and its inputs in Materialize"),
        RowVerdict::Missing => rewrite("the row is committed, but the target does not have it"),
        RowVerdict::Different => rewrite("the row is committed, but differs in the target"),
        RowVerdict::Extra if shares_target => Message::new(
            "the row is not in the view, but the shared target has a record with its key",
        )
        .advise("remove that record in the target, unless another writer needs it"),
        RowVerdict::Extra => Message::new("the row is not in the view, but the target has it")
            .advise_with("remove it with {}", [repair()]),
        RowVerdict::NotLoaded => status(
            "the sink has not committed the view's snapshot yet".into(),
            "run the sink, and follow it with {}",
        ),
        RowVerdict::Undetermined => status(
            "the row may have changed after the last commit, whose history is lost".into(),
            "let the sink catch up, and ask again while it runs; {} shows its state",
        ),
    }
}

/// Returns the command that sends the row again.
fn resend(found: &FoundRow) -> Part {
    let terms = found.view.key.iter().map(|at| {
        let column = &found.view.columns[*at];
        let is_plain = (column.name.chars()).all(|c| c.is_ascii_lowercase() || c == '_');
        let name = if is_plain && column.name != "not" {
            column.name.clone()
        } else {
            identifier(&column.name)
        };
        use ColumnType::{Int16, Int32, Int64};
        match found.key.get(&column.name).and_then(Option::as_deref) {
            None => format!("{name} IS NULL"),
            Some(value) if matches!(column.ty, Int16 | Int32 | Int64) => {
                format!("{name} = {value}")
            }
            Some(value) => format!("{name} = {}", literal(value)),
        }
    });
    let condition = Vec::from_iter(terms).join(" AND ");
    let mut arguments = vec!["--where", &condition];
    if found.has_other_views {
        arguments.extend(["--view", &found.view.name]);
    }
    command_with("resend", arguments)
}

/// Lists what limits the verdict.
fn unknown(verdict: RowVerdict, found: &FoundRow, shares_target: bool) -> Vec<String> {
    let mut unknown = Vec::new();
    let facts = &found.facts;
    if found.listing.is_masked {
        unknown.push(
            "the target's row, because it contains the value of a secret, which the host masks. Its \
             other columns are equal"
                .into(),
        );
    } else if facts.target.is_none() && facts.commit != CommitState::NotLoaded {
        unknown.push(
            "what the receiver has, because the sink cannot read it back. The sink's settings may \
             also omit a row, and a discarded dead letter leaves no trace"
                .into(),
        );
    }
    let left_out = found.form.left_out();
    if !left_out.is_empty() && facts.target.as_ref().is_some_and(|rows| !rows.is_empty()) {
        let columns = names::quoted(left_out);
        unknown.push(format!(
            "the target's values of {columns}, which it does not return exactly"
        ));
    }
    if verdict == RowVerdict::Missing && found.listing.may_expire {
        unknown.push("whether the row has expired in the target".into());
    }
    if verdict == RowVerdict::Extra && shares_target {
        unknown.push("which writer has created the record".into());
    }
    let mut key = found.view.key.iter().map(|at| &found.view.columns[*at]);
    if facts.view.is_empty() && !key.all(|column| is_exact(&column.ty)) {
        unknown.push("whether the view has a key that only prints like this one".into());
    }
    unknown
}
