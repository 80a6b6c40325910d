//! Rewrites expressions of a SELECT that SQLite does not have.

use crate::lexer::{Kind, Token};
use crate::session::Session;

/// The SQLite function for `alias::text`. Its arguments are the alias, the catalog number of the
/// object, and its columns.
pub(crate) const RECORD_FUNCTION: &str = "mz_record";

impl Session {
    pub(crate) fn to_sqlite(&self, tokens: &[Token]) -> Vec<Token> {
        let mut rewritten = Vec::with_capacity(tokens.len());
        let mut at = 0;
        while let Some(token) = tokens.get(at) {
            let rest = &tokens[at..];
            let found = self.record(tokens, at);
            match found
                .or_else(|| empty_select(rest))
                .or_else(|| unnest(rest))
            {
                Some((text, length)) => {
                    // Symbols are rendered unchanged.
                    let kind = Kind::Symbol;
                    rewritten.push(Token {
                        kind,
                        text,
                        ..*token
                    });
                    at += length;
                }
                None => {
                    rewritten.push(token.clone());
                    at += 1;
                }
            }
        }
        rewritten
    }

    /// `alias::text`. Like the other rewrites, it returns the SQL and the number of replaced tokens.
    fn record(&self, tokens: &[Token], at: usize) -> Option<(String, usize)> {
        let [alias, cast, to, ..] = &tokens[at..] else {
            return None;
        };
        if !(alias.is_name() && cast.is_symbol("::") && to.is_word("text")) {
            return None;
        }
        let alias = &alias.text;
        let object = self.aliased_object(tokens, alias);
        // A column takes precedence over a table of the same name.
        let object = object.filter(|o| o.columns.iter().all(|c| c.name != *alias))?;
        let quote = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
        let mut arguments = vec![
            format!("'{}'", alias.replace('\'', "''")),
            object.id().to_string(),
        ];
        let columns = object.columns.iter();
        arguments.extend(columns.map(|c| format!("{}.{}", quote(alias), quote(&c.name))));
        Some((format!("{RECORD_FUNCTION}({})", arguments.join(", ")), 3))
    }
}

/// `EXISTS (SELECT FROM`, without columns.
fn empty_select(tokens: &[Token]) -> Option<(String, usize)> {
    let [exists, open, select, from, ..] = tokens else {
        return None;
    };
    let is_subquery = exists.is_word("exists") && open.is_symbol("(") && select.is_word("select");
    (is_subquery && from.is_word("from")).then(|| ("exists(select 1".to_owned(), 3))
}

/// `SELECT unnest('{1,2}'::int[])`, for integers.
fn unnest(tokens: &[Token]) -> Option<(String, usize)> {
    let [
        select,
        call,
        open,
        array,
        cast,
        element,
        left,
        right,
        close,
        ..,
    ] = tokens
    else {
        return None;
    };
    let symbols = [
        (open, "("),
        (cast, "::"),
        (left, "["),
        (right, "]"),
        (close, ")"),
    ];
    let is_call = select.is_word("select") && call.is_word("unnest") && array.kind == Kind::Text;
    let is_integer = ["int", "int4", "int8", "integer", "bigint"]
        .iter()
        .any(|name| element.is_word(name));
    if !(is_call && is_integer && symbols.iter().all(|(token, text)| token.is_symbol(text))) {
        return None;
    }
    let list = array.text.strip_prefix('{')?.strip_suffix('}')?;
    let is_valid = list.is_empty() || list.split(',').all(|n| n.trim().parse::<i64>().is_ok());
    is_valid.then(|| {
        (
            format!("select value as unnest from json_each('[{list}]')"),
            9,
        )
    })
}
