//! Resolves the query of a view to its columns and its derivation.

use std::sync::Arc;

use crate::changes::{position, positions};
use crate::derived::{Derivation, Outputs, Scalar};
use crate::error::{SqlError, quoted};
use crate::filter::Filter;
use crate::object::{Content, Object};
use crate::record::RecordFormat;
use crate::reduce::{Aggregate, Reduce};
use crate::statement::{Expression, Grouping, Output};
use crate::types::{BOOL, Column, FLOAT8, INT4, INT8, TEXT, is_small_integer};

/// `outputs` is `None` for `*`.
pub(crate) fn plan_view(
    input: Arc<Object>,
    outputs: Option<Vec<Output>>,
    filter: Option<Filter>,
    grouping: Option<Grouping>,
) -> Result<(Vec<Column>, Derivation), SqlError> {
    if !matches!(input.content, Content::Ledger(_)) {
        let what = "a view of a recorded or generated object";
        return Err(SqlError::unsupported(what));
    }
    let outputs = outputs.unwrap_or_else(|| {
        let output = |column: &Column| Output {
            expression: Expression::Column(column.name.clone()),
            name: None,
        };
        input.columns.iter().map(output).collect()
    });
    let mut scope = Scope {
        input: &input,
        columns: input.columns.clone(),
        group_by: None,
    };
    scope
        .columns
        .push(Column::exact("count", "bigint", INT8, -1).not_null());
    let mut distinct_on = None;
    match grouping {
        None if outputs
            .iter()
            .any(|output| is_aggregate(&output.expression)) =>
        {
            scope.group_by = Some(Reduce::total(input.columns.len()));
        }
        None => {}
        Some(Grouping::First(column)) => {
            let at = position(&input, &column)?;
            if !is_small_integer(input.columns[at].oid) {
                return Err(SqlError::unsupported("ORDER BY this type in a view"));
            }
            distinct_on = Some(Reduce::first_by(at));
        }
        Some(Grouping::DistinctOn(key)) => {
            let key = positions(&input, Some(&key))?
                .into_iter()
                .map(Scalar::Column);
            distinct_on = Some(Reduce::new(key.collect(), 0));
        }
        Some(Grouping::GroupBy { key, more_than }) => {
            let key = key.iter().map(|part| scope.group_key(part, &outputs));
            scope.group_by = Some(Reduce::new(key.collect::<Result<_, _>>()?, more_than));
        }
    }
    let mut columns = Vec::new();
    let mut computed = Vec::new();
    for Output { expression, name } in outputs {
        let scalar = scope.scalar(&expression)?;
        let column = scalar.column(name, &scope.columns)?;
        computed.push((scalar, column.oid));
        columns.push(column);
    }
    let derivation = Derivation {
        is_empty: filter.as_ref().is_some_and(Filter::is_false),
        filter: filter.map(|filter| filter.bind(&input)).transpose()?,
        reduce: scope.group_by.or(distinct_on),
        outputs: Outputs(computed),
        union: None,
        input,
    };
    Ok((columns, derivation))
}

fn is_aggregate(expression: &Expression) -> bool {
    matches!(expression, Expression::Count | Expression::Aggregate(..))
}

/// What the expressions of a view can refer to.
struct Scope<'a> {
    input: &'a Object,
    /// Those of the input, and then the aggregates of [`Reduce`].
    columns: Vec<Column>,
    group_by: Option<Reduce>,
}

impl Scope<'_> {
    fn group_key(&mut self, part: &Expression, outputs: &[Output]) -> Result<Scalar, SqlError> {
        let expression = match part {
            Expression::Number(number) => {
                let output = usize::try_from(number - 1)
                    .ok()
                    .and_then(|at| outputs.get(at));
                let text = format!("column reference {number} in GROUP BY clause is out of range");
                &output
                    .ok_or_else(|| SqlError::new("XX000", text))?
                    .expression
            }
            other => other,
        };
        match expression {
            Expression::Column(_) | Expression::Round(_) | Expression::ToText(_) => {
                self.scalar(expression)
            }
            _ => Err(SqlError::unsupported("GROUP BY this expression")),
        }
    }

    fn scalar(&mut self, expression: &Expression) -> Result<Scalar, SqlError> {
        let input = self.input;
        Ok(match expression {
            Expression::Count => {
                self.aggregates()?;
                Scalar::Column(input.columns.len())
            }
            Expression::Aggregate(function, name) => {
                let at = position(input, name)?;
                let Column { sql_type, oid, .. } = &input.columns[at];
                let column = match function {
                    Aggregate::Max if *oid == TEXT || is_small_integer(*oid) => {
                        Column::exact("max", sql_type, *oid, -1)
                    }
                    Aggregate::Sum if *oid == INT4 => Column::exact("sum", "bigint", INT8, -1),
                    _ => return Err(SqlError::unsupported("an aggregate of this type in a view")),
                };
                self.aggregates()?.aggregates.push((*function, at, *oid));
                self.columns.push(column);
                Scalar::Column(self.columns.len() - 1)
            }
            Expression::Column(name) => self.grouped(name, Scalar::Column)?,
            Expression::Round(name) if input.columns[position(input, name)?].oid != FLOAT8 => {
                return Err(SqlError::unsupported("round of this type in a view"));
            }
            Expression::Round(name) => self.grouped(name, Scalar::Round)?,
            Expression::Digest(alias)
                if self.group_by.is_some() || position(input, alias).is_ok() =>
            {
                return Err(SqlError::unsupported(
                    "md5 of a column or a group in a view",
                ));
            }
            Expression::Digest(_) => Scalar::Digest(RecordFormat::new(&input.columns)),
            Expression::ToInteger(name) => self.grouped(name, Scalar::ToInteger)?,
            Expression::ToText(name) => {
                let oid = input.columns[position(input, name)?].oid;
                // Their casts differ from their text on the wire.
                if matches!(oid, BOOL | 1042) {
                    return Err(SqlError::unsupported("this cast to text in a view"));
                }
                self.grouped(name, |at| Scalar::ToText(at, oid))?
            }
            Expression::Null(ty) => Scalar::Null(ty.clone()),
            Expression::Number(number) => Scalar::Number(*number),
            Expression::Binary(operator, left, right) => Scalar::Binary(
                *operator,
                Box::new(self.scalar(left)?),
                Box::new(self.scalar(right)?),
            ),
        })
    }

    fn aggregates(&mut self) -> Result<&mut Reduce, SqlError> {
        let reduce = self.group_by.as_mut();
        reduce.ok_or_else(|| SqlError::unsupported("an aggregate in this place"))
    }

    /// Applies `function` to a column. The result must be the same for all rows of a group.
    fn grouped(&self, name: &str, function: impl Fn(usize) -> Scalar) -> Result<Scalar, SqlError> {
        let at = position(self.input, name)?;
        let scalar = function(at);
        let determines = |part: &Scalar| *part == scalar || *part == Scalar::Column(at);
        if self
            .group_by
            .as_ref()
            .is_some_and(|reduce| !reduce.key.iter().any(determines))
        {
            let text = format!("column {} must appear in the GROUP BY clause", quoted(name));
            return Err(SqlError::new("42803", text));
        }
        Ok(scalar)
    }
}
