//! The scenarios about values and keys, for the declared types.

use std::collections::HashSet;

use mz_sink_core::typed::Type;

use super::{Adapted, DeclaredTable, TOO_FEW_KEYS, values};
use crate::materialize::{Column, Op};
use crate::scenario::{Scenario, Step, ViewSpec};

type Values = Vec<Option<String>>;

/// What is hard about the values of a scenario.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Theme {
    Nulls,
    Texts,
    Numbers,
    Extremes,
    Nested,
    Large,
    SimilarKeys,
    LongKeys,
    NullKeys,
}

impl Theme {
    pub(super) fn of(scenario: &str) -> Option<Self> {
        Some(match scenario {
            "null-values" => Self::Nulls,
            "texts" => Self::Texts,
            "numbers" => Self::Numbers,
            "all-types" => Self::Extremes,
            "nested-types" => Self::Nested,
            "large-values" => Self::Large,
            "whole-key" => Self::SimilarKeys,
            "long-keys" => Self::LongKeys,
            "null-key" => Self::NullKeys,
            _ => return None,
        })
    }

    fn is_about_keys(self) -> bool {
        matches!(self, Self::SimilarKeys | Self::LongKeys | Self::NullKeys)
    }

    fn values(self, table: &DeclaredTable, column: &Column) -> Values {
        match (self, table.unsampled_type(column)) {
            (Self::Nulls | Self::NullKeys, _) if column.nullable => vec![None],
            (_, Some(ty)) => self.of_type(&ty).into_iter().map(Some).collect(),
            (_, None) => Vec::new(),
        }
    }

    /// The hard values of the type itself, and then those of its elements or fields.
    fn of_type(self, ty: &Type) -> Vec<String> {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let long = |length: usize, suffix: &str| "x".repeat(length) + suffix;
        let mut own = match (self, ty) {
            (Self::Large, Type::Text) => vec![long(50_000, ""), long(1_000_000, "")],
            (Self::LongKeys, Type::Text) => {
                vec![long(80, "a"), long(80, "b"), long(600, "a"), long(600, "b")]
            }
            (Self::Nested, _) => owned(values::nested(ty)),
            (Self::Texts, Type::Text) => owned(values::TEXTS),
            (Self::Numbers, _) => owned(values::precise(ty)),
            (Self::Extremes, _) => owned(values::extreme(ty)),
            (Self::SimilarKeys, _) => owned(values::similar_keys(ty)),
            _ => Vec::new(),
        };
        let inner = |ty: &Type| {
            let mut values = self.of_type(ty);
            // A megabyte in every container would only make the scenario slow.
            values.retain(|value| value.len() < 100_000);
            values
        };
        own.extend(values::containing(ty, &inner));
        own
    }

    /// For each row, the positions and the values that replace ordinary ones.
    fn overrides(
        self,
        table: &DeclaredTable,
        spec: &ViewSpec,
    ) -> Vec<Vec<(usize, Option<String>)>> {
        let mut rows = Vec::new();
        let columns = spec.columns.iter().enumerate();
        let columns = columns.filter(|(at, _)| spec.key.contains(at) == self.is_about_keys());
        for (at, column) in columns {
            let mut values = self.values(table, column);
            if self == Self::SimilarKeys {
                values.push(Some(table.value(&column.name, &column.ty, 2)));
            }
            // Keys differ in one column at a time, and a sink may depend on one NULL without another.
            let is_alone = self.is_about_keys() || matches!(self, Self::Nulls | Self::Large);
            let first = if is_alone { rows.len() } else { 0 };
            rows.resize(rows.len().max(first + values.len()), Vec::new());
            for (row, value) in rows[first..].iter_mut().zip(values) {
                row.push((at, value));
            }
        }
        if matches!(self, Self::Nulls | Self::NullKeys) && rows.len() > 1 {
            rows.push(rows.concat());
        }
        if self == Self::SimilarKeys {
            rows.extend(ambiguous_keys(table, spec));
        }
        rows
    }

    /// After a snapshot with an ordinary row, the hard rows arrive, and then change or are deleted.
    pub(super) fn scenario(self, tables: &[DeclaredTable], original: &Scenario) -> Adapted {
        let [mut snapshot, mut hard, mut afterwards, mut again] = [const { Vec::new() }; 4];
        let mut number = 0;
        let mut next = || {
            number += 1;
            number
        };
        let mut reason = "no declared column has such values";
        // Events are recognized by their keys, so each table has its own.
        for (table, first_key) in tables.iter().zip((1..).step_by(1000)) {
            let spec = table.spec();
            let first = table.row(&spec, first_key, next());
            let mut keys = HashSet::from([spec.key_of(&first)]);
            snapshot.push(spec.change(Op::Insert, first));
            for (index, overrides) in self.overrides(table, &spec).into_iter().enumerate() {
                let key = if self.is_about_keys() {
                    first_key
                } else {
                    first_key + 1 + index
                };
                let hard_row = |number| {
                    let mut row = table.row(&spec, key, number);
                    for (at, value) in &overrides {
                        row[*at].clone_from(value);
                    }
                    row
                };
                let row = hard_row(next());
                if !keys.insert(spec.key_of(&row)) {
                    reason = TOO_FEW_KEYS;
                    continue;
                }
                hard.push(spec.change(Op::Replace, row.clone()));
                if self.is_about_keys() {
                    afterwards.extend((index % 2 == 0).then(|| spec.deletion(row)));
                } else {
                    afterwards.push(spec.change(Op::Replace, table.row(&spec, key, next())));
                }
                // A sink that merges updates must also replace a value by NULL. The other values are
                // new, because events are recognized by them.
                if self == Self::Nulls {
                    again.push(spec.change(Op::Replace, hard_row(next())));
                }
            }
        }
        if hard.is_empty() {
            return Err(reason);
        }
        let again = (!again.is_empty()).then_some(again);
        let batches = [snapshot, hard, afterwards].into_iter().chain(again);
        Ok(Scenario {
            views: tables.iter().map(DeclaredTable::spec).collect(),
            steps: batches.map(|changes| Step::Batch(vec![changes])).collect(),
            ..original.clone()
        })
    }
}

/// Keys that become equal if two of their columns are joined without escaping.
fn ambiguous_keys(table: &DeclaredTable, spec: &ViewSpec) -> Vec<Vec<(usize, Option<String>)>> {
    let mut rows = Vec::new();
    for pair in spec.key.windows(2) {
        let types = [pair[0], pair[1]].map(|at| table.unsampled_type(&spec.columns[at]));
        let holds_digits = |ty| matches!(ty, &Some(Type::Text | Type::Int32 | Type::Int64));
        let separators: &[_] = match &types {
            [Some(Type::Text), Some(Type::Text)] => &["", "/", ",", ":", "-"],
            _ if types.iter().all(holds_digits) => &[""],
            _ => &[],
        };
        for separator in separators {
            rows.push(vec![
                (pair[0], Some(format!("1{separator}2"))),
                (pair[1], Some("3".into())),
            ]);
            rows.push(vec![
                (pair[0], Some("1".into())),
                (pair[1], Some(format!("2{separator}3"))),
            ]);
        }
    }
    rows
}
