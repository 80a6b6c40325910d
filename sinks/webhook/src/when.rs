//! The setting `when`, which selects the changes that become events.

use mz_sink_guest::event_format::EventFormat;
use mz_sink_guest::{Clock, Failure, Op, Result, View};

use crate::change::{Change, example_row};
use crate::liquid::Condition;
use crate::template::{unusable, with_previous_rows_advice};

const SETTING: &str = "sink.when";

const KINDS: [&str; 5] = ["insert", "update", "delete", "snapshot", "unknown"];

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
        for (variable, text) in condition.compared_strings() {
            let columns = views.iter().flat_map(|view| &view.columns);
            let possible: Vec<&str> = match variable {
                "op" => vec![Op::Put.name(), Op::Delete.name()],
                "kind" => KINDS.into(),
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

    /// Whether `change` is sent. The failure omits its reason, which could quote the row.
    pub fn holds(&self, change: &Change, clock: &dyn Clock) -> Result<bool, Failure> {
        let holds = change
            .row()
            .map(|row| self.0.holds(&change.variables(&row), clock));
        holds.and_then(|holds| holds.ok()).ok_or_else(|| {
            Failure::new(
                "template",
                format!("{SETTING} cannot be evaluated for this row"),
            )
        })
    }
}
