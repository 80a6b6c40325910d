//! Marks error text from a target or from Materialize as quoted, so that it is never parsed as a
//! remedy.
//!
//! Released types carry errors as plain strings, so foreign words are marked in the text itself,
//! “like this”. A quotation has no backticks and therefore no command, and the parser looks for a
//! remedy only after the last quotation.

pub(super) const OPEN_QUOTE: char = '“';

/// The character that ends a [`quotation`].
pub const CLOSE_QUOTE: char = '”';

/// Marks `text` as a quotation, from which the parser takes no command and no remedy.
pub fn quotation(text: &str) -> String {
    let inner = text
        .replace([OPEN_QUOTE, CLOSE_QUOTE], "\"")
        .replace('`', "'");
    format!("{OPEN_QUOTE}{inner}{CLOSE_QUOTE}")
}

/// Returns whether `text` ends inside a quotation.
pub fn ends_in_quotation(text: &str) -> bool {
    text.rfind(OPEN_QUOTE) > text.rfind(CLOSE_QUOTE)
}

/// Returns the offset after the last quotation, or 0 if there is none. An unclosed quotation
/// extends to the end of `text`.
pub fn own_words_start(text: &str) -> usize {
    if ends_in_quotation(text) {
        return text.len();
    }
    text.rfind(CLOSE_QUOTE)
        .map_or(0, |at| at + CLOSE_QUOTE.len_utf8())
}
