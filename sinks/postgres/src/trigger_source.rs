//! Reads from a trigger's source which columns it sets, and whether it deletes rows. PostgreSQL does not record that.
//!
//! A column that is missed here counts as damaged until a repair has failed to change it.

use crate::catalog::Trigger;

/// The words after which a statement of PL/pgSQL begins.
const STATEMENT_STARTS: [&str; 5] = [";", "begin", "then", "else", "loop"];

/// The tokens that can follow `NEW.column` in an assignment to that column, or to an element or field of it.
const AFTER_TARGET: [&str; 4] = [":", "=", "[", "."];

/// The results of a trigger that are not a row of its own making.
const PLAIN_RESULTS: [&str; 5] = ["new", "old", "null", "coalesce", "case"];

impl Trigger {
    /// Whether this trigger of `table` may set `column` in a row that the sink writes.
    pub fn sets(&self, table: &str, column: &str) -> bool {
        match self.language.as_str() {
            "plpgsql" => {
                let tokens = tokens(&self.source);
                let tokens = Vec::from_iter(tokens.iter().map(String::as_str));
                (self.is_before && assigns(&tokens, column)) || updates(&tokens, table, column)
            }
            // Functions such as `moddatetime` and `tsvector_update_trigger` set their first argument.
            "c" | "internal" => {
                self.is_before && self.arguments.split("\\000").next() == Some(column)
            }
            _ => self.is_before && self.source.contains(column),
        }
    }

    /// Whether this trigger seems to delete rows, of whichever table.
    pub fn may_delete(&self) -> bool {
        let is_deleting = |token: &String| ["delete", "execute"].contains(&token.as_str());
        match self.language.as_str() {
            "plpgsql" => tokens(&self.source).iter().any(is_deleting),
            "c" | "internal" => false,
            _ => true,
        }
    }
}

/// Whether a function assigns to `NEW.column`, or replaces the whole row.
fn assigns(tokens: &[&str], column: &str) -> bool {
    (0..tokens.len()).any(|at| match &tokens[at..] {
        [start, "new", ".", name, next, ..] if STATEMENT_STARTS.contains(start) => {
            *name == column && AFTER_TARGET.contains(next)
        }
        [start, "new", ":" | "=", ..] => STATEMENT_STARTS.contains(start),
        ["into", "strict", targets @ ..] | ["into", targets @ ..] => selects_into(targets, column),
        ["return", result, ..] => !PLAIN_RESULTS.contains(result),
        _ => false,
    })
}

/// Whether the list of `targets` after an `INTO` has `NEW.column` or `NEW`.
fn selects_into(mut targets: &[&str], column: &str) -> bool {
    loop {
        targets = match targets {
            ["new", ".", name, ..] if *name == column => return true,
            ["new", ".", _, ",", rest @ ..] | [_, ",", rest @ ..] => rest,
            ["new", next, ..] => return *next != ".",
            _ => return false,
        };
    }
}

/// Whether a function has an `UPDATE` of `table` that sets `column`.
fn updates(tokens: &[&str], table: &str, column: &str) -> bool {
    tokens.split(|token| *token == ";").any(|statement| {
        let position = |word: &str| statement.iter().position(|token| *token == word);
        let Some(update) = position("update") else {
            return false;
        };
        let Some(set) = position("set") else {
            return false;
        };
        let is_assigned =
            |words: &[&str]| matches!(words, ["set" | ",", name, "="] if *name == column);
        let target = statement.get(update..set).unwrap_or_default();
        target.contains(&table) && statement[set..].windows(3).any(is_assigned)
    })
}

/// Splits source into names and single characters, without comments and strings. Unquoted names are
/// in lower case.
fn tokens(mut source: &str) -> Vec<String> {
    let is_in_name = |character: char| character.is_alphanumeric() || character == '_';
    let mut tokens = Vec::new();
    while let Some(first) = source.chars().next() {
        let rest = &source[first.len_utf8()..];
        let until = |end: &str| rest.split_once(end).unwrap_or((rest, ""));
        source = match first {
            '-' if rest.starts_with('-') => until("\n").1,
            '/' if rest.starts_with('*') => until("*/").1,
            '\'' => until("'").1,
            '"' => {
                let (name, after) = until("\"");
                tokens.push(name.into());
                after
            }
            _ if is_in_name(first) => {
                let after = source.trim_start_matches(is_in_name);
                tokens.push(source[..source.len() - after.len()].to_lowercase());
                after
            }
            _ if first.is_whitespace() => rest,
            _ => {
                tokens.push(first.into());
                rest
            }
        };
    }
    tokens
}
