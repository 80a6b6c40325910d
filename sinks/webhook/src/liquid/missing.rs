//! Finds out whether a condition or a template depends on a column that a deletion lacks.
//!
//! Conditions have a third truth value for that, so `op == 'delete' or row.total > 5` depends on no
//! column, whichever test comes first.

use mz_sink_guest::Clock;

use super::expression::{Operand, Operator, Pipeline, Term};
use super::render::Context;
use super::{Node, Object, Result, Value};

/// A deletion that has only its key.
pub(crate) struct Deletion<'a> {
    pub variables: &'a Object,
    /// The names of the other columns.
    pub missing: Vec<&'a str>,
    /// Whether `variables` stands for any deletion of its view, so that only `op` and `view` are certain.
    pub is_example: bool,
    pub clock: &'a dyn Clock,
}

/// The value of an expression for a [`Deletion`].
pub(super) enum Outcome<'a> {
    Certain(Value),
    /// The value differs between deletions, but each has what it needs.
    Varying,
    /// The value depends on this missing column.
    Missing(&'a str),
}

impl<'a> Outcome<'a> {
    fn truth(&self) -> Option<bool> {
        match self {
            Self::Certain(value) => Some(value.is_truthy()),
            _ => None,
        }
    }

    pub fn column(&self) -> Option<&'a str> {
        match self {
            Self::Missing(column) => Some(column),
            _ => None,
        }
    }
}

impl<'a> Deletion<'a> {
    /// Returns a missing column on which the output of `nodes` can depend.
    pub fn needed_by(&self, nodes: &[Node]) -> Option<&'a str> {
        nodes.iter().find_map(|node| match node {
            Node::Text(_) | Node::Break | Node::Continue => None,
            Node::Output(pipeline) | Node::Assign(_, pipeline) => {
                self.pipeline(pipeline).ok()?.column()
            }
            Node::If(branches, otherwise) => {
                for (condition, wanted, body) in branches {
                    let outcome = self.pipeline(condition).ok()?;
                    if outcome.truth() == Some(!wanted) {
                        continue;
                    }
                    let needed = outcome.column().or_else(|| self.needed_by(body));
                    if needed.is_some() || outcome.truth().is_some() {
                        return needed;
                    }
                }
                self.needed_by(otherwise)
            }
            Node::Case(subject, branches, otherwise) => self.case(subject, branches, otherwise),
            Node::For(tag) => {
                let mut operands = [&tag.collection]
                    .into_iter()
                    .chain(&tag.offset)
                    .chain(&tag.limit);
                operands
                    .find_map(|operand| self.column_in(operand))
                    .or_else(|| self.needed_by(&tag.body))
                    .or_else(|| self.needed_by(&tag.otherwise))
            }
        })
    }

    fn case(
        &self,
        subject: &Pipeline,
        branches: &[(Vec<Operand>, Vec<Node>)],
        otherwise: &[Node],
    ) -> Option<&'a str> {
        let subject = self.pipeline(subject).ok()?;
        let mut has_matched = false;
        for (values, body) in branches {
            for value in values {
                let matches = match (&subject, self.operand(value).ok()?) {
                    (Outcome::Missing(column), _) => return Some(column),
                    (_, Outcome::Missing(column)) => return Some(column),
                    (Outcome::Certain(subject), Outcome::Certain(value)) => {
                        Some(subject.equals(&value))
                    }
                    _ => None,
                };
                has_matched |= matches == Some(true);
                if matches != Some(false)
                    && let Some(column) = self.needed_by(body)
                {
                    return Some(column);
                }
            }
        }
        if has_matched {
            None
        } else {
            self.needed_by(otherwise)
        }
    }

    pub(super) fn pipeline(&self, pipeline: &Pipeline) -> Result<Outcome<'a>> {
        let mut stack = Vec::new();
        for term in &pipeline.terms {
            let outcome = match term {
                Term::Operand(operand) => self.operand(operand)?,
                Term::Operator(operator) => {
                    let count = if *operator == Operator::Not { 1 } else { 2 };
                    let operands = stack.split_off(stack.len().saturating_sub(count));
                    self.operator(*operator, operands)?
                }
            };
            stack.push(outcome);
        }
        let outcome = stack.into_iter().next().unwrap_or(Outcome::Varying);
        if pipeline.filters.is_empty() {
            return Ok(outcome);
        }
        let mut arguments = pipeline.filters.iter().flat_map(|(_, arguments)| arguments);
        let column =
            (outcome.column()).or_else(|| arguments.find_map(|operand| self.column_in(operand)));
        Ok(column.map_or(Outcome::Varying, Outcome::Missing))
    }

    fn operator(&self, operator: Operator, operands: Vec<Outcome<'a>>) -> Result<Outcome<'a>> {
        let decisive = match operator {
            Operator::And => Some(false),
            Operator::Or => Some(true),
            _ => None,
        };
        if let Some(truth) = decisive
            && operands.iter().any(|operand| operand.truth() == decisive)
        {
            return Ok(Outcome::Certain(Value::Bool(truth)));
        }
        if let Some(column) = operands.iter().find_map(Outcome::column) {
            return Ok(Outcome::Missing(column));
        }
        let mut values = Vec::new();
        for operand in operands {
            let Outcome::Certain(value) = operand else {
                return Ok(Outcome::Varying);
            };
            values.push(value);
        }
        let truth = self.context().apply(operator, &mut values)?;
        Ok(Outcome::Certain(Value::Bool(truth)))
    }

    fn operand(&self, operand: &Operand) -> Result<Outcome<'a>> {
        if let Some(column) = self.column_in(operand) {
            return Ok(Outcome::Missing(column));
        }
        let is_certain = !self.is_example
            || matches!(operand, Operand::Literal(_))
            || matches!(operand.variable(), Some(("op" | "view", [])));
        if !is_certain {
            return Ok(Outcome::Varying);
        }
        self.context().operand(operand, true).map(Outcome::Certain)
    }

    /// Returns a missing column that `operand` reads. A whole row has all of them.
    fn column_in(&self, operand: &Operand) -> Option<&'a str> {
        if let Some(("row" | "before", properties)) = operand.variable() {
            let name = properties.first().and_then(Operand::name);
            let mut missing = self.missing.iter().copied();
            let column = missing.find(|column| name.is_none_or(|name| name == *column));
            if column.is_some() {
                return column;
            }
        }
        match operand {
            Operand::Literal(_) => None,
            Operand::Named(_, value) => self.column_in(value),
            Operand::Range(bounds) => bounds.iter().find_map(|bound| self.column_in(bound)),
            Operand::Path(base, path) => {
                let mut parts = base.as_deref().into_iter().chain(path);
                parts.find_map(|part| self.column_in(part))
            }
        }
    }

    fn context(&self) -> Context<'a> {
        Context::new(self.variables, self.clock, false)
    }
}
