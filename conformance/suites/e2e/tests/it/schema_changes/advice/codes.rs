//! Every code in the manual has a case that follows its advice, or a reason why it has none.

use std::collections::BTreeSet;

use super::*;

const MANUAL: &str = include_str!("../../../../../../../host/docs/error-codes.md");

/// Paragraphs of a reason, which begins with `#`, and of codes.
const UNFOLLOWED: &str = include_str!("unfollowed.txt");

/// The error codes and warnings. Another test checks that the manual has all codes of the source.
fn documented() -> BTreeSet<&'static str> {
    let cells = MANUAL
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    // The reasons of Kubernetes conditions begin with a capital letter.
    let codes = cells.map(|(code, _)| code);
    codes
        .filter(|code| code.starts_with(char::is_lowercase))
        .collect()
}

fn followed() -> BTreeSet<&'static str> {
    let cases = [HOST, ANY_SINK, POSTGRES, TURBOPUFFER, OPENSEARCH].concat();
    let actions = cases.into_iter().flatten();
    let codes = actions.filter_map(|action| match action {
        Stops(code, _) | Fails(_, code, _) => Some(*code),
        _ => None,
    });
    codes.chain(crate::runbook::advice::followed()).collect()
}

#[test]
fn every_code_has_a_case_or_a_reason() {
    let mut excused = BTreeSet::new();
    for paragraph in UNFOLLOWED.split("\n\n") {
        assert!(paragraph.starts_with("# "), "no reason for {paragraph}");
        let lines = paragraph.lines().filter(|line| !line.starts_with('#'));
        excused.extend(lines.flat_map(str::split_whitespace));
    }
    let open = &documented() - &followed();
    let missing = &open - &excused;
    assert!(
        missing.is_empty(),
        "add a case for {missing:?}, or a reason to unfollowed.txt"
    );
    let stale = &excused - &open;
    assert!(stale.is_empty(), "remove {stale:?} from unfollowed.txt");
}
