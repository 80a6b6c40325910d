//! Embeddings for many tenants: batching, overlap, progress and failures. Time is virtual.

use std::cell::Cell;

use mz_sink_guest::{
    Batch, Clock, Context, Exchange, Http, HttpError, Info, Level, Log, PullError, Request,
};
use turbopuffer_sink::Turbopuffer;

use super::*;

/// Gives the requests of a world the real services' latency, and has the host's 16 connections.
struct Distant<'a> {
    world: &'a World,
    free_at_ms: RefCell<[u64; 16]>,
    embedding_requests: Cell<usize>,
    /// When each query was sent.
    queried_ms: RefCell<Vec<u64>>,
}

struct Delayed<'a>(&'a World, u64, Answer);

impl<'a> Http for &Distant<'a> {
    type Exchange = Delayed<'a>;

    fn start(&self, request: Request) -> Result<Delayed<'a>, HttpError> {
        let is_embedding = request.url == SERVICE;
        self.embedding_requests
            .update(|n| n + usize::from(is_embedding));
        let latency_ms = if is_embedding {
            200
        } else if request.url.ends_with("/query") || request.method == "GET" {
            self.queried_ms
                .borrow_mut()
                .push(self.world.elapsed_ms.get());
            10
        } else {
            165
        };
        let mut connections = self.free_at_ms.borrow_mut();
        let free_at_ms = connections.iter_mut().min().unwrap();
        *free_at_ms = self.world.elapsed_ms.get().max(*free_at_ms) + latency_ms;
        Ok(Delayed(self.world, *free_at_ms, self.world.start(request)?))
    }
}

impl Exchange for Delayed<'_> {
    fn wait(self) -> Answer {
        self.0.elapsed_ms.update(|ms| ms.max(self.1));
        self.2
    }
}

impl Clock for &Distant<'_> {
    fn now_ms(&self) -> u64 {
        self.world.now_ms()
    }

    fn monotonic_ns(&self) -> u64 {
        self.world.monotonic_ns()
    }

    fn sleep_ms(&self, milliseconds: u32) {
        self.world.sleep_ms(milliseconds);
    }
}

impl Log for &Distant<'_> {
    fn log(&self, _: Level, _: &str, _: &[(&str, &str)]) {}
}

/// Records when rows are acknowledged.
struct Watched<'a>(ChunkBatch, &'a World, Vec<u64>);

impl Batch for Watched<'_> {
    fn info(&self) -> Info {
        self.0.info()
    }

    fn acknowledge(&mut self, _: u64, _: u64) {
        self.2.push(self.1.elapsed_ms.get());
    }

    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError> {
        self.0.next(max_bytes)
    }

    fn next_json(&mut self, max_bytes: u32) -> Result<Option<String>, PullError> {
        self.0.next_json(max_bytes)
    }

    fn rewind(&mut self) {
        self.0.rewind();
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError> {
        self.0.reject(row, category, message)
    }
}

#[derive(Debug)]
struct Cost {
    ms: u64,
    embedding_requests: usize,
    /// The longest time without an acknowledged row.
    idle_ms: u64,
    concurrent_queries: usize,
}

/// Writes a batch after the last commit.
fn cost(world: &World, batch: ChunkBatch) -> Cost {
    let distant = Distant {
        world,
        free_at_ms: RefCell::default(),
        embedding_requests: Cell::new(0),
        queried_ms: RefCell::default(),
    };
    let context = Context {
        sink_id: "sink-1".into(),
        config: config(world.settings.clone()),
        views: vec![world.view.clone()],
    };
    let (mut sink, stored) = Turbopuffer::open(&distant, context).unwrap();
    let started_ms = world.elapsed_ms.get();
    let mut batch = Watched(batch, world, vec![started_ms]);
    let next = format!("at {started_ms}");
    sink.write(&mut batch, stored.as_deref(), &next).unwrap();
    batch.2.push(world.elapsed_ms.get());
    Cost {
        ms: world.elapsed_ms.get() - started_ms,
        embedding_requests: distant.embedding_requests.get(),
        concurrent_queries: distant
            .queried_ms
            .take()
            .chunk_by(u64::eq)
            .map(<[u64]>::len)
            .max()
            .unwrap(),
        idle_ms: batch
            .2
            .windows(2)
            .map(|pair| pair[1] - pair[0])
            .max()
            .unwrap(),
    }
}

/// A row with each id for each tenant, interleaved. The length of a title is its id plus one.
fn interleaved(time: u64, tenants: usize, ids: std::ops::Range<usize>) -> ChunkBatch {
    let of_id =
        |id| (0..tenants).map(move |tenant| format!("{tenant} {id} {}", "x".repeat(id + 1)));
    let rows = Vec::from_iter(ids.flat_map(of_id));
    chunked(time, &rows, rows.len().div_ceil(4))
}

#[test]
fn a_commit_to_many_tenants_shares_requests_for_embeddings_and_overlaps_its_writes() {
    let worlds = [
        World::new(json!({})),
        World::embedding(SERVICE),
        World::embedding("turbopuffer"),
    ];
    let [plain, external, native] = worlds.map(routed).map(|world| {
        world.write(as_snapshot(interleaved(60, 64, 0..1))).unwrap();
        cost(&world, interleaved(70, 64, 1..2))
    });
    // The first request has one text, to confirm the size of the vectors.
    assert_eq!(external.embedding_requests, 2);
    assert!(external.ms * 2 <= plain.ms * 5, "{external:?} {plain:?}");
    assert!(native.ms * 2 <= plain.ms * 3, "{native:?} {plain:?}");
}

#[test]
fn a_snapshot_of_many_tenants_takes_little_longer_than_two_writes_for_each() {
    let world = routed(World::embedding(SERVICE));
    world.write(load(&[])).unwrap();
    let cost = cost(&world, as_snapshot(interleaved(60, 256, 0..4)));
    assert_eq!(cost.embedding_requests, 1 + 256 * 4 / 128);
    assert!(cost.ms < 2 * 256 * 165 / 16 * 14 / 10, "{cost:?}");
}

#[test]
fn a_snapshot_into_one_namespace_keeps_the_connections_busy() {
    let mut world = routed(World::embedding(SERVICE));
    world.settings["namespace"] = json!("docs");
    world.settings["transforms"][0]["batch_texts"] = json!(5);
    world.write(load(&[])).unwrap();
    let cost = cost(&world, as_snapshot(interleaved(60, 1000, 0..1)));
    // Two requests for embeddings and a write for ten rows, and then the wait for the index.
    let busy_ms = 100 * (2 * 200 + 165) / 16;
    assert!(cost.ms < busy_ms * 11 / 10 + 1500, "{cost:?}");
}

#[test]
fn rows_are_acknowledged_while_a_low_token_rate_holds_others_back() {
    for endpoint in [SERVICE, "turbopuffer"] {
        let mut world = routed(World::embedding(endpoint));
        world.settings["embedding_tokens_per_minute"] = json!(1000);
        world.write(load(&[])).unwrap();
        // Each title takes six seconds.
        let cost = cost(&world, interleaved(70, 40, 399..400));
        assert!(cost.ms > 39 * 6000 && cost.idle_ms < 30_000, "{cost:?}");
    }
}

#[test]
#[ignore = "long-running"]
fn rows_are_acknowledged_before_all_namespaces_are_created() {
    let world = world();
    world.write(load(&[])).unwrap();
    let cost = cost(&world, as_snapshot(interleaved(60, 2000, 0..1)));
    assert!(cost.idle_ms < 1200 * 165 / 16, "{cost:?}");
}

/// A loaded sink with one namespace.
fn unrouted(world: World) -> World {
    let mut world = routed(world);
    world.settings["namespace"] = json!("docs");
    world.write(load(&[])).unwrap();
    world
}

#[test]
fn a_resnapshot_leaves_query_slots_to_readers_and_embeds_again_only_for_a_revision() {
    let mut world = unrouted(World::embedding(SERVICE));
    for (model, embedded) in [("m", 200), ("m", 0), ("m#revision=2", 200)] {
        world.settings["transforms"][0]["model"] = json!(model);
        let cost = cost(&world, as_snapshot(interleaved(60, 200, 0..1)));
        assert_eq!(
            (world.embedded.take(), cost.concurrent_queries),
            (embedded, 4)
        );
    }
}

#[test]
fn a_kill_during_a_pause_of_the_service_loses_no_vector() {
    let mut world = unrouted(World::embedding(SERVICE));
    world.settings["max_request_rows"] = json!(1000);
    world.settings["transforms"][0]["batch_texts"] = json!(5);
    let killed_ms = world.elapsed_ms.get() + 30_000;
    world.intercept(move |world, request| {
        if world.elapsed_ms.get() >= killed_ms {
            return Some(Err(HttpError::Denied("killed".into())));
        }
        (request.url == SERVICE && world.embedded.get() >= 20)
            .then(|| raw(429, "", &[("retry-after", "55")]))
    });
    let snapshot = || as_snapshot(interleaved(60, 1, 0..200));
    world.write(snapshot()).unwrap_err();
    world.intercept(|_, _| None);
    world.write(snapshot()).unwrap();
    assert_eq!((world.active().len(), world.embedded.get()), (200, 200));
}

#[test]
fn throttled_writes_share_one_pause_and_do_not_fail_their_batch() {
    let world = unrouted(World::new(json!({})));
    let mut writes = 0;
    world.intercept(move |_, request| {
        writes += usize::from(has_rows(request));
        (1..=16)
            .contains(&writes)
            .then(|| raw(429, "", &[("retry-after", "5")]))
    });
    let cost = cost(&world, interleaved(70, 200, 0..1));
    assert!((5000..6000).contains(&cost.ms), "{cost:?}");
    assert_eq!(world.active().len(), 200);
}

/// Checks that each document has the vector of its own title.
fn assert_vectors_match(world: &World, tenants: usize) {
    for tenant in 0..tenants {
        let documents = world.documents(&namespace(world, &tenant.to_string()));
        for document in documents
            .iter()
            .filter(|document| document["deleted"] == false)
        {
            let length = document["title"].as_str().unwrap().len();
            assert_eq!(document["meaning"][0], length as f64, "{document}");
        }
    }
}

#[test]
fn a_rejected_or_throttled_text_affects_no_other_tenant_of_its_request() {
    let mut world = routed(World::embedding(SERVICE));
    let mut second = world.settings["transforms"][0].clone();
    second["attribute"] = json!("other");
    second["batch_texts"] = json!(2);
    let transforms = world.settings["transforms"].as_array_mut().unwrap();
    transforms.push(second);
    world.write(as_snapshot(interleaved(60, 3, 0..2))).unwrap();
    let mut requests = 0;
    world.intercept(move |_, request| {
        requests += 1;
        if body(request)["input"]
            .as_array()?
            .contains(&json!("POISON"))
        {
            return Some(raw(400, "{}", &[]));
        }
        (requests % 3 == 0).then(|| raw(429, "", &[]))
    });
    let rows = [
        "0 0 abc",
        "1 0 POISON",
        "2 0 x",
        "0 1",
        "1 1 abcde",
        "2 2 xx",
    ];
    let mut batch = at(70, &rows);
    world.run(&mut batch).unwrap();
    assert_eq!(
        Vec::from_iter(batch.rejected.iter().map(|rejection| rejection.row)),
        [1]
    );
    let found = ["0", "1", "2"].map(|tenant| titles(&world, tenant));
    assert_eq!(json!(found), json!([["abc"], ["abcde"], ["x", "xx", "xx"]]));
    assert_vectors_match(&world, 3);
}

#[test]
fn a_crash_or_takeover_at_any_request_of_the_pipeline_loses_nothing() {
    let rows = ["0 0 abc", "1 0 x", "0 1", "1 1 xx", "1 2 abcd"];
    for (endpoint, dies) in [(SERVICE, true), ("turbopuffer", true), (SERVICE, false)] {
        let requests = (0..).take_while(|&request| {
            let mut world = routed(World::embedding(endpoint));
            world.settings["transforms"][0]["batch_texts"] = json!(1);
            world.write(load(&["0 0 x", "1 0 x", "0 1 xx"])).unwrap();
            let mut sink = world.run(&mut at(65, &[])).unwrap();
            let is_reached = faults::before_request(&world, request, dies, |world| {
                world.write(at(80, &["1 2 newest"])).unwrap();
            });
            let result = sink.write(&mut at(70, &rows), Some("after claim 2"), "next");
            assert_eq!(result.is_err(), is_reached.get());
            world.intercept(|_, _| None);
            world.write(at(70, &rows)).unwrap();
            let last = if is_reached.get() { "newest" } else { "abcd" };
            let found = ["0", "1"].map(|tenant| titles(&world, tenant));
            assert_eq!(json!(found), json!([["abc"], ["x", "xx", last]]));
            assert_vectors_match(&world, 2);
            is_reached.get()
        });
        assert!(requests.count() > 5);
    }
}
