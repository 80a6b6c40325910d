//! Parses the WHERE clause of UPDATE, DELETE and views.

use std::cmp::Ordering;

use super::{Parsed, Parser};
use crate::error::SqlError;
use crate::filter::{Filter, Operator};

const MAX_DEPTH: usize = 64;

const OPERATORS: [(&str, Operator); 7] = [
    ("=", Ordering::is_eq),
    ("<>", Ordering::is_ne),
    ("!=", Ordering::is_ne),
    ("<", Ordering::is_lt),
    ("<=", Ordering::is_le),
    (">", Ordering::is_gt),
    (">=", Ordering::is_ge),
];

impl Parser<'_> {
    pub(super) fn filter(&mut self) -> Parsed<Option<Filter>> {
        self.word("where").then(|| self.disjunction(0)).transpose()
    }

    pub(super) fn disjunction(&mut self, depth: usize) -> Parsed<Filter> {
        let mut alternatives = Vec::new();
        while alternatives.is_empty() || self.word("or") {
            alternatives.push(self.conjunction(depth)?);
        }
        Ok(Filter::Or(alternatives))
    }

    pub(super) fn conjunction(&mut self, depth: usize) -> Parsed<Filter> {
        let mut parts = Vec::new();
        while parts.is_empty() || self.word("and") {
            parts.push(self.predicate(depth)?);
        }
        Ok(Filter::And(parts))
    }

    fn predicate(&mut self, depth: usize) -> Parsed<Filter> {
        if depth > MAX_DEPTH {
            return Err(SqlError::unsupported(
                "a condition that is nested this deeply",
            ));
        }
        if self.word("false") {
            return Ok(Filter::Or(Vec::new()));
        }
        if self.word("not") {
            return Ok(Filter::Not(self.predicate(depth + 1)?.into()));
        }
        if self.symbol("(") {
            let inner = self.disjunction(depth + 1)?;
            self.need_symbol(")")?;
            return Ok(inner);
        }
        if let Some(slice) = self.attempt(Self::slice_condition) {
            return Ok(Filter::Slice(slice));
        }
        let column = self.identifier()?;
        let compare =
            |operator: Operator, literal| Filter::Compare(column.clone(), operator, literal);
        if let Some((_, operator)) = OPERATORS.iter().find(|(symbol, _)| self.symbol(symbol)) {
            return Ok(compare(*operator, self.literal()?));
        }
        let is_null_test = self.word("is");
        let is_negated = self.word("not");
        let filter = if is_null_test {
            self.need("null")?;
            Filter::IsNull(column)
        } else if self.word("in") {
            self.need_symbol("(")?;
            Filter::Or(self.list(|parser| Ok(compare(Ordering::is_eq, parser.literal()?)))?)
        } else if self.word("between") {
            let low = compare(Ordering::is_ge, self.literal()?);
            self.need("and")?;
            Filter::And(vec![low, compare(Ordering::is_le, self.literal()?)])
        } else {
            return Err(SqlError::unsupported(
                "a condition other than a comparison, IN, BETWEEN or IS NULL in UPDATE, DELETE or a view",
            ));
        };
        Ok(if is_negated {
            Filter::Not(filter.into())
        } else {
            filter
        })
    }
}
