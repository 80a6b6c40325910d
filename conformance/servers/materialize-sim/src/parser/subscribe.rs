//! Parses DECLARE, SUBSCRIBE and FETCH.

use super::{Parsed, Parser};
use crate::error::SqlError;
use crate::lexer::Kind as TokenKind;
use crate::object::Name;
use crate::statement::{Relation, Statement, Subscribe, Target};

impl Parser<'_> {
    pub(super) fn declare(&mut self) -> Parsed<Statement> {
        let cursor = self.identifier()?;
        self.need("cursor")?;
        let _ = self.word("without hold");
        self.need("for")?;
        if !self.word("subscribe") {
            return Err(SqlError::unsupported("a cursor for anything but SUBSCRIBE"));
        }
        Ok(Statement::Declare {
            cursor,
            subscribe: self.subscribe()?,
        })
    }

    /// `COPY (SUBSCRIBE ...) TO STDOUT`, in text form.
    pub(super) fn copy(&mut self) -> Parsed<Statement> {
        if !self.symbol("(") || !self.word("subscribe") {
            return Err(SqlError::unsupported("COPY of anything but a SUBSCRIBE"));
        }
        let subscribe = self.subscribe()?;
        self.need_symbol(")")?;
        self.need("to stdout")?;
        if self.peek().is_some() {
            return Err(SqlError::unsupported("options of COPY"));
        }
        Ok(Statement::Copy(subscribe))
    }

    pub(super) fn subscribe(&mut self) -> Parsed<Subscribe> {
        let _ = self.word("to");
        let (target, slice) = match self.attempt(Self::slice) {
            Some((from, slice)) => (Target::Relation(from), Some(slice)),
            None => (self.target()?, None),
        };
        let mut subscribe = Subscribe {
            target,
            slice,
            key: None,
            progress: false,
            snapshot: true,
            as_of: None,
            up_to: None,
        };
        loop {
            if self.word("envelope upsert") {
                self.need_symbol("(")?;
                self.need("key")?;
                self.need_symbol("(")?;
                subscribe.key = Some(self.list(Self::identifier)?);
                self.need_symbol(")")?;
            } else if self.word("envelope") || self.word("within") {
                return Err(SqlError::unsupported("this envelope or order of SUBSCRIBE"));
            } else if self.word("with") {
                self.need_symbol("(")?;
                self.list(|p| p.subscribe_option(&mut subscribe))?;
            } else if self.word("as of") {
                let _ = self.word("at least");
                subscribe.as_of = Some(self.timestamp()?);
            } else if self.word("up to") {
                subscribe.up_to = Some(self.timestamp()?);
            } else {
                break;
            }
        }
        let is_plain = subscribe.key.is_none() && subscribe.as_of.or(subscribe.up_to).is_none();
        if matches!(subscribe.target, Target::Names(..)) && !is_plain {
            let what = "AS OF, UP TO or an envelope in a SUBSCRIBE to the catalog";
            return Err(SqlError::unsupported(what));
        }
        Ok(subscribe)
    }

    /// The start of the query of [`crate::names`], up to its list of names.
    fn names_query(&mut self) -> Option<()> {
        self.phrase("( select id , database_name , schema_name , name")?;
        self.phrase("from mz_internal . mz_object_fully_qualified_names")?;
        self.phrase("where ( database_name , schema_name , name ) in (")
    }

    /// Its optional second part, up to its list of ids.
    fn columns_query(&mut self) -> Option<()> {
        self.phrase("union all select id ,")?;
        for _ in 0..2 {
            self.string().ok().filter(String::is_empty)?;
            self.phrase(",")?;
        }
        self.phrase("name from mz_catalog . mz_columns where id in (")
    }

    fn name_tuple(&mut self) -> Parsed<Name> {
        self.need_symbol("(")?;
        let [database, schema, item] = <[String; 3]>::try_from(self.list(Self::string)?)
            .map_err(|_| SqlError::syntax("unequal number of entries in row expressions"))?;
        Ok(Name {
            database,
            schema,
            item,
        })
    }

    fn target(&mut self) -> Parsed<Target> {
        if self.attempt(Self::names_query).is_some() {
            let names = self.list(Self::name_tuple)?;
            let columns = self.attempt(Self::columns_query);
            let tables = columns.map_or(Ok(Vec::new()), |()| self.list(Self::string))?;
            self.need_symbol(")")?;
            return Ok(Target::Names(names, tables));
        }
        if self.symbol("(") {
            let words = ["select", "values", "with", "table", "("];
            let is_query = self
                .peek()
                .is_some_and(|token| words.contains(&&*token.text));
            let query = self.query().and_then(|first| self.union(first));
            if is_query && (query.is_err() || !self.peek().is_some_and(|t| t.is_symbol(")"))) {
                return Err(SqlError::unsupported("SUBSCRIBE to this query"));
            }
            let query = query?;
            self.need_symbol(")")?;
            return Ok(Target::Query(query));
        }
        self.relation().map(Target::Relation)
    }

    pub(super) fn relation(&mut self) -> Parsed<Relation> {
        if self.symbol("(") {
            let query = self.query()?;
            self.need_symbol(")")?;
            return Ok(Relation::Query(Box::new(query)));
        }
        if !self.symbol("[") {
            return Ok(Relation::Name(self.name()?));
        }
        let id = self.identifier()?;
        self.need("as")?;
        // All text before this position is ASCII, so a byte is a character.
        let position = self.peek().map(|token| token.start + 1);
        let name = self.name()?;
        self.need_symbol("]")?;
        if name.len() < 2 {
            let text = "table name in square brackets must be fully qualified";
            let error = SqlError::syntax(text);
            return Err(SqlError { position, ..error });
        }
        Ok(Relation::Id(id))
    }

    fn subscribe_option(&mut self, subscribe: &mut Subscribe) -> Parsed<()> {
        let name = self.identifier()?;
        let assigned = self.symbol("=");
        let value = match self.peek() {
            Some(token) if !token.is_symbol(",") && !token.is_symbol(")") => {
                let value = !matches!(token.text.as_str(), "false" | "off" | "f" | "0");
                self.at += 1;
                value
            }
            _ if assigned => return Err(self.expected("a value")),
            _ => true,
        };
        match name.as_str() {
            "progress" => subscribe.progress = value,
            "snapshot" => subscribe.snapshot = value,
            other => {
                return Err(SqlError::syntax(format!(
                    "unknown SUBSCRIBE option {other}"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn fetch(&mut self) -> Parsed<Statement> {
        let _ = self.word("forward") || self.word("next");
        let number = self.peek().filter(|t| t.kind == TokenKind::Number);
        let count = match number.map(|t| t.text.parse().ok()) {
            Some(count) => {
                let count = count.ok_or_else(|| self.expected("a count"))?;
                self.at += 1;
                Some(count)
            }
            None if self.word("all") => None,
            None => Some(1),
        };
        let _ = self.word("from") || self.word("in");
        let cursor = self.identifier()?;
        let mut timeout = None;
        if self.word("with") {
            self.need_symbol("(")?;
            self.need("timeout")?;
            let _ = self.symbol("=");
            timeout = Some(self.interval()?);
            self.need_symbol(")")?;
        }
        Ok(Statement::Fetch {
            cursor,
            count,
            timeout,
        })
    }
}
