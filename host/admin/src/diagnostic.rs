//! Lays out an error as rustc does: a summary, then details, then `help:` lines.
//!
//! ```text
//! error[history-lost]: the required history is no longer available
//!   could not find a valid timestamp for the query
//!   help: run `mz-wasm-sink resnapshot` to read the object again
//! ```
//!
//! A message is one string, because it may come from a sink, and it stays one in logs and JSON. By
//! convention it states the problem and then the advice, in clauses that end with `;` or `.`.

use serde::Serialize;
use utoipa::ToSchema;

/// Verbs with which advice begins.
const IMPERATIVES: &str = "add allow alter ask build cast change check choose connect convert correct \
    create declare delete drop encode export filter fix free generate give grant install keep list \
    lower make move name open pass percent-encode point put qualify raise rebuild recreate remove \
    rename renew replace report restart restore resume retire retry run save see send set shorten sign \
    specify start stop take try update upgrade upload use wait write";

/// Words with which a condition or a purpose before the advice begins.
const CONDITIONS: [&str; 7] = ["if", "to", "for", "once", "otherwise", "unless", "please"];

/// What precedes a server's hint.
const HINT: &str = "hint: ";

const SENTENCE: &[&str] = &["; ", ". "];
const ANY: &[&str] = &["; ", ". ", ": "];

/// A longer first clause is split after its subject.
const SUMMARY_WIDTH: usize = 80;

/// An error, split for display.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[doc(hidden)]
pub struct Diagnostic {
    /// The error code, or the reason why the sink is stuck.
    pub code: String,
    /// What is wrong, in one clause.
    pub summary: String,
    /// The rest of the explanation.
    pub details: Vec<String>,
    /// The next step, if one is known.
    pub help: Option<String>,
}

#[doc(hidden)]
impl Diagnostic {
    /// The lines for a terminal. All but the first are indented.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("error[{}]: {}", self.code, self.summary)];
        lines.extend(self.details.iter().map(|detail| format!("  {detail}")));
        lines.extend(self.help.iter().map(|help| format!("  help: {help}")));
        lines
    }

    /// Splits a message. It is not escaped.
    pub fn parse(code: &str, message: &str) -> Self {
        let message = message
            .strip_prefix(&format!("{code}: "))
            .unwrap_or(message);
        // The sink's own message names the problem, so the call that failed is a detail.
        let (call, message) = match message.split_once("): ") {
            Some((call, rest))
                if code.starts_with("sink-") && clause_starts(call, SENTENCE).is_empty() =>
            {
                (format!("{call})"), rest)
            }
            _ => (String::new(), message),
        };
        let first_clause = clause_starts(message, SENTENCE).first().copied();
        // An earlier colon follows a location or the name of a setting.
        let follows_statement = |&start: &usize| {
            first_clause.is_some_and(|end| start >= end)
                || message[..start].matches(' ').count() >= 5
        };
        let advice = clause_starts(message, ANY)
            .into_iter()
            .filter(follows_statement)
            .find(|&start| is_advice(&message[start..]));
        let (problem, advice) = message.split_at(advice.unwrap_or(message.len()));
        let mut end = first_clause.unwrap_or(usize::MAX).min(problem.len());
        if end > SUMMARY_WIDTH {
            let colons = clause_starts(&problem[..end], &[": "]);
            end = colons.into_iter().find(follows_statement).unwrap_or(end);
        }
        let (summary, detail) = problem.split_at(end);
        let details = [without_separator(detail), &call];
        let details = details.into_iter().filter(|it| !it.is_empty());
        let advice = advice.strip_prefix(HINT).unwrap_or(advice);
        Self {
            code: code.into(),
            summary: without_separator(summary).into(),
            details: details.map(str::to_owned).collect(),
            help: (!advice.is_empty()).then(|| without_capital(advice)),
        }
    }
}

/// The offsets after each separator that is outside quotes and brackets.
fn clause_starts(message: &str, separators: &[&str]) -> Vec<usize> {
    let (mut starts, mut quote, mut depth) = (Vec::new(), None, 0_usize);
    for (at, c) in message.char_indices() {
        match (quote, c) {
            (Some(open), _) if open == c => quote = None,
            (Some(_), _) => {}
            (None, '`' | '"') => quote = Some(c),
            (None, '(' | '[' | '{') => depth += 1,
            (None, ')' | ']' | '}') => depth = depth.saturating_sub(1),
            _ if depth == 0 => {
                let found = separators.iter().find(|it| message[at..].starts_with(**it));
                starts.extend(found.map(|separator| at + separator.len()));
            }
            _ => {}
        }
    }
    starts
}

fn is_advice(rest: &str) -> bool {
    let end = clause_starts(rest, SENTENCE).first().copied();
    let clause = without_capital(&rest[..end.unwrap_or(rest.len())]);
    let (first, after) = clause.split_once([' ', ',']).unwrap_or((&clause, ""));
    let is_conditional = CONDITIONS.contains(&first)
        && (clause.split(", ").skip(1).any(is_imperative)
            || (first != "to" && is_imperative(after)));
    let is_marked = [HINT, "for example", "`mz-wasm-sink ", "`dlq "]
        .iter()
        .any(|it| clause.starts_with(it));
    is_marked || is_conditional || is_imperative(&clause)
}

fn is_imperative(clause: &str) -> bool {
    let (verb, object) = clause.split_once(' ').unwrap_or((clause, ""));
    // A server may quote a request, as in `filter [...]`.
    IMPERATIVES.split(' ').any(|it| it == verb)
        && !object.starts_with("[\"")
        && !object.starts_with('{')
}

/// Lowers the capital that begins a sentence, but not a keyword such as `GRANT`.
fn without_capital(sentence: &str) -> String {
    match sentence.as_bytes() {
        [b'A'..=b'Z', b'a'..=b'z', ..] => sentence[..1].to_lowercase() + &sentence[1..],
        _ => sentence.to_owned(),
    }
}

fn without_separator(clause: &str) -> &str {
    ANY.iter()
        .find_map(|it| clause.strip_suffix(it))
        .unwrap_or(clause)
}

#[cfg(test)]
mod tests {
    use super::Diagnostic;

    fn lines(code: &str, message: &str) -> Vec<String> {
        Diagnostic::parse(code, message).lines()
    }

    #[test]
    fn a_message_is_split_into_summary_detail_and_help() {
        for (message, expected) in [
            ("no such sink", "no such sink"),
            (
                "a.toml:3: key: must be a list",
                "a.toml:3: key: must be a list",
            ),
            (
                "the disk is full; free some space",
                "the disk is full\n  help: free some space",
            ),
            (
                "the required history is no longer available: could not find a valid timestamp for \
                 the query; Constraints: lower: (Storage inputs: [u1]). Run `resnapshot`. It is safe",
                "the required history is no longer available\n  could not find a valid timestamp \
                 for the query; Constraints: lower: (Storage inputs: [u1])\n  help: run \
                 `resnapshot`. It is safe",
            ),
            (
                "it was deleted. If the sink is needed, start it again",
                "it was deleted\n  help: if the sink is needed, start it again",
            ),
            (
                "timed out. All 3 retries failed: fix the cause",
                "timed out\n  All 3 retries failed\n  help: fix the cause",
            ),
            (
                "column \"a; set b\" (x. Run y) is é",
                "column \"a; set b\" (x. Run y) is é",
            ),
            (
                "invalid password; hint: Check it",
                "invalid password\n  help: check it",
            ),
            (
                "no schema; run CREATE SCHEMA s; GRANT x",
                "no schema\n  help: run CREATE SCHEMA s; GRANT x",
            ),
            (
                "too large; filter [\"And\"]",
                "too large\n  filter [\"And\"]",
            ),
            (
                "the endpoint responded with 401: check it",
                "the endpoint responded with 401\n  help: check it",
            ),
            ("code: it repeats the code", "it repeats the code"),
            ("", ""),
        ] {
            assert_eq!(
                lines("code", message).join("\n"),
                format!("error[code]: {expected}")
            );
        }
    }

    #[test]
    fn the_summary_of_a_sink_error_is_the_sinks_message() {
        let message = "the sink failed in write (full): the disk is full; free some space";
        let expected = [
            "error[sink-retryable]: the disk is full",
            "  the sink failed in write (full)",
            "  help: free some space",
        ];
        assert_eq!(lines("sink-retryable", message), expected);
    }
}
