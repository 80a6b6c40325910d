//! Compares the schedule with a single queue that is searched from its start.

use std::collections::HashSet;

use proptest::prelude::*;

use super::*;
use crate::delivery::RowId;

const KEYS: u8 = 5;

#[derive(Clone, Debug, PartialEq)]
struct Event(Rc<str>, u64);

impl Deliverable for Event {
    fn id(&self) -> RowId {
        (0, self.1 as usize)
    }

    fn position(&self) -> u64 {
        self.1
    }

    fn ordering_key(&self) -> &Rc<str> {
        &self.0
    }

    fn bytes(&self) -> usize {
        3
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds a job with these keys, which is due after a delay.
    Add(Vec<u8>, Option<u64>),
    /// Removes the next job, which may end without a request.
    Pop {
        starts: bool,
    },
    /// Ends the oldest request. With a delay, its events wait again in two halves.
    End(Option<u64>),
    Tick,
}

fn step() -> impl Strategy<Value = Step> {
    let delay = || prop::option::weighted(0.3, 0..4u64);
    let keys = prop::collection::vec(0..KEYS, 1..4);
    prop_oneof![
        2 => (keys, delay()).prop_map(|(keys, delay)| Step::Add(keys, delay)),
        4 => prop::bool::weighted(0.9).prop_map(|starts| Step::Pop { starts }),
        3 => delay().prop_map(Step::End),
        1 => Just(Step::Tick),
    ]
}

#[derive(Default)]
struct Model {
    waiting: VecDeque<(Vec<Event>, u64)>,
    in_flight: VecDeque<Vec<Event>>,
}

impl Model {
    fn pop_ready(&mut self, now_ms: u64) -> Option<Vec<Event>> {
        let in_flight = self.in_flight.iter().flatten();
        let mut blocked: HashSet<_> = in_flight.map(Event::ordering_key).collect();
        let index = self.waiting.iter().position(|(events, due_ms)| {
            let is_free = events.iter().all(|event| !blocked.contains(&event.0));
            blocked.extend(events.iter().map(Event::ordering_key));
            is_free && *due_ms <= now_ms
        })?;
        self.waiting.remove(index).map(|(events, _)| events)
    }

    fn assert_matches(&self, schedule: &Schedule<Event>, now_ms: u64) {
        let waiting = || self.waiting.iter().flat_map(|(events, _)| events);
        let in_flight = || self.in_flight.iter().flatten();
        assert_eq!(schedule.len(), self.waiting.len());
        assert_eq!(schedule.bytes(), 3 * waiting().count());
        let times = self.waiting.iter().map(|(_, due_ms)| *due_ms);
        let next_due_ms = times.filter(|due_ms| *due_ms > now_ms).min();
        assert_eq!(schedule.next_due_ms(now_ms), next_due_ms);
        for key in (0..KEYS).map(|key| key.to_string()) {
            let has_key = |event: &&Event| *event.0 == key;
            let events = waiting().chain(in_flight()).filter(has_key);
            let last = events.map(Event::position).max();
            assert_eq!(schedule.last_position(&key), last);
            assert_eq!(schedule.keys.contains_key(&*key), last.is_some());
            let is_in_flight = in_flight().any(|event| has_key(&event));
            assert_eq!(schedule.is_in_flight(&key), is_in_flight);
        }
    }
}

proptest! {
    #[test]
    fn jobs_start_in_the_order_of_a_single_queue(steps in prop::collection::vec(step(), 0..120)) {
        let mut schedule = Schedule::new();
        let mut model = Model::default();
        let mut positions = 0..;
        let mut now_ms = 0;
        for step in steps {
            match step {
                Step::Add(keys, delay) => {
                    let event = |(key, position): (&u8, _)| Event(key.to_string().into(), position);
                    let events: Vec<_> = keys.iter().zip(&mut positions).map(event).collect();
                    let due_ms = delay.map_or(0, |delay| now_ms + delay);
                    schedule.push_back(events.clone(), due_ms);
                    model.waiting.push_back((events, due_ms));
                }
                Step::Pop { starts } => {
                    let events = schedule.pop_ready(now_ms);
                    prop_assert_eq!(&events, &model.pop_ready(now_ms));
                    if starts && let Some(events) = events {
                        schedule.started(&events);
                        model.in_flight.push_back(events);
                    }
                }
                Step::End(delay) => {
                    let events = model.in_flight.pop_front().unwrap_or_default();
                    schedule.ended(&events);
                    if let Some(delay) = delay {
                        for half in events.chunks(2).rev() {
                            schedule.push_front(half.to_vec(), now_ms + delay);
                            model.waiting.push_front((half.to_vec(), now_ms + delay));
                        }
                    }
                }
                Step::Tick => now_ms += 1,
            }
            model.assert_matches(&schedule, now_ms);
        }
    }
}
