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

use crate::output::one_line;

/// Verbs with which advice begins.
const IMPERATIVES: &str = "add allow alter ask build cast change check choose connect convert correct \
    create declare delete drop encode export filter fix free generate give grant install keep list \
    lower make move name open pass percent-encode point put qualify raise rebuild recreate remove \
    rename renew replace report restart restore resume retire retry run save see set shorten sign \
    specify start stop take try update upgrade upload use wait write";

/// Words with which a condition or a purpose before the advice begins.
const CONDITIONS: [&str; 7] = ["if", "to", "for", "once", "otherwise", "unless", "please"];

/// A longer first clause is split after its subject.
const SUMMARY_WIDTH: usize = 80;

/// Returns the lines of an error. All but the first are indented.
pub fn lines(code: &str, message: &str) -> Vec<String> {
    let message = one_line(message);
    let clauses = clause_starts(&message, &["; ", ". "]);
    let advice = clause_starts(&message, &["; ", ". ", ": "])
        .into_iter()
        // A colon in the first clause follows a location or a subject, not a complete statement.
        .filter(|start| clauses.first().is_some_and(|first| start >= first))
        .find(|&start| is_advice(&message[start..]));
    let (problem, advice) = message.split_at(advice.unwrap_or(message.len()));
    let mut end = clauses.first().map_or(problem.len(), |&first| first);
    if end > SUMMARY_WIDTH {
        let is_statement = |&start: &usize| problem[..start].matches(' ').count() >= 5;
        let colons = clause_starts(&problem[..end], &[": "]);
        end = colons.into_iter().find(is_statement).unwrap_or(end);
    }
    let (summary, detail) = problem.split_at(end);
    let mut lines = vec![format!("error[{code}]: {}", without_separator(summary))];
    if !detail.is_empty() {
        lines.push(format!("  {}", without_separator(detail)));
    }
    let mut letters = advice.chars();
    if let Some(first) = letters.next() {
        lines.push(format!(
            "  help: {}{}",
            first.to_ascii_lowercase(),
            letters.as_str()
        ));
    }
    lines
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
    let first_word = |text: &str| {
        text.split([' ', ','])
            .next()
            .unwrap_or_default()
            .to_lowercase()
    };
    let is_imperative = |text: &str| IMPERATIVES.split(' ').any(|verb| verb == first_word(text));
    let end = clause_starts(rest, &["; ", ". "]).first().copied();
    let clause = &rest[..end.unwrap_or(rest.len())];
    let is_conditional = CONDITIONS.contains(&first_word(clause).as_str())
        && (clause.split(", ").skip(1).any(is_imperative)
            || clause.split_once(' ').is_some_and(|(first, rest)| {
                !first.eq_ignore_ascii_case("to") && is_imperative(rest)
            }));
    is_imperative(clause) || is_conditional
}

fn without_separator(clause: &str) -> &str {
    let stripped = ["; ", ". ", ": "]
        .iter()
        .find_map(|it| clause.strip_suffix(it));
    stripped.unwrap_or(clause)
}

#[cfg(test)]
mod tests {
    use super::lines;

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
            ("a\nerror[b]: c\u{1b}", "a error[b]: c\\u{1b}"),
            ("", ""),
        ] {
            assert_eq!(
                lines("code", message).join("\n"),
                format!("error[code]: {expected}")
            );
        }
    }
}
