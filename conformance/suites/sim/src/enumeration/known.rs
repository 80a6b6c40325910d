//! Reads `known-failures.txt`, whose header describes its format, and compares a run with it.

use std::collections::{BTreeMap, BTreeSet};

/// The number of cases to which a cause's limit refers. A smaller run has the limit of that many.
const LIMIT_CASES: u64 = 100_000;

/// A reason for which cases fail.
struct Cause<'a> {
    name: &'a str,
    patterns: Vec<&'a str>,
    /// The most failures in [`LIMIT_CASES`] cases, besides the listed ones.
    limit: u64,
    /// The failures of the quick slice.
    failures: BTreeSet<&'a str>,
}

impl Cause<'_> {
    fn explains(&self, failure: &str) -> bool {
        let matches = |pattern: &&str| {
            let has = |word: &str| match word.strip_prefix('!') {
                Some(word) => !failure.contains(word),
                None => failure.contains(word),
            };
            pattern.split(' ').all(has)
        };
        self.patterns.iter().any(matches)
    }
}

/// The failures that the product is known to have.
pub(super) struct KnownFailures<'a>(Vec<Cause<'a>>);

impl<'a> KnownFailures<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, String> {
        let mut causes = Vec::<Cause<'a>>::new();
        for line in text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            match (line.split_once(' '), causes.last_mut()) {
                (Some(("cause", name)), _) => causes.push(Cause {
                    name,
                    patterns: Vec::new(),
                    limit: 0,
                    failures: BTreeSet::new(),
                }),
                (Some(("match", pattern)), Some(cause)) => cause.patterns.push(pattern),
                (Some(("limit", limit)), Some(cause)) => {
                    let invalid = |_| format!("the known failures have an invalid limit: {line}");
                    cause.limit = limit.parse().map_err(invalid)?;
                }
                (Some(("case", failure)), Some(cause)) => drop(cause.failures.insert(failure)),
                _ => return Err(format!("the known failures have an invalid line: {line}")),
            }
        }
        Ok(Self(causes))
    }

    /// Returns the listed failures, each of which begins with the name of its case.
    pub(super) fn listed(&self) -> impl Iterator<Item = &'a str> {
        self.0.iter().flat_map(|cause| &cause.failures).copied()
    }

    fn cause_of(&self, failure: &str) -> Option<&Cause<'a>> {
        self.0.iter().find(|cause| cause.explains(failure))
    }

    /// Counts the `failures` of each cause.
    pub(super) fn count(&self, failures: &BTreeSet<String>) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for cause in failures.iter().filter_map(|failure| self.cause_of(failure)) {
            *counts.entry(cause.name.into()).or_default() += 1;
        }
        counts
    }

    /// Returns a line for each cause whose count in a run of this many `cases` exceeds its limit.
    pub(super) fn excesses(&self, counts: &BTreeMap<String, u64>, cases: u64) -> Vec<String> {
        let excess = |cause: &Cause<'_>| {
            let count = *counts.get(cause.name)?;
            let unlisted = cause.limit * cases.max(LIMIT_CASES) / LIMIT_CASES;
            let limit = unlisted + cause.failures.len() as u64;
            (count > limit).then(|| {
                format!(
                    "{count} failures exceed the limit of {limit}: cause {}",
                    cause.name
                )
            })
        };
        self.0.iter().filter_map(excess).collect()
    }

    /// Returns a line for each difference from a run that has included the listed cases. If `is_exact`,
    /// each of its `failures` must be listed, and otherwise only have a cause.
    pub(super) fn compare(&self, failures: &BTreeSet<String>, is_exact: bool) -> Vec<String> {
        let mut differences = Vec::new();
        for failure in failures {
            match self.cause_of(failure) {
                None => differences.push(format!("no known cause: {failure}")),
                Some(cause) if is_exact && !cause.failures.contains(failure.as_str()) => {
                    differences.push(format!("not listed under {}: {failure}", cause.name));
                }
                Some(_) => {}
            }
        }
        for Cause {
            name,
            failures: listed,
            ..
        } in &self.0
        {
            if listed.is_empty() {
                differences.push(format!("stale, because it has no case: cause {name}"));
            }
            for failure in listed {
                let cause = self.cause_of(failure).map(|cause| cause.name);
                if !failures.contains(*failure) || cause != Some(name) {
                    differences.push(format!("stale under {name}: {failure}"));
                }
            }
        }
        differences
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(text: &str, failures: &[&str], is_exact: bool) -> Vec<String> {
        let failures = failures.iter().map(ToString::to_string).collect();
        KnownFailures::parse(text)
            .unwrap()
            .compare(&failures, is_exact)
    }

    const TEXT: &str = "cause slow\n# A reason.\nmatch starved !shared\ncase a => starved\n";

    #[test]
    fn a_case_that_passes_now_and_a_cause_without_cases_are_stale() {
        assert!(compare(TEXT, &["a => starved"], true).is_empty());
        assert_eq!(
            compare(TEXT, &[], false),
            ["stale under slow: a => starved"]
        );
        assert_eq!(
            compare("cause slow\nmatch starved\n", &[], false),
            ["stale, because it has no case: cause slow"]
        );
    }

    #[test]
    fn the_limit_of_a_cause_grows_with_the_run() {
        let known = KnownFailures::parse("cause slow\nlimit 10\ncase a => starved\n").unwrap();
        let excesses = |count, cases| known.excesses(&[("slow".into(), count)].into(), cases);
        assert!(excesses(11, 500).is_empty() && excesses(21, 200_000).is_empty());
        assert_eq!(
            excesses(22, 200_000),
            ["22 failures exceed the limit of 21: cause slow"]
        );
    }

    #[test]
    fn a_new_failure_needs_a_cause_and_in_the_quick_slice_a_line() {
        let failures = ["a => starved", "b => starved", "shared => starved"];
        let unknown = "no known cause: shared => starved";
        assert_eq!(compare(TEXT, &failures, false), [unknown]);
        assert_eq!(
            compare(TEXT, &failures, true),
            ["not listed under slow: b => starved", unknown]
        );
    }
}
