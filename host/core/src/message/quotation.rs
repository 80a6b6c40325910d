//! Keeps the words of a target or of Materialize from becoming advice.
//!
//! Such words travel inside the strings of released types, so they are marked in the text itself: “like
//! this”. A quotation has no backticks, so it holds no command, and a remedy begins only after the
//! last quotation.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use super::commands::PROGRAM;
use super::parse::{advice_start, resembles_advice};

pub(super) const OPEN: char = '“';
pub(super) const CLOSE: char = '”';

/// Fewer bytes than this can be the same in a message and in a response by chance.
const MIN_MATCH: usize = 12;

/// A response that is shorter than [`MIN_MATCH`] is looked for as a whole, down to this length.
const MIN_RESPONSE: usize = 5;

/// A remedy can share fewer words than this with a response because both name the same things.
const MIN_WORDS: usize = 5;

/// Marks `text` as somebody else's words.
pub fn quotation(text: &str) -> String {
    let inner = text.replace([OPEN, CLOSE], "\"").replace('`', "'");
    format!("{OPEN}{inner}{CLOSE}")
}

/// Text of a target or of Materialize. It becomes a [`quotation`] if it could be mistaken for advice.
pub fn foreign(text: &str) -> Cow<'_, str> {
    if text.contains([OPEN, CLOSE]) || resembles_advice(text) {
        quotation(text).into()
    } else {
        text.into()
    }
}

/// Whether `text` ends inside a quotation.
pub(super) fn is_open(text: &str) -> bool {
    text.rfind(OPEN) > text.rfind(CLOSE)
}

/// The offset after the last quotation. A truncated quotation extends to the end.
pub(crate) fn own_words_start(text: &str) -> usize {
    if is_open(text) {
        return text.len();
    }
    text.rfind(CLOSE).map_or(0, |at| at + CLOSE.len_utf8())
}

/// Quotes the passages that a guest has copied from `responses`, where they would become advice.
/// `responses` is not consumed if the message advises nothing.
pub fn quote_responses(message: &str, responses: impl Iterator<Item = String>) -> String {
    if !resembles_advice(message) {
        return message.into();
    }
    let remedy_start = advice_start(message).unwrap_or(message.len());
    let (mut result, mut end) = (String::new(), 0);
    for range in copied_ranges(message, responses) {
        let passage = &message[range.clone()];
        result += &message[end..range.start];
        if is_stock_phrase(passage) || (is_open(&result) && !passage.contains(CLOSE)) {
            result += passage;
        } else if range.end > remedy_start && passage.split_whitespace().count() >= MIN_WORDS {
            result += &quotation(passage);
        } else {
            result += &foreign(passage);
        }
        end = range.end;
    }
    result + &message[end..]
}

/// Whether a passage is only the start that any two advised commands have in common.
fn is_stock_phrase(passage: &str) -> bool {
    passage.split_once(PROGRAM).is_some_and(|(before, after)| {
        "run `".ends_with(before.trim_start_matches([';', ':', ' ']))
            && after.chars().all(char::is_alphabetic)
    })
}

/// The passages of `message` that also occur in a response, in order.
fn copied_ranges(message: &str, responses: impl Iterator<Item = String>) -> Vec<Range<usize>> {
    let mut responses = responses.peekable();
    if responses.peek().is_none() {
        return Vec::new();
    }
    let mut windows = BTreeMap::<&[u8], Vec<usize>>::new();
    for (start, window) in message.as_bytes().windows(MIN_MATCH).enumerate() {
        windows.entry(window).or_default().push(start);
    }
    let mut matches = Vec::new();
    for response in responses {
        if (MIN_RESPONSE..MIN_MATCH).contains(&response.len()) && response.contains(' ') {
            let found = message.match_indices(&response);
            matches.extend(found.map(|(start, text)| start..start + text.len()));
        }
        let found = response
            .as_bytes()
            .windows(MIN_MATCH)
            .filter_map(|window| windows.remove(window));
        matches.extend(found.flatten().map(|start| start..start + MIN_MATCH));
    }
    matches.sort_by_key(|range| range.start);
    let mut ranges = Vec::<Range<usize>>::new();
    for range in matches {
        let range = message.floor_char_boundary(range.start)..message.ceil_char_boundary(range.end);
        match ranges.last_mut() {
            // The guest may have replaced a line break by a space.
            Some(last) if range.start <= last.end + 1 => last.end = last.end.max(range.end),
            _ => ranges.push(range),
        }
    }
    ranges
}
