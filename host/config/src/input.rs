//! Reads files and values that users supply, checking their size and nesting first.

pub use mz_sink_files::read_text;

use crate::shape;

/// The largest configuration or key, in bytes.
pub const MAX_FILE: u64 = 16 << 20;

/// The largest file that a command has generated, such as a plan or a recorded scenario, in bytes.
pub const MAX_GENERATED_FILE: u64 = 1 << 30;

/// Parses one TOML value. Returns `None` if the text is not TOML.
///
/// # Errors
/// Returns a message if it is nested too deeply, or has too long a key.
pub fn parse_value(text: &str) -> Result<Option<toml::Value>, &'static str> {
    Ok(shape::check_value(text)?
        .then(|| text.parse().ok())
        .flatten())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;

    use super::*;
    use crate::{Config, Document};

    fn nested(open: &str, close: &str, depth: usize) -> String {
        format!("{}1{}", open.repeat(depth), close.repeat(depth))
    }

    #[test]
    fn deep_toml_is_refused_before_it_is_parsed() {
        let dotted = format!("{{{}=", vec!["a"; 70].join("."));
        for value in [
            nested(&dotted, "}", 70),
            nested("[", "]", 60_000),
            nested("{a=", "}", 40_000),
            nested("[{a=", "", 40_000),
        ] {
            assert_eq!(parse_value(&value), Err("tables are nested too deeply"));
            let document = format!("x = {value}");
            assert!(Document::restore(&document, Path::new("a.toml")).is_err());
            assert_eq!(parse_value(&format!("[a b, {value}]")).ok().flatten(), None);
        }
    }

    #[test]
    fn values_that_fit_a_configuration_and_text_that_is_not_toml_pass() {
        assert!(parse_value(&nested("{a=", "}", 30)).unwrap().is_some());
        for text in [
            nested(r#"{"a": "#, "}", 100),
            "word.".repeat(1000),
            "{{ row.id }}".repeat(1000),
            String::new(),
        ] {
            assert_eq!(parse_value(&text), Ok(None), "{text}");
        }
    }

    #[test]
    fn a_file_is_not_read_beyond_its_limit() {
        let error = Config::load(Path::new("/dev/zero"), |_| None).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("larger than the limit of 16777216 bytes"),
            "{error}"
        );
    }
}
