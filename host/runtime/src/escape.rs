//! Escapes untrusted strings for logs and terminals.

pub use mz_sink_message::redact::without_tokens;

/// Returns whether `c` could end a line, control a terminal, or change the text direction.
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes untrusted text for use within one line. A line break and the indentation after it become
/// one space, and control characters are shown in the form `\u{1b}`.
pub fn one_line(text: &str) -> String {
    inline(text.trim_end())
}

/// Like [`one_line`], for a part of a line, whose final space separates it from the next part.
pub fn inline(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    let mut after_break = false;
    for c in text.chars() {
        match c {
            '\n' | '\r' | '\t' | '\u{2028}' | '\u{2029}' => {
                if !line.ends_with(' ') {
                    line.push(' ');
                }
                after_break = true;
                continue;
            }
            ' ' if after_break => continue,
            c if is_unsafe(c) => line.extend(c.escape_unicode()),
            c => line.push(c),
        }
        after_break = false;
    }
    line
}

/// Escapes the characters in a JSON document that could control a terminal, without changing its
/// meaning. Newlines between values are kept.
pub fn json(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if c != '\n' && is_unsafe(c) {
            // Unsafe characters occur only inside JSON strings, where `\uXXXX` is valid, and all
            // are below U+10000.
            safe.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            safe.push(c);
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn untrusted_text_stays_on_one_line_without_control_characters() {
        for (text, line) in [
            ("plain: 'é' {x}", "plain: 'é' {x}"),
            ("first\n\tsecond \r\n  third\n", "first second third"),
            ("two  spaces", "two  spaces"),
            ("a\u{1b}[2Jb", "a\\u{1b}[2Jb"),
            ("a\u{9b}2Jb\u{7}", "a\\u{9b}2Jb\\u{7}"),
            ("a\u{202e}b\u{2028}c", "a\\u{202e}b c"),
        ] {
            assert_eq!(one_line(text), line);
        }
        assert_eq!(inline("before a\nsetting: "), "before a setting: ");
    }

    #[test]
    fn escaped_json_parses_to_the_same_value() {
        let value = serde_json::json!({ "a": "\u{9b}2J\u{202e}\u{1b}\nb" });
        let safe = json(&format!("{value}\n"));
        assert!(!safe.trim_end().chars().any(is_unsafe), "{safe:?}");
        let read: serde_json::Value = serde_json::from_str(&safe).unwrap();
        assert_eq!(read, value);
    }
}
