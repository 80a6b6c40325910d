//! Replaces the views and rows of a scenario, and keeps which keys and rows are equal.

use std::collections::HashMap;
use std::hash::Hash;

use mz_sink_core::typed::Type;

use super::DeclaredTable;
use crate::materialize::{Change, Column, Key, Row};
use crate::scenario::{Scenario, Step, ViewSpec};

/// A declared table in the place of one view of the scenario.
struct Substitute<'a> {
    table: &'a DeclaredTable,
    spec: ViewSpec,
    original: &'a ViewSpec,
}

impl Substitute<'_> {
    /// The columns that get long numbers, because no text distinguishes the events of one key.
    fn marker_columns(&self) -> Vec<usize> {
        let mut markers = Vec::new();
        for (at, column) in self.spec.columns.iter().enumerate() {
            match self.table.unsampled_type(column) {
                _ if self.spec.key.contains(&at) => {}
                Some(Type::Text) => return Vec::new(),
                Some(Type::Int32 | Type::Int64 | Type::Uint64 | Type::Numeric) => markers.push(at),
                _ => {}
            }
        }
        markers
    }
}

/// Numbers keys and rows across all tables, so that the values of different rows differ.
#[derive(Default)]
struct Generator<'a> {
    keys: HashMap<(&'a str, Key), usize>,
    rows: HashMap<(&'a str, Row), usize>,
    /// The number of the first key that got each generated key.
    owners: HashMap<(&'a str, Key), usize>,
    lacks_keys: bool,
}

fn number<T: Eq + Hash>(numbers: &mut HashMap<T, usize>, value: T) -> usize {
    let next = numbers.len() + 1;
    *numbers.entry(value).or_insert(next)
}

impl<'a> Generator<'a> {
    fn change(&mut self, substitute: &Substitute<'a>, change: &Change) -> Option<Change> {
        let Substitute {
            table,
            spec,
            original,
        } = substitute;
        let is_whole = change.row.len() == original.columns.len();
        let key = original.key_of(&change.row);
        let key_number = number(&mut self.keys, (&table.name, key));
        let row_number = number(&mut self.rows, (&table.name, change.row.clone()));
        let mut row = table.row(spec, key_number, row_number);
        for at in substitute.marker_columns() {
            row[at] = Some((1_246_000_000 + row_number).to_string());
        }
        let key = spec.key_of(&row);
        if *self
            .owners
            .entry((&table.name, key.clone()))
            .or_insert(key_number)
            != key_number
        {
            self.lacks_keys = true;
            return None;
        }
        Some(if is_whole {
            spec.change(change.op, row)
        } else {
            spec.deletion(row)
        })
    }
}

/// Assigns the tables to the scenario's views round-robin, and generates their rows. Also returns
/// whether all keys could be generated.
pub(super) fn with_generated_rows(
    tables: &[DeclaredTable],
    scenario: &Scenario,
) -> (Scenario, bool) {
    let pairs = tables.iter().zip(scenario.views.iter().cycle());
    let substitutes: Vec<_> = pairs
        .map(|(table, original)| Substitute {
            table,
            spec: table.spec(),
            original,
        })
        .collect();
    let substitutes_of = |view: &str| -> Vec<_> {
        substitutes
            .iter()
            .filter(|substitute| substitute.original.name == view)
            .collect()
    };
    let names = |view: &str| {
        substitutes_of(view)
            .into_iter()
            .map(|substitute| substitute.spec.name.clone())
    };
    let mut generator = Generator::default();
    let mut generate = |changes: &Vec<Change>| {
        let mut generated = Vec::new();
        for change in changes {
            for substitute in substitutes_of(&change.view) {
                generated.extend(generator.change(substitute, change));
            }
        }
        generated
    };
    let mut steps = Vec::new();
    for step in &scenario.steps {
        match step {
            Step::Batch(times) => {
                steps.push(Step::Batch(times.iter().map(&mut generate).collect()))
            }
            Step::Reread(view) => steps.extend(names(view).map(Step::Reread)),
            Step::Gap(view) => steps.extend(names(view).map(Step::Gap)),
            Step::Replace(view) => steps.extend(names(view).map(Step::Replace)),
            Step::AddColumn(view, column) => {
                let column = Column {
                    name: "mz_undeclared".into(),
                    ..column.clone()
                };
                steps.extend(names(view).map(|view| Step::AddColumn(view, column.clone())));
            }
            other => steps.push(other.clone()),
        }
    }
    let adapted = Scenario {
        views: tables.iter().map(DeclaredTable::spec).collect(),
        steps,
        ..scenario.clone()
    };
    (adapted, !generator.lacks_keys)
}
