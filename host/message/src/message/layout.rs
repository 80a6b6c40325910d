//! Splits a [`Message`] into lines for a terminal. Only punctuation decides where a line ends.

use super::{Audience, Message};

/// The preferred maximum length of a message's summary, in bytes. If the first clause is longer,
/// the summary ends at a colon within that clause, if there is a suitable one.
const SUMMARY_WIDTH: usize = 80;

/// A colon ends the summary only after this many words. An earlier colon usually follows a location
/// or the name of a setting.
const MIN_SUMMARY_WORDS: usize = 5;

/// A message split into a summary, details and help, like rustc's errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// What is wrong, in one clause.
    pub summary: String,
    /// The rest of the explanation.
    pub details: Vec<String>,
    /// The next step, if one is known.
    pub help: Option<String>,
}

impl Message {
    /// Splits the message for display. The caller must escape control characters.
    pub fn layout(&self, audience: &Audience) -> Layout {
        let problem = audience.render(&self.0.problem);
        let (summary, detail) = problem.split_at(summary_end(&problem));
        let details = [
            without_separator(detail),
            self.0.call.as_deref().unwrap_or(""),
        ];
        let details = details.into_iter().filter(|detail| !detail.is_empty());
        let (_, remedy) = self.problem_and_remedy(audience);
        Layout {
            summary: without_separator(summary).into(),
            details: details.map(String::from).collect(),
            help: remedy.map(|remedy| without_capital(without_separator(&remedy))),
        }
    }
}

/// Returns the offset at which the details of `problem` begin.
fn summary_end(problem: &str) -> usize {
    let first_clause = line_starts(problem, &["; ", ". "]).next();
    let end = first_clause.unwrap_or(problem.len());
    if end <= SUMMARY_WIDTH {
        return end;
    }
    let is_statement = |&start: &usize| problem[..start].matches(' ').count() >= MIN_SUMMARY_WORDS;
    line_starts(&problem[..end], &[": "])
        .find(is_statement)
        .unwrap_or(end)
}

/// Returns the offset after each of the `separators` at which a new line may begin. A line never
/// begins with "help", so that a target's text cannot imitate the line of the remedy.
fn line_starts(text: &str, separators: &[&str]) -> impl Iterator<Item = usize> {
    let after_separator = move |at: usize| {
        let mut separators = separators.iter();
        let found = separators.find(|separator| text[at..].starts_with(**separator))?;
        Some(at + found.len())
    };
    let imitates_help = |start: usize| {
        let word = text[start..].trim_start().get(.."help".len());
        word.is_some_and(|word| word.eq_ignore_ascii_case("help"))
    };
    top_level(text)
        .filter_map(after_separator)
        .filter(move |&start| !imitates_help(start))
}

/// Returns the offsets of the characters that are outside quotes and brackets.
pub(super) fn top_level(text: &str) -> impl Iterator<Item = usize> {
    let mut closing_quote = None;
    let mut depth = 0_usize;
    let mut is_escaped = false;
    text.char_indices().filter_map(move |(at, c)| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match (closing_quote, c) {
            _ if was_escaped => {}
            (Some('"'), '\\') => is_escaped = true,
            (Some(quote), _) if quote == c => closing_quote = None,
            (Some(_), _) => {}
            (None, '“') => closing_quote = Some('”'),
            (None, '`' | '"') => closing_quote = Some(c),
            (None, '(' | '[' | '{') => depth += 1,
            (None, ')' | ']' | '}') if depth > 0 => depth -= 1,
            _ if depth == 0 => return Some(at),
            _ => {}
        }
        None
    })
}

pub(super) fn without_separator(clause: &str) -> &str {
    let mut separators = ["; ", ". ", ": "].into_iter();
    let stripped = separators.find_map(|separator| clause.strip_suffix(separator));
    stripped.unwrap_or(clause)
}

/// Lowercases the first letter of `sentence`, unless it begins with an upper-case keyword such as
/// `GRANT`.
fn without_capital(sentence: &str) -> String {
    match sentence.as_bytes() {
        [b'A'..=b'Z', b'a'..=b'z', ..] => sentence[..1].to_lowercase() + &sentence[1..],
        _ => sentence.to_owned(),
    }
}
