//! Temporary views, with which a client learns a query's columns and its definition by catalog ids.
//!
//! No recording has them. They follow the server's source: `mz_views` lists those of all sessions,
//! and a definition is the query without comments, with ids for names and a final semicolon.

use crate::error::SqlError;
use crate::lexer::{Kind as TokenKind, Token};
use crate::object::Name;
use crate::session::Session;
use crate::statement::{Relation, ViewQuery};

impl Session {
    /// `tokens` are those of `query`.
    pub(crate) fn create_temporary_view(
        &mut self,
        item: String,
        query: ViewQuery,
        tokens: &[Token],
    ) -> Result<String, SqlError> {
        let definition = self.definition(&query, tokens)?;
        let parts = self.view(query)?;
        let name = Name {
            database: self.variables.get("database").to_owned(),
            schema: "mz_temp".to_owned(),
            item,
        };
        let view = self.world.create(name, parts);
        let view = view.map_err(|_| SqlError::unsupported("two temporary views of one name"))?;
        view.definition.get_or_init(|| definition);
        self.temporary_views.push(view);
        Ok("CREATE VIEW".to_owned())
    }

    fn definition(&self, query: &ViewQuery, tokens: &[Token]) -> Result<String, SqlError> {
        let quote =
            |text: &str, mark: &str| format!("{mark}{}{mark}", text.replace(mark, &mark.repeat(2)));
        let write = |token: &Token| match token.kind {
            TokenKind::Text => quote(&token.text, "'"),
            TokenKind::Quoted => quote(&token.text, "\""),
            _ => token.text.clone(),
        };
        let mut words: Vec<_> = tokens.iter().map(write).collect();
        let start = tokens.iter().position(|token| token.is_word("from"));
        match (query, start) {
            (ViewQuery::Object { from, .. }, Some(start)) => {
                let Relation::Name(parts) = from else {
                    return Err(SqlError::unsupported("this FROM in a temporary view"));
                };
                let input = self.resolve(parts)?;
                let name = input.name();
                let name = [name.database, name.schema, name.item].map(|part| quote(&part, "\""));
                let by_id = format!("[{} AS {}]", input.catalog_id(), name.join("."));
                words.splice(start + 1..start + 2 * parts.len(), [by_id]);
            }
            (ViewQuery::Object { .. } | ViewQuery::Values(..) | ViewQuery::Union(..), _) => {}
        }
        Ok(words.join(" ") + ";")
    }

    /// The part of a raw plan that names what a query reads.
    pub(crate) fn raw_plan(&self, query: &ViewQuery, cluster: &str) -> Result<String, SqlError> {
        let ViewQuery::Object { from, .. } = query else {
            return Ok("{\n  \"Constant\": {}\n}".to_owned());
        };
        if matches!(from, Relation::Query(_)) {
            return Err(SqlError::unsupported("the raw plan of a subquery"));
        }
        let input = self.relation(from)?;
        self.check_privileges(&input, cluster)?;
        let global_id = input.identity().global_ids.pop().unwrap_or_default();
        Ok(format!(
            "{{\n  \"Get\": {{\n    \"id\": {{\n      \"Global\": {{\n        \"User\": {global_id}\n      }}\n    }}\n  }}\n}}"
        ))
    }
}
