//! Splits SQL text into tokens.

use crate::error::SqlError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An unquoted word, in lower case.
    Word,
    /// A name in double quotes.
    Quoted,
    /// A string in single quotes. Its escapes are resolved.
    Text,
    Number,
    Symbol,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) kind: Kind,
    pub(crate) text: String,
    /// Byte range in the statement.
    pub(crate) start: usize,
    pub(crate) end: usize,
}

impl Token {
    pub(crate) fn is_word(&self, word: &str) -> bool {
        self.kind == Kind::Word && self.text.eq_ignore_ascii_case(word)
    }

    pub(crate) fn is_symbol(&self, symbol: &str) -> bool {
        self.kind == Kind::Symbol && self.text == symbol
    }

    pub(crate) fn is_name(&self) -> bool {
        matches!(self.kind, Kind::Word | Kind::Quoted)
    }
}

/// Writes a name as SQL, in quotes if necessary. Reserved words are not recognised.
pub(crate) fn written(parts: &[String]) -> String {
    let is_bare = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
            && part
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
    };
    let parts = parts.iter().map(|part| match is_bare(part) {
        true => part.clone(),
        false => format!("\"{}\"", part.replace('"', "\"\"")),
    });
    parts.collect::<Vec<_>>().join(".")
}

/// Returns the tokens of each statement in `sql`. Empty statements are left out.
pub(crate) fn statements(sql: &str) -> Result<Vec<Vec<Token>>, SqlError> {
    let mut all = Vec::new();
    let mut current = Vec::new();
    let mut at = 0;
    while let Some(token) = next_token(sql, at)? {
        at = token.end;
        if token.is_symbol(";") {
            all.push(std::mem::take(&mut current));
        } else {
            current.push(token);
        }
    }
    all.push(current);
    all.retain(|statement| !statement.is_empty());
    Ok(all)
}

/// Removes the first statement from `input`, and returns it without its semicolon and the comments
/// around it. Returns `None` if the input has no complete statement. At the end of a script
/// (`is_end`), a statement needs no semicolon.
pub fn take_statement(input: &mut String, is_end: bool) -> Option<String> {
    let mut start = None;
    let mut end = 0;
    let consumed = loop {
        end_comments_at_carriage_returns(input, end);
        match next_token(input, end) {
            Ok(Some(token)) if !token.is_symbol(";") => {
                start = start.or(Some(token.start));
                end = token.end;
            }
            Ok(Some(token)) if start.is_none() => end = token.end,
            Ok(Some(token)) => break token.end,
            Ok(None) if is_end => break input.len(),
            // The server reports the error when it gets the text.
            Err(error) if is_end || !error.message.starts_with("unterminated") => {
                return Some(std::mem::take(input));
            }
            _ => return None,
        }
    };
    let statement = input[start?..end].to_owned();
    input.drain(..consumed);
    Some(statement)
}

/// Materialize ends a comment only at a line feed, so a comment would hide the rest of a script whose
/// lines end with a lone carriage return. This converts those that end the comments at `at`.
fn end_comments_at_carriage_returns(sql: &mut String, mut at: usize) {
    loop {
        let rest = sql[at..].trim_start();
        at = sql.len() - rest.len();
        if rest.starts_with("/*")
            && let Ok(length) = comment_length(rest.as_bytes())
        {
            at += length;
        } else if rest.starts_with("--")
            && let Some(length) = rest.find(['\r', '\n'])
        {
            at += length;
            sql.replace_range(at..=at, "\n");
        } else {
            return;
        }
    }
}

fn skip_blank(sql: &str, mut at: usize) -> Result<usize, SqlError> {
    loop {
        let rest = &sql[at..];
        let blank = rest.len() - rest.trim_start().len();
        if blank > 0 {
            at += blank;
        } else if rest.starts_with("--") {
            at += rest.find('\n').unwrap_or(rest.len());
        } else if rest.starts_with("/*") {
            at += comment_length(rest.as_bytes())?;
        } else {
            return Ok(at);
        }
    }
}

/// Returns the length of the block comment at the start of `sql`. Block comments nest.
fn comment_length(sql: &[u8]) -> Result<usize, SqlError> {
    let mut at = 2;
    let mut depth = 1_usize;
    while depth > 0 {
        (at, depth) = match sql.get(at..at + 2) {
            Some(b"/*") => (at + 2, depth + 1),
            Some(b"*/") => (at + 2, depth - 1),
            Some(_) => (at + 1, depth),
            None => return Err(SqlError::syntax("unterminated multiline comment")),
        };
    }
    Ok(at)
}

fn next_token(sql: &str, at: usize) -> Result<Option<Token>, SqlError> {
    let start = skip_blank(sql, at)?;
    let rest = &sql[start..];
    let mut chars = rest.chars();
    let Some(first) = chars.next() else {
        return Ok(None);
    };
    let second = chars.next();
    let token = |kind, text: String, length: usize| {
        Ok(Some(Token {
            kind,
            text,
            start,
            end: start + length,
        }))
    };
    match (first, second) {
        ('e' | 'E', Some('\'')) => {
            let (text, length) = quoted(&rest[1..], '\'', true)?;
            token(Kind::Text, text, length + 1)
        }
        ('\'', _) => {
            let (text, length) = quoted(rest, '\'', false)?;
            token(Kind::Text, text, length)
        }
        ('"', _) => {
            let (text, length) = quoted(rest, '"', false)?;
            token(Kind::Quoted, text, length)
        }
        (c, _) if c.is_alphabetic() || c == '_' => {
            let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != '$');
            let word = &rest[..end.unwrap_or(rest.len())];
            token(Kind::Word, word.to_lowercase(), word.len())
        }
        (c, _) if c.is_ascii_digit() => {
            let mut end = rest.len();
            for (position, c) in rest.char_indices() {
                let exponent_sign =
                    matches!(c, '+' | '-') && rest[..position].ends_with(['e', 'E']);
                if !(c.is_ascii_alphanumeric() || c == '.' || exponent_sign) {
                    end = position;
                    break;
                }
            }
            token(Kind::Number, rest[..end].to_owned(), end)
        }
        _ => {
            let double = ["::", "<=", ">=", "<>", "!=", "||", "=>", "->"];
            let symbol = double.iter().find(|s| rest.starts_with(**s)).copied();
            let symbol = symbol.map_or_else(|| first.to_string(), str::to_owned);
            let length = symbol.len();
            token(Kind::Symbol, symbol, length)
        }
    }
}

/// Returns the text inside quotes, and its length with both quotes.
fn quoted(rest: &str, quote: char, escapes: bool) -> Result<(String, usize), SqlError> {
    let mut text = String::new();
    let mut chars = rest.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            c if c == quote => {
                if chars.next_if(|(_, next)| *next == quote).is_none() {
                    return Ok((text, at + quote.len_utf8()));
                }
                text.push(quote);
            }
            '\\' if escapes => match chars.next().map(|(_, c)| c) {
                Some('n') => text.push('\n'),
                Some('t') => text.push('\t'),
                Some('r') => text.push('\r'),
                Some(digits @ ('u' | 'U')) => {
                    let count = if digits == 'u' { 4 } else { 8 };
                    let hex: String = chars.by_ref().take(count).map(|(_, c)| c).collect();
                    let c = u32::from_str_radix(&hex, 16).ok().and_then(char::from_u32);
                    text.push(c.ok_or_else(|| SqlError::syntax("invalid Unicode escape"))?);
                }
                Some(other) => text.push(other),
                None => break,
            },
            c => text.push(c),
        }
    }
    Err(SqlError::syntax("unterminated quoted string"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_yields_each_statement_once_it_is_complete() {
        for (script, complete, at_end) in [
            ("/* /* */ a; */ b; /* c;", "b", " /* c;"),
            ("a; b; -- c;\n", "a|b", ""),
            (";; -- a\nrows /* ; */;\nb c -- d", "rows", "b c"),
            (
                "-- a\rb; /**/ -- c\rd -- e\r'\r';\rf",
                "b|d -- e\n'\r'",
                "f",
            ),
            ("a ';\n'; b 'c;", "a ';\n'", " b 'c;"),
            ("a e'\\uX';", "a e'\\uX';", ""),
        ] {
            let mut input = script.to_owned();
            for (is_end, expected) in [(false, complete), (true, at_end)] {
                let taken = std::iter::from_fn(|| take_statement(&mut input, is_end));
                assert_eq!(Vec::from_iter(taken).join("|"), expected, "{script}");
            }
        }
    }

    #[test]
    fn statements_are_split_outside_of_quotes_and_comments() {
        let sql = "SELECT ';' -- a; b\n; /* ; */ INSERT INTO \"a;b\" VALUES (-1.5e-3, e'x\\ty')";
        let all = statements(sql).unwrap();
        let texts: Vec<Vec<&str>> = all
            .iter()
            .map(|s| s.iter().map(|t| t.text.as_str()).collect())
            .collect();
        assert_eq!(texts[0], ["select", ";"]);
        assert_eq!(
            texts[1],
            [
                "insert", "into", "a;b", "values", "(", "-", "1.5e-3", ",", "x\ty", ")"
            ]
        );
        assert!(statements("SELECT 'open").is_err());
    }
}
