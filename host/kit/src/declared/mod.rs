//! Scenarios for a sink that declares its columns.
//!
//! | scenario | what runs |
//! | --- | --- |
//! | about changes and faults, or random | the same steps with generated rows (`changes`) |
//! | about values or keys | rows with the hard values of the declared types (`hard`) |
//! | the author's own, or recorded | its rows, without the undeclared columns (`project`) |

mod changes;
mod hard;
mod project;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;

use mz_sink_core::declared::{DeclaredColumn, DeclaredView};
use mz_sink_core::typed::Type;

use crate::error::Unusable;
use crate::materialize::Column;
use crate::scenario::{Scenario, ViewSpec};
pub use values::ordinary_value;

const TOO_FEW_KEYS: &str = "the key has too few values; put {n} into its samples";

/// A configured view of a sink that declares its columns.
#[derive(Clone, Debug)]
pub struct DeclaredTable {
    /// The name that the sink sees.
    pub name: String,
    /// The key columns that the sink does not declare, and then those that it does.
    pub columns: Vec<DeclaredColumn>,
    /// The names of the key columns.
    pub key: Vec<String>,
    declared: DeclaredView,
    samples: BTreeMap<String, Vec<String>>,
}

impl DeclaredTable {
    /// Only Materialize knows an inferred key and the type of an undeclared key column. The defaults
    /// are `id` or else the first column, and `text`.
    pub fn new(name: String, declared: &DeclaredView, key: &[String]) -> Self {
        let spelled = |name: &String| {
            let mut columns = declared.columns.iter();
            let similar = columns.find(|column| column.name.eq_ignore_ascii_case(name));
            let column = declared.column(name).or(similar);
            column.map_or(name, |column| &column.name).clone()
        };
        let mut key: Vec<_> = key.iter().map(spelled).collect();
        if key.is_empty() {
            let column = declared.column("id").or(declared.columns.first());
            key.extend(column.map(|column| column.name.clone()));
        }
        let undeclared = key.iter().filter(|name| declared.column(name).is_none());
        let undeclared = undeclared.filter_map(|name| DeclaredColumn::parse(name, "text not null"));
        Self {
            name,
            columns: undeclared.chain(declared.columns.clone()).collect(),
            key,
            declared: declared.clone(),
            samples: BTreeMap::new(),
        }
    }

    /// Replaces the generated values of a column. Returns whether the table has that column.
    ///
    /// # Errors
    /// Returns the problem if a sample is not of the column's type.
    pub fn set_samples(&mut self, name: &str, samples: &[String]) -> Result<bool, String> {
        let Some(column) = self.columns.iter().find(|column| column.name == name) else {
            return Ok(false);
        };
        for sample in samples {
            for number in ["1", "9999"] {
                Column::from(column).check(Some(&sample.replace("{n}", number)))?;
            }
        }
        self.samples.insert(name.into(), samples.to_vec());
        Ok(true)
    }

    /// The ordinary value with this number, in Materialize's text form.
    pub fn value(&self, column: &str, sql_type: &str, number: usize) -> String {
        let samples = self.samples.get(column);
        match samples.and_then(|samples| samples.get(number.checked_rem(samples.len())?)) {
            Some(sample) if sql_type == "text" => {
                sample.replace("{n}", &values::long_number(number))
            }
            Some(sample) => sample.replace("{n}", &number.to_string()),
            None => {
                let is_key = self.key.iter().any(|name| name == column);
                ordinary_value(column, sql_type, is_key, number)
            }
        }
    }

    /// The view as the host delivers it, with its columns sorted by name.
    fn spec(&self) -> ViewSpec {
        sorted_view(
            &self.name,
            self.columns.iter().map(Column::from).collect(),
            &self.key,
        )
    }

    /// A row of [`Self::spec`] with ordinary values, which are numbered separately for its key.
    fn row(&self, spec: &ViewSpec, key: usize, rest: usize) -> Vec<Option<String>> {
        let value = |(at, column): (usize, &Column)| {
            let number = if spec.key.contains(&at) { key } else { rest };
            Some(self.value(&column.name, &column.ty, number))
        };
        spec.columns.iter().enumerate().map(value).collect()
    }

    /// The type from which hard values are drawn. A column with samples gets none.
    fn unsampled_type(&self, column: &Column) -> Option<Type> {
        (!self.samples.contains_key(&column.name)).then(|| Type::parse(&column.ty))
    }
}

impl From<&DeclaredColumn> for Column {
    fn from(column: &DeclaredColumn) -> Self {
        Self {
            name: column.name.clone(),
            ty: column.sql_type.clone(),
            type_mod: -1,
            nullable: column.nullable,
        }
    }
}

fn sorted_view(name: &str, mut columns: Vec<Column>, key: &[String]) -> ViewSpec {
    columns.sort_by(|a, b| a.name.cmp(&b.name));
    let position = |name: &String| columns.iter().position(|column| column.name == *name);
    ViewSpec {
        name: name.into(),
        key: key.iter().filter_map(position).collect(),
        columns,
    }
}

/// A scenario for the declared columns, or the reason why it does not apply to them.
pub(crate) type Adapted = Result<Scenario, &'static str>;

/// Adapts each scenario. Without tables, they stay as they are.
pub(crate) fn adapt(
    tables: &[DeclaredTable],
    scenarios: &[Scenario],
) -> Result<Vec<Adapted>, Unusable> {
    if tables.is_empty() {
        return Ok(scenarios.iter().cloned().map(Ok).collect());
    }
    let builtins = Scenario::all();
    let adapt = |scenario: &Scenario| {
        if builtins.contains(scenario) {
            return Ok(adapt_builtin(tables, scenario));
        }
        project::project(tables, scenario)
            .map(Ok)
            .map_err(|problem| {
                let name = &scenario.name;
                Unusable::Selection(
                    format!("the scenario {name} does not fit the sink: {problem}").into(),
                )
            })
    };
    scenarios.iter().map(adapt).collect()
}

fn adapt_builtin(tables: &[DeclaredTable], scenario: &Scenario) -> Adapted {
    if let Some(theme) = hard::Theme::of(&scenario.name) {
        return theme.scenario(tables, scenario);
    }
    let name = scenario.name.as_str();
    if scenario.changes_schema() || matches!(name, "many-columns" | "odd-names" | "word-keys") {
        return Err("the sink's columns are fixed");
    }
    if name == "several-views" && tables.len() == 1 {
        return Err("the sink has one view");
    }
    match changes::with_generated_rows(tables, scenario) {
        // Faults are worth injecting even with fewer rows.
        (adapted, is_complete) if is_complete || scenario.has_faults => Ok(adapted),
        _ => Err(TOO_FEW_KEYS),
    }
}

/// Adapts a random scenario.
pub(crate) fn adapt_random(tables: &[DeclaredTable], scenario: Scenario) -> Scenario {
    if tables.is_empty() {
        return scenario;
    }
    changes::with_generated_rows(tables, &scenario).0
}
