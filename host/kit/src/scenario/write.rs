//! Writes a scenario as `parse` reads it, so that a reduced one can be kept.

use std::fmt;

use mz_sink_core::statements::identifier;

use super::{Scenario, Step, ViewSpec};
use crate::materialize::{Change, Column, Op};

/// A longer run of leading `x` is written as `{x*N}`. Other longer strings are truncated.
const LONG: usize = 60;

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# {}", self.about)?;
        writeln!(f, "rule {}", self.rule.id)?;
        if self.is_shared {
            writeln!(f, "shared")?;
        }
        if self.may_reject {
            writeln!(f, "may-reject")?;
        }
        if let Some(requests) = self.quota {
            writeln!(f, "quota {requests}")?;
        }
        for error in &self.item_errors {
            writeln!(f, "item-error {} {}", error.path, error.body)?;
        }
        for view in &self.views {
            writeln!(f, "view {view}")?;
        }
        for step in &self.steps {
            match step {
                Step::Batch(times) => {
                    for (time, changes) in times.iter().enumerate() {
                        writeln!(f, "{}", if time == 0 { "batch" } else { "then" })?;
                        changes.iter().try_for_each(|change| change.fmt(f))?;
                    }
                }
                Step::Restart => writeln!(f, "restart")?,
                Step::Reread(view) => writeln!(f, "reread {view}")?,
                Step::Gap(view) => writeln!(f, "gap {view}")?,
                Step::Replace(view) => writeln!(f, "replace {view}")?,
                Step::AddColumn(view, column) => writeln!(f, "add-column {view} {column}")?,
                Step::Swap(view) => writeln!(f, "swap {view}")?,
                Step::AddView(view) => writeln!(f, "add-view {view}")?,
                Step::RemoveView(view) => writeln!(f, "remove-view {view}")?,
                Step::Replay => writeln!(f, "replay")?,
                Step::Bystander => writeln!(f, "bystander")?,
                Step::Intrude => writeln!(f, "intrude")?,
                Step::Maintain => writeln!(f, "maintain")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for ViewSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<_> = self.columns.iter().map(Column::to_string).collect();
        let key = self.key.iter().map(|at| quoted(&self.columns[*at].name));
        let columns = columns.join(", ");
        let key = key.collect::<Vec<_>>().join(", ");
        write!(f, "{} ({columns}) key ({key})", self.name)
    }
}

impl fmt::Display for Column {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", quoted(&self.name), self.ty)?;
        if self.type_mod >= 0 {
            write!(f, "(39,{})", (self.type_mod - 4) & 0x7ff)?;
        }
        f.write_str(if self.nullable { "" } else { " not null" })
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = match self.op {
            Op::Insert => '+',
            Op::Replace => '=',
            Op::Delete => '-',
        };
        let values: Vec<_> = self
            .row
            .iter()
            .map(|value| written(value.as_deref()))
            .collect();
        writeln!(f, "{op} {} [{}]", self.view, values.join(", "))
    }
}

/// Quotes the name of a column if it needs that.
fn quoted(name: &str) -> String {
    if name.contains([' ', ',', '"', '(', ')']) {
        identifier(name)
    } else {
        name.into()
    }
}

fn written(value: Option<&str>) -> String {
    let Some(text) = value else {
        return "null".into();
    };
    let rest = text.trim_start_matches('x');
    let letters = text.len() - rest.len();
    let text = match letters > LONG {
        true => format!("{{x*{letters}}}{rest}"),
        false => text.into(),
    };
    let start: String = text.chars().take(LONG).collect();
    let is_whole = start.len() == text.len();
    serde_json::json!(if is_whole { start } else { start + "…" }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_as_the_same() {
        let name = r#""Order ""Id"", (a""#;
        let text = format!("# Odd.\nview v ({name} uuid not null, b text) key ({name})\nbatch");
        let odd = Scenario::parse("odd", &text).expect("a scenario");
        assert_eq!(odd.views[0].columns[0].name, "Order \"Id\", (a");
        for scenario in Scenario::all().into_iter().chain([odd]) {
            let text = scenario.to_string();
            let read = Scenario::parse(&scenario.name, &text);
            let read = read.unwrap_or_else(|error| panic!("{error}:\n{text}"));
            let plain = |mut scenario: Scenario| {
                scenario.has_faults = false;
                scenario
            };
            assert_eq!(plain(read), plain(scenario), "{text}");
        }
    }
}
