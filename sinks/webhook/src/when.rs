//! The setting `when`, which selects the changes that become events.

use mz_sink_guest::event_format::EventFormat;
use mz_sink_guest::events::Kind;
use mz_sink_guest::{Clock, Failure, Op, Result, View};

use crate::change::{Change, UNREADABLE_ROW, other_columns, with_example_deletion};
use crate::example::example_row;
use crate::liquid::{Condition, Deletion, Object};
use crate::template::{missing_in_deletions, refusal, unusable, with_previous_rows_advice};

const SETTING: &str = "sink.when";

pub(crate) struct When(Condition);

impl When {
    /// Parses and checks a condition. A mistake in a name would otherwise silently omit every event.
    pub fn new(
        source: &str,
        views: &[View],
        format: EventFormat,
        clock: &dyn Clock,
    ) -> Result<Self> {
        let condition = Condition::parse(source).map_err(|reason| {
            let advice = "write comparisons with `and`, `or` and `not`, without braces, parentheses \
                          or filters";
            unusable(SETTING, &reason).advise(advice)
        })?;
        // The first example of a put has every variable. Another view may have other columns.
        let example = |view| {
            let changes = Change::examples(view, Op::Put, false, format);
            changes[0].variables(&example_row(view, false))
        };
        let examples: Vec<_> = views.iter().map(example).collect();
        condition
            .check_variables(&examples, clock)
            .map_err(|reason| {
                unusable(SETTING, &with_previous_rows_advice(reason, &examples[0]))
            })?;
        let typed = |view| Change::typed_variables(view, format);
        let examples: Vec<_> = views.iter().map(typed).collect();
        (condition.check_comparisons(&examples, clock))
            .map_err(|problem| refusal(SETTING, problem, &examples[0]))?;
        for (variable, text) in condition.compared_strings() {
            let columns = views.iter().flat_map(|view| &view.columns);
            let possible: Vec<&str> = match variable {
                "view" => views.iter().map(|view| &*view.name).collect(),
                "changed" => columns.map(|column| &*column.name).collect(),
                _ => continue,
            };
            if !possible.contains(&text) {
                let possible = possible.join(", ");
                let reason = format!("`{variable}` never has {text:?}");
                return Err(unusable(SETTING, &reason).advise(format!("use one of {possible}")));
            }
        }
        Ok(Self(condition))
    }

    /// Refuses a condition that needs more than the key, which is all that a deletion has.
    pub fn check_deletions(&self, view: &View, clock: &dyn Clock) -> Result {
        let needed = |deletion: &Deletion| self.0.needed_column(deletion).map(String::from);
        let Some(column) = with_example_deletion(view, clock, needed) else {
            return Ok(());
        };
        let remedy = "begin the condition with `op == 'delete' or` to send every deletion";
        Err(missing_in_deletions(SETTING, &column, view, remedy))
    }

    /// Whether the condition is false for every deletion of `view`.
    pub fn omits_deletions(&self, view: &View, clock: &dyn Clock) -> bool {
        with_example_deletion(view, clock, |deletion| {
            self.0.excludes(deletion) == Ok(true)
        })
    }

    /// Whether `change` is sent.
    pub fn holds(&self, change: &Change, clock: &dyn Clock) -> Result<bool, Failure> {
        self.evaluate(change, clock).map_err(|reason| {
            let message = format!("{SETTING} cannot be evaluated for this row: {reason}");
            Failure::new("template", message)
        })
    }

    fn evaluate(&self, change: &Change, clock: &dyn Clock) -> Result<bool, String> {
        let variables = change.variables(&change.row().ok_or(UNREADABLE_ROW)?);
        if !change.lacks_previous_row() {
            return self.0.holds(&variables, clock);
        }
        // The deletion is sent unless it would be omitted whatever its previous row was.
        let row = variables.get("row").cloned().unwrap_or_default();
        let if_known = Object::new(variables.iter().map(|(name, value)| match name {
            "kind" => (name, Kind::Delete.as_str().into()),
            "before" => (name, row.clone()),
            _ => (name, value.clone()),
        }));
        let deletion = Deletion {
            variables: &if_known,
            missing: other_columns(change.view),
            is_example: false,
            clock,
        };
        Ok(!self.0.excludes(&deletion)? || self.0.holds(&variables, clock)?)
    }
}
