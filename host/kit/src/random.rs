//! Random scenarios with random faults. A seed always gives the same one.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::fault::{Fault, Point};
use crate::scenario::Scenario;

/// The name that selects all random scenarios. A single one is named `random-SEED`.
pub(crate) const ALL: &str = "random";

/// The views of each scenario. The second one has a key of two columns.
const VIEWS: &str = "view a (id bigint not null, text text) key (id)\n\
                     view b (part text not null, id bigint not null, number numeric) key (part, id)\n";

/// Random faults are injected within this many first calls.
const CALLS: u64 = 40;

struct Dice {
    seed: u64,
    thrown: u64,
}

impl Dice {
    /// A number below `end`.
    fn below(&mut self, end: u64) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.seed, self.thrown).hash(&mut hasher);
        self.thrown += 1;
        hasher.finish() % end
    }
}

/// The seed of the scenario with this name.
pub(crate) fn seed(name: &str) -> Option<u64> {
    let seed = name.strip_prefix(ALL)?.strip_prefix('-')?;
    seed.parse().ok()
}

/// The scenario of a seed, with its faults.
pub(crate) fn scenario(seed: u64, is_for_events: bool) -> (Scenario, Vec<Point>) {
    // With few keys and values, rows return to earlier states, which exposes stale caches. Events
    // need distinct values, because the kit recognizes an event by them.
    let (keys, values) = if is_for_events {
        (5, 1000)
    } else {
        (2 + seed % 2, 2 + seed / 2 % 2)
    };
    let mut dice = Dice { seed, thrown: 0 };
    let mut text = format!("# Random changes.\n{VIEWS}");
    let mut last_puts = HashMap::new();
    let mut deleted = Vec::<String>::new();
    for batch in 0..3 + dice.below(4) {
        if batch > 0 {
            text += match dice.below(12) {
                0 => "restart\n",
                1 => "replace a\n",
                2 => "reread b\n",
                _ => "",
            };
        }
        text += "batch\n";
        // By chance alone, a deleted row would too rarely return unchanged.
        for line in deleted.drain(..) {
            if !is_for_events && dice.below(2) == 0 {
                text.extend([line]);
            }
        }
        for _ in 0..dice.below(7) {
            let id = dice.below(keys);
            let value = dice.below(values);
            let choice = dice.below(6);
            let (key, value) = match choice {
                0..=2 => (format!("a [{id}"), format!("\"text{value:03}\"")),
                3 | 4 => (format!("b [\"p{}\", {id}", id % 2), value.to_string()),
                _ => {
                    text += "then\n";
                    continue;
                }
            };
            if matches!(choice, 0 | 3) {
                text += &format!("- {key}]\n");
                deleted.extend(last_puts.get(&key).cloned());
            } else {
                let put = format!("= {key}, {value}]\n");
                text += &put;
                last_puts.insert(key, put);
            }
        }
    }
    let faults = (0..dice.below(4)).map(|_| Point {
        call: 1 + dice.below(CALLS),
        fault: Fault::ALL[dice.below(Fault::ALL.len() as u64) as usize],
    });
    let mut points: Vec<_> = faults.collect();
    points.sort();
    points.dedup_by_key(|point| point.call);
    let scenario = Scenario::parse(&format!("{ALL}-{seed}"), &text);
    (scenario.expect("a generated scenario is valid"), points)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_one_scenario() {
        for seed in 0..200 {
            assert_eq!(scenario(seed, false), scenario(seed, false));
        }
        assert_ne!(
            scenario(1, false).0.to_string(),
            scenario(2, false).0.to_string()
        );
        assert_eq!(
            ["changes", "random", "random-7"].map(seed),
            [None, None, Some(7)]
        );
    }
}
