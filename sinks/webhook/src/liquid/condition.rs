//! A condition that stands alone, without the tag `if`.

use mz_sink_guest::Clock;

use super::comparisons::{Checker, Problem};
use super::expression::{Cursor, Operand, Operator, Pipeline, Term};
use super::missing::{Deletion, Outcome};
use super::render::Context;
use super::{Object, Result, Value};

const INCOMPLETE: &str = "a value or an operator is missing";

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Literal,
    Variable,
    Test,
}

fn check_terms(terms: &[Term]) -> Result<()> {
    let mut stack = Vec::new();
    for term in terms {
        let operator = match term {
            Term::Operand(Operand::Literal(value)) if !matches!(value, Value::Bool(_)) => {
                stack.push(Kind::Literal);
                continue;
            }
            Term::Operand(_) => {
                stack.push(Kind::Variable);
                continue;
            }
            Term::Operator(operator) => *operator,
        };
        let count = if operator == Operator::Not { 1 } else { 2 };
        let operands = stack.split_off(stack.len().checked_sub(count).ok_or(INCOMPLETE)?);
        if operator.is_logical() {
            if operands.contains(&Kind::Literal) {
                return Err("a literal is not compared with anything".into());
            }
        } else if operands.contains(&Kind::Test) {
            return Err("comparisons cannot be chained".into());
        }
        stack.push(Kind::Test);
    }
    match stack[..] {
        [Kind::Variable | Kind::Test] => Ok(()),
        _ => Err(INCOMPLETE.into()),
    }
}

pub(crate) struct Condition(Pipeline);

impl Condition {
    /// Unlike `if`, this refuses what Liquid would silently ignore or always find true.
    pub fn parse(source: &str) -> Result<Self> {
        let mut cursor = Cursor(source);
        let pipeline = cursor.pipeline()?;
        check_terms(&pipeline.terms)?;
        if !cursor.rest().is_empty() {
            return Err(INCOMPLETE.into());
        }
        // A string without its closing quote ends with the source, and would include this comma.
        let extended = format!("{source},");
        let mut extended = Cursor(&extended);
        if extended.pipeline().is_ok() && extended.rest().is_empty() && pipeline.filters.is_empty()
        {
            return Err("a quote is not closed".into());
        }
        if !pipeline.filters.is_empty() {
            return Err("a filter would apply to the result of the whole condition".into());
        }
        Ok(Self(pipeline))
    }

    /// As in `if`, an undefined variable is null.
    pub fn holds(&self, variables: &Object, clock: &dyn Clock) -> Result<bool> {
        let value = Context::new(variables, clock, false).pipeline(&self.0, true)?;
        Ok(value.is_truthy())
    }

    /// Returns whether the condition is false for `deletion`, whatever its missing columns were.
    pub fn excludes(&self, deletion: &Deletion) -> Result<bool> {
        let outcome = deletion.pipeline(&self.0)?;
        Ok(matches!(outcome, Outcome::Certain(value) if !value.is_truthy()))
    }

    /// Returns a missing column on which the result for `deletion` can depend.
    pub fn needed_column<'a>(&self, deletion: &Deletion<'a>) -> Option<&'a str> {
        deletion.pipeline(&self.0).ok()?.column()
    }

    /// Checks the types of the comparisons, as [`check_comparisons`](super::check_comparisons) does.
    pub fn check_comparisons(
        &self,
        examples: &[Object],
        clock: &dyn Clock,
    ) -> std::result::Result<(), Problem> {
        Checker::new(examples, clock).comparisons(&self.0)
    }

    /// Fails if the condition uses a variable or a column that none of the `examples` defines.
    pub fn check_variables(&self, examples: &[Object], clock: &dyn Clock) -> Result<()> {
        for term in &self.0.terms {
            let Term::Operand(operand) = term else {
                continue;
            };
            let read = |example| Context::new(example, clock, false).operand(operand, false);
            if let Some(result) = examples.iter().map(read).reduce(Result::or) {
                result?;
            }
        }
        Ok(())
    }

    /// Returns each variable without properties that is tested against a string, with that string.
    pub fn compared_strings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.terms.windows(3).filter_map(|terms| {
            let [
                Term::Operand(left),
                Term::Operand(right),
                Term::Operator(operator),
            ] = terms
            else {
                return None;
            };
            let ((Operand::Path(None, path), Operand::Literal(Value::String(text, _)))
            | (Operand::Literal(Value::String(text, _)), Operand::Path(None, path))) =
                (left, right)
            else {
                return None;
            };
            let [Operand::Literal(Value::String(name, _))] = &path[..] else {
                return None;
            };
            // On a string, `contains` looks for a part of it.
            let is_whole = match operator {
                Operator::Equal | Operator::NotEqual => true,
                Operator::Contains => &**name == "changed",
                _ => false,
            };
            is_whole.then_some((&**name, &**text))
        })
    }
}
