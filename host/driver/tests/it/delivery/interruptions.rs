//! Delivers random histories whole, and again in pieces with stops and 429s.

use std::collections::BTreeSet;

use mz_sink_core::delivery::DeliveryMode;

use super::deployment::{Deployment, PLENTY};
use super::source::{Change, Rows};
use super::target::{OnDuplicate, Received, Stop};
use super::{EVENTS, EXCLUSIVE, RESUMABLE, SHARED, put};

/// The number of histories for each mode. Every fourth one has the same kind of target.
const SEEDS: u64 = 8;

struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// Generates transactions that keep the view's values and folded keys unique.
struct Workload {
    dice: Dice,
    rows: Rows,
    serial: u64,
}

impl Workload {
    fn new(seed: u64) -> Self {
        Self {
            dice: Dice(seed),
            rows: Rows::new(),
            serial: 0,
        }
    }

    fn transaction(&mut self, deletes_first: bool) -> Vec<Change> {
        let mut untouched = Vec::from_iter(self.rows.clone());
        let mut changes = Vec::new();
        for _ in 0..=self.dice.below(12) {
            self.serial += 1;
            // A new key can sort before or after the key that it replaces.
            let new_id = (self.dice.below(1000) << 16) + 2 * self.serial;
            let kind = if self.dice.below(6) == 0 {
                "bad"
            } else {
                "good"
            };
            let new_value = Some(format!("{kind}{}", self.serial));
            let index = self.dice.below(untouched.len() as u64 + 2) as usize;
            if index >= untouched.len() {
                changes.push((new_id, new_value));
                continue;
            }
            let (id, value) = untouched.swap_remove(index);
            changes.extend(match self.dice.below(5) {
                0 => vec![(id, new_value)],
                1 => vec![(id, None)],
                2 => vec![(id, None), (new_id, Some(value))],
                _ => vec![(id, None), (id ^ 1, Some(value))],
            });
        }
        changes.sort_by_key(|(id, value)| (deletes_first && value.is_some(), *id));
        for (id, value) in changes.clone() {
            match value {
                Some(value) => self.rows.insert(id, value),
                None => self.rows.remove(&id),
            };
        }
        changes
    }
}

/// Everything that the service and an operator can see, apart from repeated requests.
#[derive(Debug, PartialEq)]
struct Observed {
    rows: Rows,
    clears: usize,
    /// The events of each key, in their order.
    events: Vec<Received>,
    dead_letters: BTreeSet<String>,
}

/// Runs a worker, and then deletes the leftovers that it reports. Only those may stop it, by keeping a
/// unique value.
async fn run(sink: &Deployment, requests: u64, stop: Stop) -> bool {
    let result = sink.try_run(requests, stop).await;
    let view = sink.view();
    let mut has_deleted = false;
    for letter in sink.letters() {
        let mut service = sink.service();
        let id = letter.text.unwrap()["id"].as_ref().unwrap().parse();
        let id = service.record_of(id.unwrap());
        if letter.category == "possible-leftover" && !view.contains_key(&id) {
            has_deleted |= service.rows.remove(&id).is_some();
        }
    }
    assert!(result.is_ok() || has_deleted, "{result:?}");
    result.unwrap_or(false)
}

/// Delivers a snapshot, changes, a resync and more changes. With `stops`, each of them is interrupted at
/// random, and with `changes_meanwhile` the view changes after each interruption.
async fn deliver(
    mode: DeliveryMode,
    seed: u64,
    mut stops: Option<Dice>,
    changes_meanwhile: bool,
) -> (Observed, Rows) {
    let sink = Deployment::new(mode);
    let mut workload = Workload::new(seed);
    sink.service().rejects.push("bad");
    sink.service().has_unique_values = seed.is_multiple_of(2) && mode != EVENTS;
    sink.service().folds_keys = seed % 4 < 2 && mode != EVENTS;
    for phase in 0..4 {
        for _ in 0..4 {
            sink.commit(workload.transaction(mode == EVENTS));
        }
        if phase == 2 {
            sink.announce_resync();
        }
        if let Some(dice) = &mut stops {
            for _ in 0..6 {
                let stop = [Stop::Quota, Stop::Pause, Stop::Kill][dice.below(3) as usize];
                if run(&sink, dice.below(12), stop).await {
                    break;
                }
                if changes_meanwhile {
                    sink.commit(workload.transaction(mode == EVENTS));
                }
            }
        }
        while !run(&sink, PLENTY, Stop::Quota).await {}
    }
    let view = sink.view();
    let letters = sink.letters();
    let service = sink.service();
    let mut events = service.received.clone();
    events.retain(|_| mode == EVENTS);
    events.sort_by_key(|event| event.change.0);
    // A key can get the same put or delete again, so only the first of each is compared.
    let mut seen = BTreeSet::new();
    events.retain(|event| seen.insert((event.change.clone(), event.is_snapshot, event.is_resync)));
    let letters = (letters.iter())
        .map(|letter| format!("{:?} {} {}", letter.text, letter.snapshot, letter.message));
    let observed = Observed {
        rows: service.rows.clone(),
        clears: service.clears,
        events,
        dead_letters: letters.collect(),
    };
    (observed, view)
}

#[tokio::test(start_paused = true)]
async fn interruptions_change_nothing_but_progress() {
    for mode in RESUMABLE {
        for seed in 0..SEEDS {
            let (whole, _) = deliver(mode, seed, None, false).await;
            let (pieces, _) = deliver(mode, seed, Some(Dice(!seed)), false).await;
            assert_eq!(pieces, whole, "{mode:?}, seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_view_that_changes_between_interruptions_arrives_whole() {
    for mode in RESUMABLE {
        for seed in 0..SEEDS {
            let (mut found, mut view) = deliver(mode, seed, Some(Dice(!seed)), true).await;
            for (id, value) in view.extract_if(.., |_, value| value.starts_with("bad")) {
                let mut letters = found.dead_letters.iter();
                assert!(
                    letters.any(|letter| letter.contains(&value)),
                    "{mode:?}, seed {seed}"
                );
                // The service keeps any earlier row of a rejected key.
                found.rows.remove(&id);
            }
            assert_eq!(found.rows, view, "{mode:?}, seed {seed}");
        }
    }
}

/// After an interruption, each key takes the value that the next one has just given up, and a new key
/// takes that of the first. All keys but the new one have had their turn.
#[tokio::test(start_paused = true)]
async fn a_put_that_overtakes_the_update_that_frees_its_value_is_sent_again() {
    for mode in [EXCLUSIVE, SHARED] {
        for on_duplicate in [OnDuplicate::Reject, OnDuplicate::Retry, OnDuplicate::Stop] {
            for (is_snapshot, requests) in [(true, 99), (false, 99), (true, 3), (false, 3)] {
                let case = format!("{mode:?}, {on_duplicate:?}, {is_snapshot}, {requests}");
                let sink = Deployment::new(mode);
                sink.service().has_unique_values = true;
                sink.service().on_duplicate = on_duplicate;
                sink.service().rejects.push("bad");
                if !is_snapshot {
                    sink.catch_up().await;
                }
                sink.commit((0..10).map(|id| put(id, &format!("v{id}"))));
                assert!(!sink.run(5, Stop::Quota).await, "{case}");
                for id in (0..3).rev() {
                    let value = if id == 2 { 77 } else { id + 1 };
                    sink.commit([put(id, &format!("v{value}"))]);
                }
                sink.commit([put(20, "v0"), put(21, "bad")]);
                let mut runs = 0;
                while !sink.run(requests, Stop::Quota).await {
                    runs += 1;
                    assert!(runs < 20, "{case}: the rows never arrive");
                }
                // A dead letter does not hold up the commit, so under a quota it may take resyncs.
                let is_postponed = on_duplicate == OnDuplicate::Reject && requests == 3;
                for _ in 0..if is_postponed { 8 } else { 0 } {
                    sink.announce_resync();
                    assert!(sink.run(requests, Stop::Quota).await, "{case}");
                }
                let mut expected = sink.view();
                expected.remove(&21);
                let rows = sink.service().rows.clone();
                let letters = sink.letters();
                assert_eq!(rows, expected, "{case}");
                assert!(!letters.is_empty(), "{case}");
                assert!(
                    is_postponed || letters.iter().all(|letter| letter.category == "bad"),
                    "{case}"
                );
            }
        }
    }
}

/// Interrupts a batch of 40 rows, and then changes the first 30, of which `bad` gives some a bad value.
async fn interrupted_updates(mode: DeliveryMode, bad: fn(u64) -> bool) -> Deployment {
    let sink = Deployment::new(mode);
    sink.service().rejects.push("bad");
    sink.catch_up().await;
    sink.commit((0..40).map(|id| put(id, "old")));
    assert!(!sink.run(35, Stop::Quota).await);
    sink.commit((0..30).map(|id| put(id, if bad(id) { "bad" } else { "new" })));
    sink
}

#[tokio::test(start_paused = true)]
async fn rows_that_are_always_rejected_become_dead_letters_under_any_quota() {
    for mode in [EXCLUSIVE, SHARED] {
        for requests in [9, 20, PLENTY] {
            let sink = interrupted_updates(mode, |id| id % 3 > 0).await;
            let mut runs = 1;
            while !sink.run(requests, Stop::Quota).await {
                runs += 1;
                assert!(runs * requests < 140, "{mode:?}, {requests}");
            }
            let keys = BTreeSet::from_iter(sink.letters().into_iter().map(|letter| letter.key));
            assert_eq!(keys.len(), 20, "{mode:?}, {requests}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_key_of_another_writer_is_never_deleted() {
    for requests in 0..12 {
        let sink = interrupted_updates(SHARED, |_| false).await;
        let foreign = Rows::from_iter((50..56).map(|id| (id, "foreign".into())));
        sink.service().rows.extend(foreign.clone());
        sink.commit(foreign.keys().map(|id| put(*id, "bad")));
        // The foreign keys go before the updates, and the quota ends when they are sent again.
        sink.run(40 + requests, Stop::Quota).await;
        sink.commit(foreign.keys().map(|id| (*id, None)));
        sink.catch_up().await;
        assert_eq!(sink.service().rows.split_off(&50), foreign, "{requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_load_sends_each_rejected_row_at_most_about_twice() {
    for mode in [EXCLUSIVE, SHARED] {
        let sink = Deployment::new(mode);
        sink.service().rejects.push("bad");
        sink.commit((0..100).map(|id| put(id, if id % 3 == 0 { "bad" } else { "good" })));
        while !sink.run(40, Stop::Quota).await {}
        let requests = sink.service().traffic.mutations;
        assert!(requests <= 100 + 2 * 34, "{mode:?}: {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn conflicts_with_outstanding_updates_do_not_each_cost_a_lease() {
    let sink = interrupted_updates(EXCLUSIVE, |_| false).await;
    sink.service().conflicts = 20;
    let started = tokio::time::Instant::now();
    sink.catch_up().await;
    // The clock is paused. One lease is the predecessor's.
    assert!(started.elapsed().as_secs() < 20, "{:?}", started.elapsed());
    assert_eq!(sink.view(), sink.service().rows.clone());
}
