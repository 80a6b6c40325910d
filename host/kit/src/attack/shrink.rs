//! Shrinks a failing scenario, as long as it still breaks the same rule.

use std::time::Duration;

use tokio::time::Instant;

use super::Arena;
use crate::fault::Point;
use crate::problem::Diagnosis;
use crate::rules::IN_TIME;
use crate::scenario::{Scenario, Step};
use crate::target::Target;

/// The time after which no further candidate of a finding is played.
const TIME: Duration = Duration::from_secs(5);

/// A diagnosis, and the trace of its run.
type Shown = (Diagnosis, Vec<String>);

/// The smallest scenario that was found, and what it shows.
pub(crate) async fn shrink<T: Target>(
    arena: &Arena<T>,
    scenario: &Scenario,
    points: &[Point],
    first: Shown,
) -> (Scenario, Diagnosis, Vec<String>) {
    // Each failing candidate would wait for a time limit again.
    if *first.0.rule == IN_TIME {
        return (scenario.clone(), first.0, first.1);
    }
    let until = Instant::now() + TIME;
    let mut small = scenario.clone();
    let mut shown = first;
    // Try prefixes first, because most failures need only the first steps.
    for steps in 1..scenario.steps.len() {
        let shorter = Scenario {
            steps: scenario.steps[..steps].to_vec(),
            ..scenario.clone()
        };
        if let Some(found) = again(arena, &shorter, points, &shown, until).await {
            small = shorter;
            shown = found;
            break;
        }
    }
    // Then changes are left out: first many at once, and in the end one by one.
    let mut part = small.all_changes().count().div_ceil(2);
    while part > 0 && Instant::now() < until {
        let mut at = 0;
        while at < small.all_changes().count() {
            let smaller = without(&small, at, part);
            match again(arena, &smaller, points, &shown, until).await {
                Some(found) => (small, shown) = (smaller, found),
                None => at += part,
            }
        }
        part /= 2;
    }
    (small, shown.0, shown.1)
}

/// Plays a candidate. `None` if it does not break the same rule, or time has run out.
async fn again<T: Target>(
    arena: &Arena<T>,
    scenario: &Scenario,
    points: &[Point],
    (diagnosis, _): &Shown,
    until: Instant,
) -> Option<Shown> {
    if Instant::now() >= until {
        return None;
    }
    // A run that has started must finish, or it would not clean up.
    let mut played = arena.play(scenario, points).await;
    let found = played.diagnose(scenario, points)?;
    (found.rule == diagnosis.rule).then_some((found, played.trace))
}

/// The scenario without `count` changes from `from` on.
fn without(scenario: &Scenario, from: usize, count: usize) -> Scenario {
    let mut smaller = scenario.clone();
    let mut at = 0;
    for step in &mut smaller.steps {
        if let Step::Batch(times) = step {
            for changes in times.iter_mut() {
                changes.retain(|_| {
                    at += 1;
                    !(from + 1..=from + count).contains(&at)
                });
            }
        }
    }
    smaller
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_left_out_of_all_batches() {
        let text =
            "view v (id bigint) key (id)\nbatch\n+ v [{n}] for 1..3\nbatch\n+ v [4]\nthen\n+ v [5]";
        let scenario = Scenario::parse("s", text).expect("a scenario");
        assert_eq!(scenario.all_changes().count(), 5);
        let smaller = without(&scenario, 2, 2);
        assert_eq!(smaller.all_changes().count(), 3);
        assert!(
            smaller
                .to_string()
                .ends_with("+ v [\"2\"]\nbatch\nthen\n+ v [\"5\"]\n"),
            "{smaller}"
        );
    }
}
