//! Finds the passages that a guest's message has copied from a target's responses, and marks them
//! as quotations. Otherwise a target could give advice to the operator in the guest's name.

use std::collections::BTreeMap;
use std::ops::Range;

use mz_sink_message::{
    CLOSE_QUOTE, PROGRAM, advice_start, ends_in_quotation, foreign, quotation, resembles_advice,
};

/// The shortest match, in bytes, that counts as copied. A message and a response can share a
/// shorter string by chance.
const MIN_MATCH: usize = 12;

/// A response shorter than [`MIN_MATCH`] counts as copied if the message contains all of it,
/// provided that it has a space and at least this many bytes.
const MIN_RESPONSE: usize = 5;

/// A copied passage in the guest's remedy is always quoted if it has this many words. A remedy and
/// a response can share fewer words merely because both name the same things.
const MIN_WORDS: usize = 5;

/// Returns a guest's `message` with those passages quoted that it has copied from `responses` and
/// that would otherwise become advice. `responses` is not consumed if the message advises nothing.
pub fn quote_responses(message: &str, responses: impl Iterator<Item = String>) -> String {
    if !resembles_advice(message) {
        return message.into();
    }
    let remedy_start = advice_start(message).unwrap_or(message.len());
    let mut result = String::new();
    let mut end = 0;
    for range in copied_ranges(message, responses) {
        let passage = &message[range.clone()];
        result += &message[end..range.start];
        if is_stock_phrase(passage)
            || (ends_in_quotation(&result) && !passage.contains(CLOSE_QUOTE))
        {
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

/// Returns whether a passage is only the start that all advised commands share, such as
/// ``run `mz-wasm-sink re``. Such a match does not show that the guest copied anything.
fn is_stock_phrase(passage: &str) -> bool {
    passage.split_once(PROGRAM).is_some_and(|(before, after)| {
        "run `".ends_with(before.trim_start_matches([';', ':', ' ']))
            && after.chars().all(char::is_alphabetic)
    })
}

/// Returns the byte ranges of `message` that also occur in a response, in order.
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
