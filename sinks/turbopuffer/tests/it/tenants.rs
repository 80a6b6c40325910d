//! A namespace for each tenant.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod faults;
mod pipeline;
mod readers;
mod schema_updates;

use std::cell::RefCell;
use std::rc::Rc;

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{
    Chunk, ChunkParts, ColumnData, ColumnType, Diagnose, Error, Maintain, PackedBytes, ReadBack,
    Retire, Sink, Values, View,
};
use serde_json::{Value, json};
use turbopuffer_sim::Account;

use crate::additions::{add_by_hand, additions};
use crate::support::world::*;
use crate::support::*;

const TEMPLATE: &str = "docs-{tenant_id}";

fn docs(tenant: ColumnType) -> View {
    view(
        "v",
        2,
        &[
            ("tenant_id", tenant),
            ("id", ColumnType::Uint64),
            ("title", ColumnType::Text),
        ],
    )
}

fn routed(mut world: World) -> World {
    world.settings["namespace"] = json!(TEMPLATE);
    world.view = docs(ColumnType::Text);
    world
}

fn world() -> World {
    routed(World::new(json!({"retired_grace": "0s"})))
}

fn chunk_at(time: u64, first_row: usize, ops: Vec<u8>, columns: Vec<ColumnData>) -> Chunk {
    let parts = ChunkParts {
        view: 0,
        rows: ops.len() as u32,
        first_row: first_row as u64,
        timestamps: vec![time; ops.len()],
        counts: Vec::new(),
        ordinals: vec![0; ops.len()],
        ops,
        columns,
    };
    Chunk::new(parts).unwrap()
}

/// Rows of the form `TENANT ID TITLE`, in chunks of `size`. One without a title is a delete.
fn chunked(time: u64, rows: &[impl AsRef<str>], size: usize) -> ChunkBatch {
    let chunk = |(number, rows): (usize, &[_])| {
        let field = |at| {
            rows.iter().map(move |row| {
                AsRef::<str>::as_ref(row)
                    .splitn(3, ' ')
                    .nth(at)
                    .unwrap_or("")
            })
        };
        let ids = Values::Uints(field(1).map(|id| id.parse().unwrap()).collect());
        let columns = [Values::texts(field(0)), ids, Values::texts(field(2))].map(full);
        let ops = field(2).map(|title| title.is_empty().into()).collect();
        chunk_at(time, number * size, ops, columns.into())
    };
    let mut batch = puts(1);
    batch.info.rows = rows.len() as u64;
    batch.chunks = rows.chunks(size).enumerate().map(chunk).collect();
    batch
}

fn at(time: u64, rows: &[&str]) -> ChunkBatch {
    chunked(time, rows, 2)
}

fn load(rows: &[&str]) -> ChunkBatch {
    as_snapshot(at(60, rows))
}

fn namespace(world: &World, tenant: &str) -> String {
    format!("{}-{}", world.active_name(), &digest(tenant)[..32])
}

fn titles(world: &World, tenant: &str) -> Vec<Value> {
    let documents = world.documents(&namespace(world, tenant));
    let live = documents
        .iter()
        .filter(|document| document["deleted"] == false);
    live.map(|document| document["title"].clone()).collect()
}

/// Reads all rows back, in the order of their ids.
fn read_back(world: &World, page_size: u32) -> Result<Vec<Value>, Error> {
    let (mut sink, _) = world.open(world.view.clone());
    let mut rows = Vec::new();
    let mut after = None::<Vec<u8>>;
    loop {
        let page = sink.rows(0, after.as_deref(), page_size)?;
        let page_rows = page.rows.replace(r#","mz:rejected":"absent""#, "");
        let found: Vec<Value> = serde_json::from_str(&page_rows).unwrap();
        assert!(found.len() <= page_size as usize);
        rows.extend(found);
        after = page.next;
        if after.is_none() {
            rows.sort_by_key(|row| row["id"].as_u64());
            return Ok(rows);
        }
    }
}

fn retire(world: &World) {
    let (mut sink, stored) = world.open(world.view.clone());
    sink.retire(&stored.unwrap(), false).unwrap();
}

/// The URLs of all requests from now on.
fn record(world: &World) -> Rc<RefCell<Vec<String>>> {
    let urls = Rc::<RefCell<Vec<String>>>::default();
    let shared = urls.clone();
    world.intercept(move |_, request| {
        shared.borrow_mut().push(request.url.clone());
        None
    });
    urls
}

#[track_caller]
fn assert_stops<T>(result: Result<T, Error>, code: &str, advice: &str) {
    let result = result.map(drop);
    assert!(
        matches!(&result, Err(Error::Permanent(it)) if it.code == code && it.text().contains(advice)),
        "{result:?}"
    );
}

#[test]
fn a_move_is_a_delete_in_one_namespace_and_an_insert_in_another() {
    let world = world();
    world.write(load(&["a 1 x", "b 2 y", "a 3 z"])).unwrap();
    world.write(at(70, &["a 1", "c 1 x", "b 2"])).unwrap();
    let found = ["a", "b", "c"].map(|tenant| titles(&world, tenant));
    assert_eq!(json!(found), json!([["z"], [], ["x"]]));
    assert_eq!(world.namespaces().len(), 3);
}

#[test]
fn a_template_needs_a_base_and_one_key_column_of_a_supported_type() {
    let long = format!("{}-{{1}}", "x".repeat(61));
    for (settings, ty, advice) in [
        (
            json!({"namespace": "docs-{title}"}),
            ColumnType::Text,
            "add it to `key`",
        ),
        (
            json!({"namespace": "docs-{typo}"}),
            ColumnType::Text,
            "does not exist",
        ),
        (
            json!({"namespace": "docs-{3}"}),
            ColumnType::Text,
            "does not exist",
        ),
        (
            json!({"namespace": TEMPLATE}),
            ColumnType::Float64,
            "cast it",
        ),
        (
            json!({"namespace": "{tenant_id}"}),
            ColumnType::Text,
            "1 to 60",
        ),
        (json!({"namespace": long}), ColumnType::Text, "1 to 60"),
        (
            json!({"namespace": "d-{tenant_id}-{id}"}),
            ColumnType::Text,
            "one column",
        ),
        (
            json!({"namespace": TEMPLATE, "pinning": true}),
            ColumnType::Text,
            "`pinning`",
        ),
    ] {
        let host = FakeHost::default();
        host.answers(no_namespace());
        assert_stops(
            open(&host, settings, vec![docs(ty)]),
            "invalid-config",
            advice,
        );
    }
}

#[test]
fn joined_chunks_keep_their_values_and_a_null_tenant_is_a_dead_letter() {
    let mut world = world();
    let columns = [
        ("tenant_id", ColumnType::Int64),
        ("id", ColumnType::Uint64),
        ("flag", ColumnType::Boolean),
        ("ratio", ColumnType::Float64),
        ("data", ColumnType::Bytes),
    ];
    world.view = view("v", 2, &columns);
    let mut batch = snapshot(3);
    let chunk = |n: u8| {
        let columns = vec![
            with_nulls((n != 1).into(), Values::Ints(vec![-7])),
            full(Values::Uints(vec![n.into()])),
            full(Values::Booleans(vec![n / 2])),
            ColumnData::new((n == 2).then(|| vec![0]), Values::Floats(vec![0.5])),
            full(Values::Bytes(
                PackedBytes::new(vec![0, 1], vec![n]).unwrap(),
            )),
        ];
        chunk_at(60, n.into(), vec![0], columns)
    };
    batch.chunks = (0..3).map(chunk).collect();
    world.run(&mut batch).unwrap();
    let rejected = batch
        .rejected
        .iter()
        .map(|rejection| (rejection.row, &*rejection.category));
    assert_eq!(Vec::from_iter(rejected), [(1, "null-key")]);
    assert_eq!(world.namespaces(), [namespace(&world, "-7")]);
    let expected = [
        json!({"tenant_id": -7, "id": 0, "flag": false, "ratio": 0.5, "data": "\\x00"}),
        json!({"tenant_id": -7, "id": 2, "flag": true, "ratio": null, "data": "\\x02"}),
    ];
    assert_eq!(read_back(&world, 1).unwrap(), expected);
}

#[test]
fn a_rejected_row_hides_only_the_document_of_its_tenant() {
    let mut world = world();
    world.settings["filterable"] = json!(["title"]);
    world
        .write(load(&["a 1 x", "b 1 x", "c 1 x", "d 1 x"]))
        .unwrap();
    world.server.set_account(Account {
        invalid_values: vec!["POISON".into()],
        ..Account::default()
    });
    let long = format!("d 1 {}", "x".repeat(5000));
    let mut batch = at(70, &["a 1 POISON", "b 1 y", "c 1 POISON", &long]);
    world.run(&mut batch).unwrap();
    assert_eq!(
        Vec::from_iter(batch.rejected.iter().map(|rejection| rejection.row)),
        [3, 0, 2]
    );
    let found = ["a", "b", "c", "d"].map(|tenant| titles(&world, tenant));
    assert_eq!(json!(found), json!([[], ["y"], [], []]));
}

/// The number of requests depends on the number of chunks and not on their size, so these are small.
#[test]
#[ignore = "long-running"]
fn a_snapshot_takes_few_requests_for_each_tenant_and_a_commit_one_for_each_that_changed() {
    const TENANTS: usize = 1001;
    let world = world();
    let rows = Vec::from_iter((0..30 * 101).map(|id| format!("{} {id} x", id % TENANTS)));
    let urls = record(&world);
    let mut sink = world
        .run(&mut as_snapshot(chunked(60, &rows, 101)))
        .unwrap();
    // Each tenant has rows in all three groups of ten chunks.
    assert_eq!(urls.take().len() / TENANTS, 1 + 3);

    sink.write(
        &mut at(70, &["1 1 y", "2 2 y"]),
        Some("after claim 1"),
        "next",
    )
    .unwrap();
    assert_eq!(urls.take().len(), 2 + 1);

    let ids = read_back(&world, 500)
        .unwrap()
        .into_iter()
        .map(|row| row["id"].as_u64().unwrap());
    assert!(ids.eq(0..rows.len() as u64));
    retire(&world);
    assert_eq!(
        (
            world.namespaces().len(),
            world.documents("docs-control").len()
        ),
        (0, 0)
    );
}

#[test]
fn the_sink_stops_before_it_exceeds_the_limit_of_namespaces() {
    let world = world();
    world.write(load(&["a 1 x"])).unwrap();
    let rows = Vec::from_iter((0..100_000).map(|tenant| format!("{tenant} 1 x")));
    assert_stops(
        world.write(chunked(70, &rows, 100_000)),
        "too-many-namespaces",
        "more than 100000",
    );
    assert_eq!(world.namespaces().len(), 1);
}

#[test]
fn a_changed_template_needs_a_snapshot_which_removes_the_old_layout() {
    let mut world = world();
    let rows = ["a 1 x", "b 2 y", "a 3 z"];
    world.write(load(&rows)).unwrap();
    for (template, namespaces) in [("docs-{id}", 3), ("docs", 1), (TEMPLATE, 2)] {
        world.settings["namespace"] = json!(template);
        faults::set_listing(&world, false);
        assert_stops(
            world.write(at(70, &["a 1"])),
            "settings-changed",
            "resnapshot",
        );
        assert_stops(
            world.open(world.view.clone()).0.diagnose(),
            "settings-changed",
            "resnapshot",
        );
        assert_eq!(read_back(&world, 2).unwrap().len(), 3);
        world.run(&mut load(&rows)).unwrap().maintain(100).unwrap();
        assert_eq!(world.namespaces().len(), namespaces, "{template}");
    }
}

#[test]
fn a_deleted_namespace_is_an_error_until_the_next_snapshot() {
    let world = world();
    world.write(load(&["a 1 x", "b 1 y"])).unwrap();
    let name = namespace(&world, "a");
    world.call("DELETE", &format!("/v2/namespaces/{name}"), &json!({}));
    assert_stops(world.write(at(70, &["a 2 z"])), "no-namespace", &name);
    assert_stops(read_back(&world, 10), "no-namespace", "resnapshot");
    world.write(load(&["a 1 x"])).unwrap();
    assert_eq!(titles(&world, "a"), ["x"]);
}

#[test]
fn a_document_in_the_namespace_of_another_tenant_is_an_error() {
    let world = world();
    world.write(load(&["a 1 x", "b 2 y"])).unwrap();
    let from = namespace(&world, "a");
    let to = namespace(&world, "b");
    let moved = world.documents(&from);
    world.call(
        "POST",
        &format!("/v2/namespaces/{to}"),
        &json!({ "upsert_rows": moved }),
    );
    world.call(
        "POST",
        &format!("/v2/namespaces/{from}"),
        &json!({ "deletes": [moved[0]["id"]] }),
    );
    assert_stops(read_back(&world, 10), "misplaced-document", &to);
    world.write(load(&["a 1 x", "b 2 y"])).unwrap();
    assert_eq!(read_back(&world, 10).unwrap().len(), 2);
}

#[test]
fn maintenance_deletes_the_expired_tombstones_of_every_tenant() {
    let mut world = world();
    world.settings["tombstone_grace"] = json!("1h");
    world.write(load(&["a 1 x", "b 1 y", "c 1 z"])).unwrap();
    let mut sink = world.run(&mut at(70, &["a 1", "b 1", "c 1"])).unwrap();
    world.elapsed_ms.set(2 * 3_600_000);
    sink.maintain(100).unwrap();
    assert_eq!(
        Vec::from_iter(
            world
                .namespaces()
                .iter()
                .map(|namespace| world.documents(namespace).len())
        ),
        [0; 3]
    );
}

#[test]
fn embeddings_are_reused_from_a_single_namespace_and_from_a_failed_snapshot() {
    for endpoint in [SERVICE, "turbopuffer"] {
        let mut world = routed(World::embedding(endpoint));
        let rows = ["a 1 x", "b 1 yy", "c 1 zzz"];
        one_request_at_a_time(&mut world, 1);
        world.settings["namespace"] = json!("docs");
        world.write(load(&rows[..1])).unwrap();
        world.settings["namespace"] = json!(TEMPLATE);
        world.crash_after(2);
        world.write(load(&rows)).unwrap_err();
        world.intercept(|_, _| None);
        for batch in [load(&rows), load(&rows), at(70, &rows)] {
            world.write(batch).unwrap();
            assert_eq!(world.embedded.get(), 3, "{endpoint}");
        }
    }
}

#[test]
fn each_tenant_keeps_its_own_added_indexes_and_pinning() {
    let world = world();
    world.write(load(&["a 1 x", "b 2 y"])).unwrap();
    add_by_hand(&world, &namespace(&world, "a"));
    world.write(load(&["a 1 x", "b 2 y", "c 3 z"])).unwrap();
    let of_tenant = |tenant| additions(&world, &namespace(&world, tenant));
    assert_eq!(of_tenant("a"), json!([true, true, 2]));
    assert_eq!(of_tenant("b"), json!([null, null, null]));
    assert_eq!(titles(&world, "c"), ["z"]);
}
