//! Reads a project's manifest within limits of size and nesting.
//!
//! The configuration has its own check. `cargo xtask` uses this crate, and must not compile that one.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use toml_parser::Source;
use toml_parser::lexer::TokenKind;

const MAX_BYTES: u64 = 16 << 20;

/// The TOML parser limits brackets and dotted keys separately, and their product overflows the stack.
const MAX_DEPTH: usize = 64;

pub(crate) fn read(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    if File::open(path)?
        .take(MAX_BYTES + 1)
        .read_to_string(&mut text)? as u64
        > MAX_BYTES
    {
        let message = format!("it is larger than the limit of {MAX_BYTES} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(text)
}

pub(crate) fn parse_toml(text: &str) -> Result<toml::Table, String> {
    // The depth at each open bracket, and at the current token.
    let (mut open, mut depth) = (Vec::new(), 0);
    for token in Source::new(text).lex() {
        match token.kind() {
            TokenKind::Dot => depth += 1,
            TokenKind::LeftCurlyBracket | TokenKind::LeftSquareBracket => {
                depth += 1;
                open.push(depth);
            }
            TokenKind::RightCurlyBracket | TokenKind::RightSquareBracket => {
                depth = open.pop().map_or(0, |inner| inner - 1);
            }
            TokenKind::Comma => depth = open.last().copied().unwrap_or(0),
            TokenKind::Newline if open.is_empty() => depth = 0,
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Err("tables are nested too deeply".into());
        }
    }
    text.parse()
        .map_err(|error: toml::de::Error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::parse_toml;

    #[test]
    fn only_a_deep_manifest_is_refused() {
        let wide = "[[a.b]]\nc.d = [1.5, { e.f = [] }]\n".repeat(200);
        assert!(parse_toml(&wide).is_ok());
        let open = format!("{{{}=", vec!["a"; 30].join("."));
        let deep = format!("x = {}1{}", open.repeat(70), "}".repeat(70));
        assert_eq!(
            parse_toml(&deep),
            Err("tables are nested too deeply".into())
        );
    }
}
