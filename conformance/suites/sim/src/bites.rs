//! Tests the simulator itself: adds each deliberate bug and counts the seeds until it is found.

use crate::bug::Bug;
use crate::search::Search;

/// A bug must be found within this many seeds.
pub const WITHIN: u64 = 4000;

/// The first seed of each search. The searches do not overlap.
const BEGINNINGS: [u64; 3] = [0, 100_000, 200_000];

/// The result for one deliberate bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bite {
    /// The bug.
    pub bug: Bug,
    /// For each search, the number of seeds until the bug was found; `None` if it was not found.
    pub seeds: Vec<Option<u64>>,
}

impl Bite {
    /// Whether every search found it.
    pub fn found(&self) -> bool {
        self.seeds.iter().all(Option::is_some)
    }

    /// The median of the searches.
    pub fn typical(&self) -> Option<u64> {
        let mut seeds = self.seeds.clone();
        // Searches without a result are sorted last. Otherwise they would seem to be the fastest.
        seeds.sort_by_key(|seeds| seeds.unwrap_or(u64::MAX));
        seeds[seeds.len() / 2]
    }
}

/// Adds one deliberate bug, and searches for it.
pub fn bite(bug: Bug, threads: usize) -> Bite {
    let seeds = BEGINNINGS.map(|first| {
        let search = Search {
            first,
            seeds: WITHIN,
            bug: Some(bug),
            threads,
        };
        let (_, failed) = search.find(|_| {});
        failed.map(|seed| seed - first + 1)
    });
    Bite {
        bug,
        seeds: seeds.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_core::types::Envelope;

    use super::*;
    use crate::profile::{Fault, Kind, Profile};
    use crate::run::run;

    /// Returns the first violation among the seeds whose profiles can meet the bug called `name`.
    fn find(name: &str, can_meet: impl Fn(&Profile) -> bool) -> String {
        let mut profiles = (0..WITHIN).map(Profile::draw).filter(can_meet);
        let broken = profiles.find_map(|profile| run(&profile, Bug::named(name)).broken);
        broken.expect("the bug is found")
    }

    #[test]
    #[ignore = "long-running"]
    fn only_an_interrupted_load_excuses_a_missing_dead_letter() {
        // The checks make their exception only for documents of a sink with a ledger.
        let broken = find("rejects-once", |profile| {
            profile.ledgers.is_some()
                && profile.kind != Kind::Transactional
                && profile.envelope == Envelope::Upsert
                && profile.faults.has(Fault::Rejects)
                && !profile.is_leased()
        });
        assert!(broken.contains("without a dead letter"), "{broken}");
    }

    #[test]
    #[ignore = "long-running"]
    fn announcing_a_snapshot_does_not_excuse_missing_records() {
        let broken = find("clear-at-announcement", |profile| {
            profile.is_leased() && profile.faults.has(Fault::Command)
        });
        assert!(broken.contains("is missing"), "{broken}");
    }
}
