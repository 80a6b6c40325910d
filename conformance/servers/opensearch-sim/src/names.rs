//! Names of indices and aliases: which are valid, and what an expression stands for.

use std::collections::BTreeMap;

use crate::cluster::{Index, Indices};
use crate::error::{Refusal, Result};
use crate::query::Query;

/// The longest name, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// The characters in no name, as the errors list them.
const FORBIDDEN: &str = " \"*\\<|,>/?";

/// Checks the name of a new index.
pub(crate) fn check_index(name: &str) -> Result<()> {
    let has_upper = name.chars().any(char::is_uppercase);
    check("index", name, has_upper)
}

/// Checks the name of a new alias.
pub(crate) fn check_alias(name: &str) -> Result<()> {
    check("alias", name, false)
}

fn check(what: &'static str, name: &str, has_upper: bool) -> Result<()> {
    let (kind, must) = match what {
        "index" => ("invalid_index_name_exception", "must be lowercase and "),
        _ => ("invalid_alias_name_exception", ""),
    };
    let refused = |separator: &str, why: String| {
        let reason = format!("Invalid {what} name [{name}]{separator} {why}");
        Err(Refusal::new(400, kind, reason).about(name))
    };
    let separator = if what == "index" { "," } else { ":" };
    if has_upper || name.contains(|c| FORBIDDEN.contains(c)) {
        let why = "must not contain the following characters: [ , \", *, \\, <, |, ,, >, /, ?]";
        refused(separator, format!("{must}{why}"))
    } else if name.starts_with(['_', '-', '+']) {
        refused(separator, "must not start with '_', '-', or '+'".into())
    } else if name.contains(['#', ':']) {
        refused(separator, "must not contain '#' or ':'".into())
    } else if name.is_empty() || name.len() > MAX_NAME_BYTES {
        let why = format!(
            "{what} name is too long, ({} > {MAX_NAME_BYTES})",
            name.len()
        );
        refused(separator, why)
    } else {
        Ok(())
    }
}

/// Which indices a pattern can match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wildcards {
    /// Those that are not hidden.
    Visible,
    /// All.
    All,
}

impl Wildcards {
    pub(crate) fn parse(value: Option<&str>) -> Self {
        let is_wide = value.is_some_and(|value| value.contains("all") || value.contains("hidden"));
        if is_wide { Self::All } else { Self::Visible }
    }
}

/// An index that an expression names.
pub(crate) struct Target<'a> {
    pub(crate) index: &'a Index,
    /// The filters of the aliases that name it. A document must match one of them. Empty when it is
    /// named without a filter.
    pub(crate) filters: Vec<&'a Query>,
}

/// Finds the indices for an expression such as `a,b*`. Each name without a wildcard must exist.
pub(crate) fn resolve<'a>(
    indices: &'a Indices,
    expression: &str,
    wildcards: Wildcards,
) -> Result<Vec<Target<'a>>> {
    let mut found: BTreeMap<&str, (&'a Index, Option<Vec<&'a Query>>)> = BTreeMap::new();
    for part in expression.split(',') {
        let pattern = if part == "_all" { "*" } else { part };
        let is_pattern = pattern.contains('*');
        let mut matched = false;
        for index in indices.values() {
            let is_named = |name: &str, is_hidden: bool| match is_pattern {
                true => matches(pattern, name) && (!is_hidden || wildcards == Wildcards::All),
                false => name == pattern,
            };
            let mut filters = if is_named(&index.name, index.settings.is_hidden()) {
                None
            } else {
                let aliases = index.aliases.iter();
                let named = aliases.filter(|(name, alias)| is_named(name, alias.is_hidden()));
                let filters: Vec<_> = named.map(|(_, alias)| alias.query.as_ref()).collect();
                if filters.is_empty() {
                    continue;
                }
                // One alias without a filter shows everything.
                filters.into_iter().collect::<Option<Vec<_>>>()
            };
            matched = true;
            let entry = found.entry(&index.name);
            entry
                .and_modify(|(_, before)| {
                    *before = before.take().zip(filters.take()).map(|(mut before, more)| {
                        before.extend(more);
                        before
                    });
                })
                .or_insert((index, filters));
        }
        if !matched && !is_pattern {
            return Err(Refusal::missing_index(part));
        }
    }
    let targets = found.into_values().map(|(index, filters)| Target {
        index,
        filters: filters.unwrap_or_default(),
    });
    Ok(targets.collect())
}

/// Whether a name matches a pattern with `*`.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let Some(left) = name.strip_prefix(start) else {
        return false;
    };
    let mut ends = left.char_indices().map(|(at, _)| at).chain([left.len()]);
    ends.any(|at| matches(rest, &left[at..]))
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, name, expected) in [
            ("a*", "abc", true),
            ("*", "", true),
            ("a*c", "abc", true),
            ("a*c*", "abcd", true),
            ("a*c", "abcd", false),
            ("abc", "abcd", false),
            ("a*b", "a", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }
}
