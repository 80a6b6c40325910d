//! Escapes untrusted strings for logs and terminals.

#[doc(hidden)]
pub use mz_sink_core::redact::without_tokens;

/// Whether a character could end a line, control a terminal, or change the direction of the text.
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A text that is not trusted, as a part of one line: a line break and the indent after it become
/// one space, and what could control a terminal is shown as `\u{1b}`.
pub fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    let mut after_break = false;
    for c in text.trim_end().chars() {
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

/// JSON that means the same and cannot control a terminal. Newlines between values stay.
pub fn json(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if c != '\n' && is_unsafe(c) {
            // All of them are in strings, where JSON allows this form, and below U+10000.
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
    fn a_text_of_somebody_else_stays_on_one_line_and_controls_nothing() {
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
    }

    #[test]
    fn safe_json_means_the_same() {
        let value = serde_json::json!({ "a": "\u{9b}2J\u{202e}\u{1b}\nb" });
        let safe = json(&format!("{value}\n"));
        assert!(!safe.trim_end().chars().any(is_unsafe), "{safe:?}");
        let read: serde_json::Value = serde_json::from_str(&safe).unwrap();
        assert_eq!(read, value);
    }
}
