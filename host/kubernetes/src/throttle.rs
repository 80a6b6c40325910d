//! Bounds the rate of status writes, for the pod and for each resource.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::cluster::Key;
use crate::status::Urgency;

const WRITES_PER_SECOND: u32 = 20;
const BURST: u32 = 40;

impl Urgency {
    /// The shortest time since the resource's previous write.
    const fn interval(self) -> Duration {
        match self {
            Self::Transition => Duration::from_secs(1),
            Self::Detail => Duration::from_secs(30),
        }
    }
}

pub struct Throttle {
    /// The budget for the time up to here is used.
    spent_until: Instant,
    written: BTreeMap<Key, Instant>,
}

impl Throttle {
    pub fn new(now: Instant) -> Self {
        Self {
            spent_until: now,
            written: BTreeMap::new(),
        }
    }

    /// Returns the writes that may happen now. Transitions come first, and among them the resources
    /// that were written longest ago, so that flapping sinks cannot starve others.
    pub fn select<T>(&mut self, mut writes: Vec<(Key, Urgency, T)>, now: Instant) -> Vec<(Key, T)> {
        let cost = Duration::from_secs(1) / WRITES_PER_SECOND;
        let age = |at: &Instant| now.saturating_duration_since(*at);
        self.written
            .retain(|_, at| age(at) < Urgency::Detail.interval());
        writes.retain(|(key, urgency, _)| {
            let last = self.written.get(key);
            last.is_none_or(|at| age(at) >= urgency.interval())
        });
        writes.sort_by_cached_key(|(key, urgency, _)| (*urgency, self.written.get(key).copied()));
        let budget = age(&self.spent_until).min(cost * BURST);
        writes.truncate((budget.as_micros() / cost.as_micros()) as usize);
        self.spent_until = now - (budget - cost * writes.len() as u32);
        let selected = writes.into_iter().map(|(key, _, write)| {
            self.written.insert(key.clone(), now);
            (key, write)
        });
        selected.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The writes of each resource in a minute in which all of them always differ.
    fn writes_in_a_minute(resources: usize, urgency: Urgency) -> Vec<u32> {
        let start = Instant::now();
        let mut throttle = Throttle::new(start);
        let mut counts = vec![0; resources];
        for tick in 1..=600 {
            let writes = (0..resources).map(|at| ((String::new(), at.to_string()), urgency, at));
            let now = start + Duration::from_millis(100 * tick);
            for (_, at) in throttle.select(writes.collect(), now) {
                counts[at] += 1;
            }
        }
        counts
    }

    #[test]
    fn one_resource_is_written_once_a_second_or_twice_a_minute_for_details() {
        assert_eq!(writes_in_a_minute(1, Urgency::Transition), [60]);
        assert_eq!(writes_in_a_minute(1, Urgency::Detail), [2]);
    }

    #[test]
    fn many_resources_share_the_rate_evenly() {
        assert_eq!(writes_in_a_minute(200, Urgency::Transition), [6; 200]);
    }

    #[test]
    fn idle_time_allows_only_a_bounded_burst() {
        let start = Instant::now();
        let writes = (0..100).map(|at| ((String::new(), at.to_string()), Urgency::Transition, ()));
        let later = start + Duration::from_secs(3600);
        assert_eq!(
            Throttle::new(start).select(writes.collect(), later).len(),
            40
        );
    }
}
