//! Translates an operator's `--where` into a predicate on the columns of one view.
//!
//! None of the operator's text reaches the server as SQL. The predicate is written anew from known
//! columns, operators and quoted values, so it cannot read another object or add a statement.
//!
//! | form | example |
//! | --- | --- |
//! | `=`, `<>`, `!=`, `<`, `<=`, `>`, `>=` | `total >= 9.5`, `day < '2026-03-01'`, `paid = true` |
//! | `[NOT] IN`, `[NOT] BETWEEN` | `id IN (1, 2)`, `id BETWEEN 1 AND 9` |
//! | `[NOT] LIKE`, `[NOT] ILIKE` | `"Name" LIKE 'A%'` |
//! | `IS [NOT] NULL` | `region IS NULL` |
//! | `AND`, `OR`, `NOT`, parentheses | `NOT (a = 1 OR b = 2)` |

use mz_sink_core::statements::{identifier, literal};
use mz_sink_message::{Message, names};

/// The maximum length of a condition, which is far below the server's limit for a statement.
const MAX_BYTES: usize = 256 << 10;

const MAX_DEPTH: usize = 32;

/// The comparison operators. Each precedes its own prefixes.
const OPERATORS: [&str; 7] = ["<>", "!=", "<=", ">=", "=", "<", ">"];

/// Returns the SQL predicate for `text`, in parentheses.
///
/// # Errors
/// Returns an error if `text` has another form, or names none of `columns`. It never quotes a value.
pub fn predicate(text: &str, columns: &[&str]) -> Result<String, Message> {
    if text.len() > MAX_BYTES || text.contains('\0') {
        let problem = "the condition is longer than 256 KiB, or contains a NUL character";
        return Err(Message::new(problem).advise("divide it among several commands"));
    }
    let mut parser = Parser {
        text,
        rest: text.trim_start(),
        columns,
    };
    let sql = parser.condition(0)?;
    if !parser.rest.is_empty() {
        return Err(parser.expected("AND, OR or its end"));
    }
    Ok(format!("({sql})"))
}

struct Parser<'a> {
    text: &'a str,
    /// The unread text, without leading whitespace.
    rest: &'a str,
    columns: &'a [&'a str],
}

type Parsed = Result<String, Message>;

impl<'a> Parser<'a> {
    /// Parses terms that are joined by AND and OR, whose precedence is left to the server.
    fn condition(&mut self, depth: usize) -> Parsed {
        let mut sql = self.term(depth)?;
        while let Some(word) = self.keyword(&["AND", "OR"]) {
            sql += &format!(" {word} {}", self.term(depth)?);
        }
        Ok(sql)
    }

    fn term(&mut self, depth: usize) -> Parsed {
        if depth > MAX_DEPTH {
            return Err(self.expected("fewer levels of nesting"));
        }
        if self.keyword(&["NOT"]).is_some() {
            return Ok(format!("NOT {}", self.term(depth + 1)?));
        }
        if self.symbol("(") {
            let inner = self.condition(depth + 1)?;
            self.require(")")?;
            return Ok(format!("({inner})"));
        }
        let column = self.column()?;
        Ok(format!("{column} {}", self.test()?))
    }

    /// Parses what follows a column.
    fn test(&mut self) -> Parsed {
        if let Some(operator) = OPERATORS.into_iter().find(|symbol| self.symbol(symbol)) {
            return Ok(format!("{operator} {}", self.value()?));
        }
        let is_null_test = self.keyword(&["IS"]).is_some();
        let not = self.keyword(&["NOT"]).map_or("", |_| "NOT ");
        if is_null_test {
            (self.keyword(&["NULL"])).ok_or_else(|| self.expected("NULL"))?;
            return Ok(format!("IS {not}NULL"));
        }
        match self.keyword(&["IN", "BETWEEN", "LIKE", "ILIKE"]) {
            Some("IN") => {
                self.require("(")?;
                let mut values = vec![self.value()?];
                while self.symbol(",") {
                    values.push(self.value()?);
                }
                self.require(")")?;
                Ok(format!("{not}IN ({})", values.join(", ")))
            }
            Some("BETWEEN") => {
                let lower = self.value()?;
                (self.keyword(&["AND"])).ok_or_else(|| self.expected("AND"))?;
                Ok(format!("{not}BETWEEN {lower} AND {}", self.value()?))
            }
            Some(like) => Ok(format!("{not}{like} {}", self.value()?)),
            None => Err(self.expected("a comparison")),
        }
    }

    fn column(&mut self) -> Parsed {
        let name = match self.quoted('"') {
            Some(name) => name,
            None if self.word().is_empty() => return Err(self.expected("a column")),
            None => self.take(self.word().len()).to_lowercase(),
        };
        if !self.columns.contains(&name.as_str()) {
            let known = names::quoted(self.columns);
            let problem = format!("the view has no column {name:?}; its columns are {known}");
            return Err(Message::new(problem).advise("put a name with capitals in double quotes"));
        }
        Ok(identifier(&name))
    }

    fn value(&mut self) -> Parsed {
        if let Some(text) = self.quoted('\'') {
            return Ok(literal(&text));
        }
        if let Some(boolean) = self.keyword(&["TRUE", "FALSE"]) {
            return Ok(boolean.into());
        }
        let unsigned = self.rest.strip_prefix('-').unwrap_or(self.rest);
        let after = unsigned.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let length = self.rest.len() - after.len();
        if self.rest[..length].parse::<f64>().is_err() {
            return Err(self.expected("a number, true, false or a string in single quotes"));
        }
        Ok(self.take(length).into())
    }

    /// Consumes a string between two `quote`s, in which a doubled one stands for itself.
    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut content = String::new();
        let mut rest = self.rest.strip_prefix(quote)?;
        loop {
            let (part, after) = rest.split_once(quote)?;
            content += part;
            let Some(next) = after.strip_prefix(quote) else {
                self.rest = after.trim_start();
                return Some(content);
            };
            content.push(quote);
            rest = next;
        }
    }

    /// Returns the next unquoted word, without consuming it.
    fn word(&self) -> &'a str {
        let after = (self.rest).trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
        &self.rest[..self.rest.len() - after.len()]
    }

    fn keyword(&mut self, keywords: &[&'static str]) -> Option<&'static str> {
        let word = self.word();
        let found = keywords
            .iter()
            .find(|known| word.eq_ignore_ascii_case(known))?;
        self.take(word.len());
        Some(found)
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        let is_next = self.rest.starts_with(symbol);
        if is_next {
            self.take(symbol.len());
        }
        is_next
    }

    fn require(&mut self, symbol: &str) -> Result<(), Message> {
        if self.symbol(symbol) {
            return Ok(());
        }
        Err(self.expected(&format!("`{symbol}`")))
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest.trim_start();
        taken
    }

    fn expected(&self, what: &str) -> Message {
        let read = &self.text[..self.text.len() - self.rest.len()];
        let position = read.chars().count() + 1;
        Message::new(format!(
            "the condition needs {what} at character {position}"
        ))
        .advise(
            "compare columns with values by =, <>, <, <=, >, >=, IN, BETWEEN, LIKE or IS NULL, and \
             combine those with AND, OR and NOT",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [&str; 3] = ["id", "note", "A\"b"];

    #[test]
    fn a_condition_is_written_anew_with_quoted_names_and_values() {
        let cases = [
            ("ID=7", r#"("id" = 7)"#),
            (
                "id>=-1.5 or not(id<>2)",
                r#"("id" >= -1.5 OR NOT ("id" <> 2))"#,
            ),
            ("id not in (1,'2')", r#"("id" NOT IN (1, '2'))"#),
            (
                "id between 1 and 2 and note is not null",
                r#"("id" BETWEEN 1 AND 2 AND "note" IS NOT NULL)"#,
            ),
            (r#""A""b" = true"#, r#"("A""b" = TRUE)"#),
            (r"note like 'é\''); --'", r#"("note" LIKE 'é\''); --')"#),
        ];
        for (text, sql) in cases {
            assert_eq!(predicate(text, &COLUMNS).as_deref(), Ok(sql));
        }
    }

    #[test]
    fn anything_else_is_refused_without_quoting_a_value() {
        let nested = "(".repeat(100_000);
        let cases = [
            ("", "a column at character 1"),
            ("id = 1; SELECT 'secret'", "its end at character 7"),
            ("id = 1) UNION (SELECT 1", "its end at character 7"),
            ("id = 1 -- secret", "its end at character 8"),
            ("id = --1", "a number"),
            ("id IN (SELECT id FROM other)", "a number"),
            ("id = note", "a number"),
            ("note = 'secret", "a number"),
            ("note = E'secret'", "a number"),
            ("id::text = '1'", "a comparison"),
            ("lower(note) = 'secret'", "no column \"lower\""),
            ("note = 'secret\0'", "NUL"),
            (&nested, "nesting"),
        ];
        for (text, expected) in cases {
            let error = predicate(text, &COLUMNS).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
