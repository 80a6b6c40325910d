//! Refuses a text with too many values, too deep tables or too long names, before it is read.
//!
//! `a.b.c = 1` takes six bytes and makes three tables. A few kilobytes of this can be so deep that the
//! stack does not suffice to read them, which ends the whole process.

use toml_parser::lexer::{Token, TokenKind};
use toml_parser::parser::{Event, EventKind, RecursionGuard, parse_document, parse_value};
use toml_parser::{ParseError, Source};

/// The deepest place of a value. No configuration needs more than a few levels.
const DEPTH: usize = 32;

/// The longest full name of a value, such as `limits.component.memories`, in bytes.
const NAME: usize = 1024;

/// Multiplies both limits for TOML that is not yet a configuration. An inline table counts as two
/// levels, and as one when the configuration is written out and checked.
const LENIENT: usize = 2;

/// Values and tables that can be within each other while the text is looked at here.
const GUARD: u32 = (2 * LENIENT * DEPTH) as u32;

/// The most tokens in a text. This bounds the memory of parsing it to well below 1 GiB.
const MAX_TOKENS: usize = 2_000_000;

/// The weight of a token that can open a table. Even a table with one key takes a kilobyte.
const TABLE_TOKENS: usize = 10;

/// Where a text goes too far, in bytes from its start, and how.
type Excess = (usize, &'static str);

/// A place in the document.
#[derive(Clone, Copy, Default)]
struct Place {
    depth: usize,
    /// The length of its full name.
    name: usize,
}

/// Where the parser is.
#[derive(Default)]
struct Parser {
    /// The table or array, and those around it.
    around: Vec<Place>,
    /// The key that is being read, from `around` on.
    key: Place,
    /// The multiple of the limits that is allowed.
    factor: usize,
    wrong: Option<Excess>,
}

/// Checks a configuration.
pub(crate) fn check(text: &str) -> Result<(), Excess> {
    check_document(text, 1)
}

/// Checks a document that contains values of a configuration.
pub(crate) fn check_leniently(text: &str) -> Result<(), Excess> {
    check_document(text, LENIENT)
}

fn lex(text: &str) -> Result<Vec<Token>, Excess> {
    let mut tokens = Vec::new();
    let mut count = 0;
    for token in Source::new(text).lex() {
        count += match token.kind() {
            TokenKind::LeftCurlyBracket | TokenKind::LeftSquareBracket | TokenKind::Dot => {
                TABLE_TOKENS
            }
            _ => 1,
        };
        if count > MAX_TOKENS {
            let why = "the configuration has too many tables and values for the limit of 2 million \
                       tokens; remove some";
            return Err((token.span().start(), why));
        }
        tokens.push(token);
    }
    Ok(tokens)
}

fn check_document(text: &str, factor: usize) -> Result<(), Excess> {
    let tokens = lex(text)?;
    let mut parser = Parser::new(factor);
    let mut each = |event: Event| parser.take(event);
    // Other mistakes are told by those who read the text.
    parse_document(&tokens, &mut RecursionGuard::new(&mut each, GUARD), &mut ());
    parser.wrong.map_or(Ok(()), Err)
}

/// Checks a single value. Returns false if it has a syntax error before it goes too far, and so is
/// not TOML. It must not be parsed then either, because the parser continues after an error.
pub(crate) fn check_value(text: &str) -> Result<bool, &'static str> {
    let tokens = lex(text).map_err(|(_, why)| why)?;
    let mut parser = Parser::new(LENIENT);
    let mut first = None::<ParseError>;
    let mut each = |event: Event| parser.take(event);
    parse_value(
        &tokens,
        &mut RecursionGuard::new(&mut each, GUARD),
        &mut first,
    );
    let invalid_at = first.and_then(|error| error.unexpected());
    match parser.wrong {
        Some((at, _)) if invalid_at.is_some_and(|span| span.start() < at) => Ok(false),
        Some((_, why)) => Err(why),
        None => Ok(true),
    }
}

impl Parser {
    fn new(factor: usize) -> Self {
        Self {
            factor,
            ..Self::default()
        }
    }

    fn take(&mut self, event: Event) {
        match event.kind() {
            EventKind::StdTableOpen | EventKind::ArrayTableOpen => {
                self.around.clear();
                self.key = Place::default();
            }
            EventKind::StdTableClose | EventKind::ArrayTableClose => self.enter(),
            EventKind::InlineTableOpen | EventKind::ArrayOpen => {
                self.key.depth += 1;
                self.enter();
            }
            EventKind::InlineTableClose | EventKind::ArrayClose => {
                self.around.pop();
                self.key = Place::default();
            }
            EventKind::SimpleKey => {
                self.key.depth += 1;
                self.key.name += event.span().end() - event.span().start() + 1;
            }
            EventKind::Scalar | EventKind::ValueSep => self.key = Place::default(),
            _ => {}
        }
        let here = self.here();
        if self.wrong.is_none() {
            let why = if here.depth > self.factor * DEPTH {
                "tables are nested too deeply"
            } else if here.name > self.factor * NAME {
                "the key path to this value is too long"
            } else {
                return;
            };
            self.wrong = Some((event.span().start(), why));
        }
    }

    fn here(&self) -> Place {
        let around = self.around.last().copied().unwrap_or_default();
        Place {
            depth: around.depth + self.key.depth,
            name: around.name + self.key.name,
        }
    }

    fn enter(&mut self) {
        self.around.push(self.here());
        self.key = Place::default();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn usual_files_pass() {
        check(crate::EXAMPLE).unwrap();
        let many = "[a.b]\nc = [1, [2, { d = 3 }]]\n'x y'.z = { e.f = 1, g = 2 }\n".repeat(200);
        check(&many).unwrap();
        check("half a fi").unwrap();
    }

    #[test]
    fn too_many_tables_are_refused_but_a_long_string_is_not() {
        let tables = "{a=1},".repeat(200_000);
        let (_, why) = check(&format!("x = [{tables}]")).unwrap_err();
        assert!(why.contains("too many tables"), "{why}");
        check(&format!("x = '{tables}'")).unwrap();
    }

    #[test]
    fn deep_tables_and_long_names_are_refused_however_they_are_written() {
        let dots = |n| vec!["a"; n].join(".");
        let part = format!("{{{}=", dots(30));
        for text in [
            format!("{} = 1", dots(33)),
            format!("[{}]", dots(33)),
            format!("[[{}]]\n{} = 1", dots(20), dots(20)),
            format!("x = {}1{}", part.repeat(30), "}".repeat(30)),
            format!("x = {}1{}", "[".repeat(60), "]".repeat(60)),
            format!("x = {}1{}", "[".repeat(60_000), "]".repeat(60_000)),
            format!("x = {}", "{a=".repeat(40_000)),
            format!("[sink]\nfirst = 1\n{}", "a.".repeat(60_000)),
        ] {
            let (_, why) = check(&text).unwrap_err();
            assert_eq!(why, "tables are nested too deeply");
        }
        let (at, why) = check(&format!("[sink.{}]\na = 1", "b".repeat(64_000))).unwrap_err();
        assert_eq!((at, why), (6, "the key path to this value is too long"));
    }
}
