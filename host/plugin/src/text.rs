//! Sanitises a guest's strings for printing.

use std::fmt::{self, Write};

/// Formats `value` without control characters, truncated to at most `max` bytes at a character
/// boundary. Bidirectional formatting characters are removed too, because they can make a log line
/// read differently from what it says. Formatting stops at `max` bytes, because a trap can quote
/// names of any length.
pub(crate) fn clean(value: &(impl fmt::Display + ?Sized), max: usize) -> String {
    let mut out = Clean {
        text: String::new(),
        max,
    };
    // An error only means that the text was cut.
    let _ = write!(out, "{value}");
    out.text
}

struct Clean {
    text: String,
    max: usize,
}

impl Write for Clean {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        for c in part.chars().filter(|&c| !is_hidden(c)) {
            if self.text.len() + c.len_utf8() > self.max {
                return Err(fmt::Error);
            }
            self.text.push(c);
        }
        Ok(())
    }
}

/// Whether a character can control a terminal, end a line or change the direction of the text.
fn is_hidden(c: char) -> bool {
    let turns = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    c.is_control() || turns || matches!(c, '\u{2028}' | '\u{2029}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_move_the_cursor_or_turn_the_line_is_left_out() {
        assert_eq!(clean("a\r\n\u{1b}[2Jb\u{202e}c\u{9b}d", 100), "a[2Jbcd");
        let turning = "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{2066}\u{2067}\u{2068}\u{2069}";
        assert_eq!(clean(turning, 100), "");
    }

    #[test]
    fn a_text_is_cut_between_characters() {
        assert_eq!(clean("aéé", 4), "aé");
        assert_eq!(clean("aéé", 5), "aéé");
    }

    #[test]
    fn no_more_is_made_than_is_shown() {
        struct Endless;
        impl fmt::Display for Endless {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                loop {
                    f.write_str("abc")?;
                }
            }
        }
        assert_eq!(clean(&Endless, 4), "abca");
    }
}
