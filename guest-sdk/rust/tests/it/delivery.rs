//! The work of the delivery engine for each event.

use std::cell::Cell;
use std::rc::Rc;

use mz_sink_guest::delivery::{
    Deliverable, Delivery, EventReader, Outcome, Progress, RetryMode, RowId, Snapshot, Transport,
    Verdict,
};
use mz_sink_guest::event_format::EventFormat;
use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Context, Failure, Request, Response, Result, View};

struct Event {
    key: Rc<str>,
    position: u64,
    /// How often the engine has asked any event for its key or its size.
    reads: Rc<Cell<u64>>,
}

impl Deliverable for Event {
    fn id(&self) -> RowId {
        (0, self.position as usize)
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn ordering_key(&self) -> &Rc<str> {
        self.reads.update(|reads| reads + 1);
        &self.key
    }

    fn bytes(&self) -> usize {
        self.reads.update(|reads| reads + 1);
        100
    }
}

/// Accepts every event, and checks that none overtakes another.
struct Receiver<'a>(&'a Cell<Option<u64>>);

impl Transport for Receiver<'_> {
    type Event = Event;

    fn max_in_flight(&self) -> usize {
        8
    }

    fn retry_mode(&self) -> RetryMode {
        RetryMode::PerKey { max_retries: 3 }
    }

    fn request(&self, events: &[Event]) -> Result<Request, Failure> {
        let position = Some(events[0].position);
        assert!(self.0.replace(position) < position);
        Ok(Request::new("POST", "https://example.com"))
    }

    fn verdict(&mut self, events: &[Event], _: &Response) -> Result<Verdict> {
        Ok(Verdict::Each {
            outcomes: vec![Outcome::Accepted; events.len()],
            is_throttled: false,
        })
    }
}

#[test]
fn the_work_for_an_event_does_not_grow_with_the_waiting_changes_of_its_key() -> Result {
    const EVENTS: u64 = 5000;
    let host = |_| {
        Ok(Response {
            status: 204,
            headers: Vec::new(),
            body: Vec::new(),
        })
    };
    let view = View {
        name: "v".into(),
        columns: Vec::new(),
        key: Vec::new(),
    };
    let context = Context {
        sink_id: "test".into(),
        config: (),
        views: vec![view],
    };
    let mut batch = JsonBatch::default();
    let format = EventFormat::Plain;
    let reader = EventReader::new(&context, &batch, (None, ""), format, Snapshot::Send);
    let mut progress = Progress::default();
    let last_sent = Cell::new(None);
    let receiver = Receiver(&last_sent);
    let mut delivery = Delivery::new(&host, receiver, &mut batch, &reader, &mut progress);
    let reads = Rc::new(Cell::new(0));
    for position in (0..EVENTS).map(|event| 2 * event) {
        delivery.send(vec![Event {
            key: "key".into(),
            position,
            reads: reads.clone(),
        }])?;
        delivery.omit("key", position + 1, None);
    }
    delivery.finish()?;
    assert_eq!(last_sent.get(), Some(2 * (EVENTS - 1)));
    assert!(reads.get() <= 10 * EVENTS, "{} reads", reads.get());
    Ok(())
}
