//! Tests the embeddings pipeline, in virtual time, against services with quotas and latency.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use mz_sink_guest::embeddings::{Embedder, VectorStore, Vectors, embed_batch};
use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{
    Batch, Chunk, ChunkParts, Clock, Column, ColumnData, ColumnType, Error, Exchange, Http,
    HttpError, Info, Level, Log, Request, Response, Values, View,
};
use serde_json::{Value, json};

const LATENCY_MS: u64 = 200;

/// How the simulated service responds to a request. Durations are in milliseconds.
enum Reply {
    After(u64),
    Status(u16),
    RetryAfter(u64),
}

/// Chooses the service's reply from the current time in milliseconds and the request body.
type Rule = dyn FnMut(u64, &Value) -> Reply;

/// Simulates a clock, a target and an embeddings service. Each input text is a number, and the
/// service returns that number as the text's vector.
struct World {
    rule: RefCell<Box<Rule>>,
    now_ms: Cell<u64>,
    /// Each text that the service embedded and billed, with the time at which its vector arrived.
    paid: RefCell<Vec<(u64, u64)>>,
    /// The time at which each row was stored, by the row's position.
    stored: RefCell<BTreeMap<u64, u64>>,
    logged: RefCell<Vec<String>>,
}

struct Pending<'a>(&'a World, u64, Response);

impl<'a> Http for &'a World {
    type Exchange = Pending<'a>;

    fn start(&self, request: Request) -> Result<Pending<'a>, HttpError> {
        let now_ms = self.now_ms.get();
        let body = serde_json::from_slice(&request.body).unwrap();
        let mut response = Response {
            status: 429,
            headers: Vec::new(),
            body: Vec::new(),
        };
        let mut due_ms = now_ms + 10;
        match self.rule.borrow_mut()(now_ms, &body) {
            Reply::Status(status) => response.status = status,
            Reply::RetryAfter(ms) => response
                .headers
                .push(("retry-after-ms".into(), ms.to_string())),
            Reply::After(ms) => {
                due_ms = now_ms + ms;
                let size = body["dimensions"].as_u64().unwrap_or(3) as usize;
                let items = texts(&body).iter().map(|text| {
                    let number = text.as_str().unwrap().parse().ok();
                    self.paid
                        .borrow_mut()
                        .extend(number.map(|number| (number, due_ms)));
                    json!({ "embedding": vec![number.unwrap_or(0); size] })
                });
                response.body = json!({ "data": Value::from_iter(items) })
                    .to_string()
                    .into();
                response.status = 200;
            }
        }
        Ok(Pending(self, due_ms, response))
    }
}

impl Exchange for Pending<'_> {
    fn wait(self) -> Result<Response, HttpError> {
        self.poll_response(u32::MAX);
        Ok(self.2)
    }

    fn poll_response(&self, timeout_ms: u32) -> Option<bool> {
        self.0
            .now_ms
            .update(|now_ms| self.1.clamp(now_ms, now_ms + u64::from(timeout_ms)));
        Some(self.0.now_ms.get() >= self.1)
    }
}

impl Clock for &World {
    fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }

    fn monotonic_ns(&self) -> u64 {
        self.now_ms.get() * 1_000_000
    }

    fn sleep_ms(&self, milliseconds: u32) {
        self.now_ms
            .update(|now_ms| now_ms + u64::from(milliseconds));
    }
}

impl Log for &World {
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]) {
        self.logged
            .borrow_mut()
            .push(format!("{level:?} {message} {fields:?}"));
    }
}

impl VectorStore for &World {
    type Error = Error;

    fn look_up(&mut self, _: &mut Vectors) -> Result<(), Error> {
        Ok(())
    }

    fn check_not_fenced(&mut self) -> Result<(), Error> {
        Ok(())
    }

    fn store(
        &mut self,
        vectors: &Vectors,
        rows: Vec<u32>,
        _: &mut impl Batch,
    ) -> Result<(), Error> {
        for row in rows {
            let position = vectors.chunk().position(row as usize);
            if let Some((_, vector)) = vectors.of_row(row as usize).next() {
                assert_eq!(vector, format!("{{{position}.0}}"));
                assert_eq!(
                    self.stored.borrow_mut().insert(position, self.now_ms.get()),
                    None
                );
            }
        }
        Ok(())
    }

    fn settle(&mut self, _: &mut impl Batch) -> Result<(), Error> {
        Ok(())
    }
}

impl World {
    fn new(rule: impl FnMut(u64, &Value) -> Reply + 'static) -> Self {
        Self {
            rule: RefCell::new(Box::new(rule)),
            now_ms: Cell::new(0),
            paid: RefCell::default(),
            stored: RefCell::default(),
            logged: RefCell::default(),
        }
    }

    /// Embeds `rows` rows, using each row's position as its text. Returns the positions of the rows
    /// that became dead letters.
    fn embed(mut self: &Self, rows: u32) -> Result<Vec<u64>, Error> {
        let transform = json!({
            "attribute": "v", "sources": ["t"], "endpoint": "https://e.test",
            "model": "text-embedding-3-small#revision=2", "dimensions": 1,
        });
        let column = Column {
            name: "t".into(),
            ty: ColumnType::Int64,
            nullable: false,
        };
        let view = View {
            name: "view".into(),
            columns: vec![column],
            key: vec![0],
        };
        let embedders = Embedder::of_view(&[serde_json::from_value(transform)?], &view)?;
        let chunk = Chunk::new(ChunkParts {
            view: 0,
            rows,
            first_row: 0,
            timestamps: vec![1; rows as usize],
            ops: vec![0; rows as usize],
            counts: Vec::new(),
            ordinals: (0..rows).collect(),
            columns: vec![ColumnData::new(
                None,
                Values::Ints((0..rows.into()).collect()),
            )],
        })?;
        let host = self;
        let mut batch = ChunkBatch::new(Info::default(), [chunk]);
        embed_batch(&host, &[&embedders], 16, &mut batch, &mut self)?;
        assert_eq!(
            self.stored.borrow().len() + batch.rejected.len(),
            rows as usize
        );
        Ok(batch.rejected.iter().map(|rejected| rejected.row).collect())
    }

    /// Asserts that each billed vector was stored exactly once, within two seconds of its arrival.
    fn assert_nothing_is_wasted(&self) {
        let paid = self.paid.borrow();
        let stored = self.stored.borrow();
        assert_eq!(paid.len(), stored.len());
        assert!(
            paid.iter()
                .all(|(text, arrived_ms)| stored[text] <= arrived_ms + 2000)
        );
    }
}

fn texts(body: &Value) -> &[Value] {
    assert_eq!(body["model"], "text-embedding-3-small");
    body["input"].as_array().unwrap()
}

#[test]
fn a_token_bucket_is_used_up_whether_it_counts_texts_or_requests() {
    let hints: [fn(f64) -> Reply; 3] = [
        |seconds| Reply::RetryAfter((seconds * 1000.0).ceil() as u64),
        |seconds| Reply::RetryAfter(seconds.ceil() as u64 * 1000),
        |_| Reply::Status(429),
    ];
    let mut shares = Vec::new();
    for (per_second, capacity, counts_texts, rows) in [
        (100.0 / 60.0, 100.0, true, 2000),
        (500.0, 1000.0, true, 10_000),
        (500.0, 500.0, true, 15_000),
        (200.0, 200.0, true, 20_000),
        (0.05, 3.0, false, 4000),
        (5.0, 5.0, false, 15_000),
    ] {
        for hint in hints {
            let mut tokens = capacity;
            let mut refilled_ms = 0;
            let world = World::new(move |now_ms, body| {
                tokens = f64::min(
                    capacity,
                    tokens + (now_ms - refilled_ms) as f64 / 1000.0 * per_second,
                );
                refilled_ms = now_ms;
                let cost = if counts_texts {
                    texts(body).len() as f64
                } else {
                    1.0
                };
                if cost > tokens {
                    return hint((cost - tokens) / per_second);
                }
                tokens -= cost;
                Reply::After(LATENCY_MS)
            });
            world.embed(rows).unwrap();
            world.assert_nothing_is_wasted();
            assert!(
                world
                    .logged
                    .take()
                    .iter()
                    .all(|line| line.starts_with("Info"))
            );
            let needed = f64::from(rows) / if counts_texts { 1.0 } else { 128.0 };
            shares.push(needed / (capacity + per_second * world.now_ms.get() as f64 / 1000.0));
        }
    }
    assert!(shares.iter().all(|share| *share >= 0.9), "{shares:.2?}");
}

#[test]
fn the_requests_in_flight_share_one_pause_and_none_is_sent_during_it() {
    let world = World::new(|now_ms, _| match now_ms {
        400 => Reply::RetryAfter(5000),
        420..5400 => panic!("a request at {now_ms}"),
        _ => Reply::After(LATENCY_MS),
    });
    world.embed(8000).unwrap();
    world.assert_nothing_is_wasted();
    assert!(
        (5400..6500).contains(&world.now_ms.get()),
        "{:?}",
        world.now_ms
    );
}

#[test]
fn a_refused_batch_size_is_remembered_and_logged_once() {
    let world = World::new(|_, body| match texts(body).len() {
        33.. => Reply::Status(413),
        _ => Reply::After(LATENCY_MS),
    });
    world.embed(20_000).unwrap();
    world.assert_nothing_is_wasted();
    assert!(
        world.now_ms.get() < 20_000 / 32 / 16 * LATENCY_MS * 11 / 10,
        "{:?}",
        world.now_ms
    );
    let logged = world.logged.take();
    assert!(
        matches!(&logged[..], [line] if line.contains(r#"("texts", "32")"#)),
        "{logged:?}"
    );
}

#[test]
fn a_rejected_text_does_not_lower_the_batch_size() {
    for status in [400, 403, 500] {
        let world = World::new(move |_, body| {
            if texts(body).contains(&json!("700")) {
                Reply::Status(status)
            } else {
                Reply::After(LATENCY_MS)
            }
        });
        assert_eq!(world.embed(1500).unwrap(), [700]);
        assert_eq!(world.paid.borrow().len(), 1499);
        assert!(!world.logged.take().concat().contains("batch_texts"));
    }
}

#[test]
fn a_slow_or_failed_request_holds_no_other_vector_back() {
    for status in [200, 401, 503] {
        let world = World::new(move |_, body| match status {
            _ if !texts(body).contains(&json!("200")) => Reply::After(LATENCY_MS),
            200 => Reply::After(25_000),
            _ => Reply::Status(status),
        });
        assert_eq!(world.embed(3000).is_ok(), status == 200);
        assert!(world.paid.borrow().len() > 1900);
        world.assert_nothing_is_wasted();
    }
}

#[test]
fn a_gateway_that_refuses_base64_is_still_asked_for_the_dimensions() {
    for rows in [1, 3, 300] {
        let world = World::new(|_, body| match body.get("encoding_format") {
            Some(_) => Reply::Status(400),
            None => Reply::After(LATENCY_MS),
        });
        assert!(world.embed(rows).unwrap().is_empty());
        assert!(world.logged.take().is_empty());
    }
}

#[test]
fn unrelated_refusals_reject_no_text_and_do_not_shrink_requests() {
    for (period, rows) in [(20, 12_000), (5, 3000), (3, 300), (2, 3)] {
        let mut requests = 0;
        let world = World::new(move |_, _| {
            requests += 1;
            match requests % period {
                1 => Reply::Status(400),
                _ => Reply::After(LATENCY_MS),
            }
        });
        assert_eq!(world.embed(rows).unwrap(), [0; 0], "{period}");
        assert_eq!(world.paid.borrow().len(), rows as usize);
        assert!(
            !world.logged.take().concat().contains("batch_texts"),
            "{period}"
        );
    }
}

#[test]
fn a_text_that_always_gets_429_is_overtaken_and_then_rejected() {
    for (hint_ms, max_ms) in [
        (None, 240_000),
        (Some(1000), 240_000),
        (Some(20_000), 400_000),
    ] {
        let world = World::new(move |_, body| match hint_ms {
            _ if !texts(body).contains(&json!("700")) => Reply::After(LATENCY_MS),
            Some(ms) => Reply::RetryAfter(ms),
            None => Reply::Status(429),
        });
        assert_eq!(world.embed(6000).unwrap(), [700]);
        assert_eq!(world.paid.borrow().len(), 5999);
        assert!(
            world.now_ms.get() < max_ms,
            "{hint_ms:?} {:?}",
            world.now_ms
        );
        // Only the rows in the same request have waited.
        let is_late = |ms: &&u64| **ms > 65_000 + 10 * hint_ms.unwrap_or(0);
        assert!(world.stored.borrow().values().filter(is_late).count() < 128);
        assert!(world.now_ms.get() > 180_000);
    }
}

#[test]
fn texts_that_always_get_429_share_their_waits() {
    let throttled = [10, 20, 300, 700, 701, 1100];
    let world = World::new(move |_, body| {
        let is_sent = |text: &u64| texts(body).contains(&json!(text.to_string()));
        if throttled.iter().any(is_sent) {
            Reply::Status(429)
        } else {
            Reply::After(LATENCY_MS)
        }
    });
    let mut rejected = world.embed(1500).unwrap();
    rejected.sort_unstable();
    assert_eq!(rejected, throttled);
    assert!(world.now_ms.get() < 240_000, "{:?}", world.now_ms);
}

#[test]
fn a_text_that_is_throttled_for_three_minutes_is_not_rejected() {
    for rows in [1, 300] {
        let world = World::new(|now_ms, body| {
            if now_ms < 180_000 && texts(body).contains(&json!("0")) {
                Reply::Status(429)
            } else {
                Reply::After(LATENCY_MS)
            }
        });
        assert_eq!(world.embed(rows).unwrap(), [0; 0], "{rows}");
    }
}

#[test]
fn a_quota_that_returns_as_a_trickle_rejects_no_text() {
    for interval_ms in [500, 5000, 30_000] {
        let mut requests = 0;
        let mut next_ms = 70_000;
        let world = World::new(move |now_ms, _| {
            requests += 1;
            if requests > 3 {
                if now_ms < next_ms {
                    return Reply::Status(429);
                }
                next_ms = now_ms + interval_ms;
            }
            Reply::After(LATENCY_MS)
        });
        assert_eq!(world.embed(1500).unwrap(), [0; 0], "{interval_ms}");
    }
}

#[test]
fn a_rate_limit_that_also_refuses_the_test_text_rejects_no_text() {
    for (rows, until_ms) in [(1, 200_000), (3000, 200_000), (3000, u64::MAX)] {
        let world = World::new(move |now_ms, _| match now_ms {
            _ if (rows.min(300) - 1..until_ms).contains(&now_ms) => Reply::Status(429),
            _ => Reply::After(LATENCY_MS),
        });
        match world.embed(rows as u32) {
            Ok(rejected) => assert!(rejected.is_empty() && until_ms < u64::MAX),
            Err(error) => assert!(matches!(error, Error::Retryable(_)) && until_ms == u64::MAX),
        }
    }
}

#[test]
fn a_quota_with_room_for_short_texts_only_rejects_no_text() {
    // Only the last row's text is longer than the shortest test text.
    let world = World::new(|_, body| {
        let is_long = |text: &Value| text.as_str().unwrap().len() > 5;
        if texts(body).iter().any(is_long) {
            Reply::Status(429)
        } else {
            Reply::After(LATENCY_MS)
        }
    });
    assert!(matches!(world.embed(100_001), Err(Error::Retryable(_))));
}
