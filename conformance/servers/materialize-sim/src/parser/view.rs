//! Parses the queries of views.

use super::{Parsed, Parser};
use crate::derived::Operator;
use crate::error::SqlError;
use crate::lexer::Kind as TokenKind;
use crate::object::Kind;
use crate::reduce::Aggregate;
use crate::refresh::Refresh;
use crate::select::is_alias;
use crate::statement::{Explain, Expression, Grouping, Output, Statement, ViewOptions, ViewQuery};

impl Parser<'_> {
    pub(super) fn create_view(&mut self, kind: Kind) -> Parsed<Statement> {
        let name = self.name()?;
        self.rest_of_view(kind, name, None)
    }

    pub(super) fn create_temporary_view(&mut self) -> Parsed<Statement> {
        let name = self.identifier()?;
        self.need("as")?;
        let tokens = self.tokens[self.at..].to_vec();
        Ok(Statement::CreateTemporaryView {
            name,
            query: self.query()?,
            tokens,
        })
    }

    pub(super) fn create_replacement(&mut self) -> Parsed<Statement> {
        let name = self.name()?;
        self.need("for")?;
        let replaced = self.name()?;
        self.rest_of_view(Kind::MaterializedView, name, Some(replaced))
    }

    fn rest_of_view(
        &mut self,
        kind: Kind,
        name: Vec<String>,
        replaces: Option<Vec<String>>,
    ) -> Parsed<Statement> {
        let mut names = Vec::new();
        if self.symbol("(") {
            names = self.list(Self::identifier)?;
        }
        let options = self.view_options()?;
        self.need("as")?;
        let query = if names.is_empty() {
            self.query()?
        } else {
            // A list of column names is simulated for VALUES only.
            self.need("values")?;
            ViewQuery::Values(self.rows(Self::literal)?, names)
        };
        Ok(Statement::CreateView {
            kind,
            name,
            query,
            options,
            replaces,
        })
    }

    fn view_options(&mut self) -> Parsed<ViewOptions> {
        if self.word("in cluster") {
            self.identifier()?;
        }
        if !self.word("with") {
            return Ok(ViewOptions::default());
        }
        self.need_symbol("(")?;
        let mut retention_ms = None;
        let mut period_ms = None;
        let mut at_creation = false;
        self.list(|parser| {
            if parser.word("refresh at creation") {
                at_creation = true;
            } else if parser.word("refresh every") {
                period_ms = Some(parser.interval()?.as_millis() as u64);
            } else {
                retention_ms = Some(parser.retention()?);
            }
            Ok(())
        })?;
        if period_ms.map_or(at_creation, |period| period == 0) {
            return Err(SqlError::unsupported("REFRESH without a positive period"));
        }
        let refresh = period_ms.map(|period_ms| Refresh {
            at_creation,
            period_ms,
        });
        Ok(ViewOptions {
            retention_ms,
            refresh,
        })
    }

    pub(super) fn explain(&mut self) -> Parsed<Statement> {
        if self.word("create materialized view") {
            let name = self.name()?;
            let options = self.view_options()?;
            self.need("as select")?;
            self.literal()?;
            return Ok(Statement::Explain(Explain::ConstantView { name, options }));
        }
        if self
            .attempt(|parser| parser.phrase("filter pushdown for select * from"))
            .is_some()
        {
            let from = self.relation()?;
            self.need("where")?;
            return Ok(Statement::Explain(Explain::Pushdown(
                from,
                self.disjunction(0)?,
            )));
        }
        if self.word("raw plan as json for") {
            return Ok(Statement::Explain(Explain::RawPlan(self.query()?)));
        }
        let form = "optimized plan with ( keys , no fast path ) as verbose text for select * from";
        if !form
            .split(' ')
            .all(|token| self.word(token) || self.symbol(token))
        {
            return Err(SqlError::unsupported("this EXPLAIN"));
        }
        Ok(Statement::Explain(Explain::Keys(self.relation()?)))
    }

    /// Parses the query of a view.
    pub(super) fn query(&mut self) -> Parsed<ViewQuery> {
        if self.word("values") {
            Ok(ViewQuery::Values(self.rows(Self::literal)?, Vec::new()))
        } else {
            self.view_query()
        }
    }

    /// Parses an optional `UNION ALL` after the `first` query.
    pub(super) fn union(&mut self, first: ViewQuery) -> Parsed<ViewQuery> {
        if !self.word("union all") {
            return Ok(first);
        }
        let second = self.view_query()?;
        let relation = |query: &ViewQuery| match query {
            ViewQuery::Object { from, .. } => Some(format!("{from:?}")),
            _ => None,
        };
        if relation(&first) != relation(&second) {
            return Err(SqlError::unsupported("a UNION of different relations"));
        }
        Ok(ViewQuery::Union(first.into(), second.into()))
    }

    fn view_query(&mut self) -> Parsed<ViewQuery> {
        self.need("select")?;
        let mut grouping = None;
        if self.word("distinct on") {
            self.need_symbol("(")?;
            grouping = Some(Grouping::DistinctOn(self.list(Self::identifier)?));
        }
        let columns = if self.symbol("*") {
            None
        } else {
            let mut columns = vec![self.output()?];
            while self.symbol(",") {
                columns.push(self.output()?);
            }
            Some(columns)
        };
        self.need("from")?;
        let from = self.relation()?;
        let alias = self
            .peek()
            .is_some_and(is_alias)
            .then(|| self.identifier())
            .transpose()?;
        for output in columns.iter().flatten() {
            if matches!(&output.expression, Expression::Digest(of) if Some(of) != alias.as_ref()) {
                return Err(SqlError::unsupported(
                    "md5 of anything but the alias of the input",
                ));
            }
        }
        let filter = self.filter()?;
        if grouping.is_none() && self.word("group by") {
            grouping = Some(self.group_by()?);
        }
        if grouping.is_none() {
            grouping = self.attempt(Self::first_row);
        }
        Ok(ViewQuery::Object {
            columns,
            from,
            filter,
            grouping,
        })
    }

    fn first_row(&mut self) -> Option<Grouping> {
        self.phrase("order by")?;
        let column = self.identifier().ok()?;
        self.phrase("limit")?;
        (self.integer().ok()? == 1).then_some(Grouping::First(column))
    }

    fn group_by(&mut self) -> Parsed<Grouping> {
        let mut key = vec![self.operand()?];
        while self.symbol(",") {
            key.push(self.operand()?);
        }
        let mut more_than = 0;
        if self.word("having") {
            if !matches!(self.operand()?, Expression::Count) || !self.symbol(">") {
                return Err(SqlError::unsupported("this HAVING"));
            }
            more_than = self.integer()?;
        }
        Ok(Grouping::GroupBy { key, more_than })
    }

    fn output(&mut self) -> Parsed<Output> {
        let expression = self.sum()?;
        let name = if self.word("as") {
            Some(self.identifier()?)
        } else {
            None
        };
        Ok(Output { expression, name })
    }

    fn sum(&mut self) -> Parsed<Expression> {
        let mut left = self.product()?;
        loop {
            let operator = if self.symbol("+") {
                Operator::Plus
            } else if self.symbol("-") {
                Operator::Minus
            } else {
                return Ok(left);
            };
            let right = self.product()?;
            left = Expression::Binary(operator, Box::new(left), Box::new(right));
        }
    }

    fn product(&mut self) -> Parsed<Expression> {
        let mut left = self.operand()?;
        loop {
            let operator = if self.symbol("*") {
                Operator::Times
            } else if self.symbol("/") {
                Operator::Divide
            } else {
                return Ok(left);
            };
            let right = self.operand()?;
            left = Expression::Binary(operator, Box::new(left), Box::new(right));
        }
    }

    fn operand(&mut self) -> Parsed<Expression> {
        if self.symbol("(") {
            let inner = self.sum()?;
            self.need_symbol(")")?;
            return Ok(inner);
        }
        if self
            .attempt(|parser| parser.phrase("cast ( null as"))
            .is_some()
        {
            let mut words = vec![self.identifier()?];
            while !self.symbol(")") {
                words.push(self.identifier()?);
            }
            return Ok(Expression::Null(words.join(" ")));
        }
        let number = self
            .peek()
            .filter(|token| token.kind == TokenKind::Number)
            .map(|token| token.text.parse());
        match number {
            Some(Ok(number)) => {
                self.at += 1;
                Ok(Expression::Number(number))
            }
            Some(Err(_)) => Err(SqlError::unsupported("views of anything but integers")),
            None => {
                let name = self.identifier()?;
                if self.attempt(|parser| parser.phrase(":: int")).is_some() {
                    return Ok(Expression::ToInteger(name));
                }
                if self.attempt(|parser| parser.phrase(":: text")).is_some() {
                    return Ok(Expression::ToText(name));
                }
                if !self.symbol("(") {
                    return Ok(Expression::Column(name));
                }
                match self.call(&name) {
                    Some(call) if self.symbol(")") => Ok(call),
                    _ => Err(SqlError::unsupported(format!(
                        "this call of {name} in a view"
                    ))),
                }
            }
        }
    }

    /// Parses the argument of a function.
    fn call(&mut self, function: &str) -> Option<Expression> {
        match function {
            "count" => self.symbol("*").then_some(Expression::Count),
            "max" => Some(Expression::Aggregate(
                Aggregate::Max,
                self.identifier().ok()?,
            )),
            "sum" => Some(Expression::Aggregate(
                Aggregate::Sum,
                self.identifier().ok()?,
            )),
            "round" => self.identifier().ok().map(Expression::Round),
            "md5" => {
                let alias = self.identifier().ok()?;
                self.phrase(":: text").map(|()| Expression::Digest(alias))
            }
            _ => None,
        }
    }
}
