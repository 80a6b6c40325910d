//! Fields sort and filter by their type, and are read back as the view has them.

use mz_sink_guest::{Chunk, ColumnData, ColumnType, ReadBack, Values};
use opensearch_sim::Options;
use serde_json::{Value, json};

use crate::additions::active;
use crate::support::{Search, Worker, columns, told, typed};

/// Rows whose key `k` and value `v` have the same text.
fn rows(timestamp: u64, values: &[&str]) -> Chunk {
    let data = || ColumnData::new(None, Values::texts(values.iter().copied()));
    columns(0, timestamp, vec![0; values.len()], vec![data(), data()])
}

fn worker(search: &Search, ty: ColumnType, field: Option<Value>) -> Worker {
    let settings = field.map_or(json!({}), |field| json!({ "fields": { "v": field } }));
    Worker::with(
        search,
        &settings,
        &[typed("v", &[("k", ColumnType::Text), ("v", ty)])],
    )
}

fn load(worker: &mut Worker, upper: u64, values: &[&str]) {
    worker.generation += 1;
    worker
        .write(Some(upper), &[0], [rows(upper - 1, values)])
        .expect("a snapshot");
}

/// The values of `v` that match, in ascending order.
fn found(search: &Search, query: Value) -> Vec<Value> {
    let (status, found) = search.ask(
        "POST",
        "/docs/_search",
        json!({ "query": query, "sort": ["v"] }),
    );
    assert_eq!(status, 200, "{found}");
    let hits = found["hits"]["hits"].as_array().expect("hits").iter();
    hits.map(|hit| hit["_source"]["v"].clone()).collect()
}

fn assert_read_back(worker: &mut Worker, count: usize) {
    let page = worker.sink.rows(0, None, 100).expect("a page");
    let rows: Vec<Value> = serde_json::from_str(&page.rows).expect("JSON");
    assert_eq!(rows.len(), count, "{:?}", worker.rejected);
    for row in rows {
        assert_eq!(row["v"], row["k"]);
    }
}

#[test]
fn numerics_sort_and_filter_as_numbers_and_stay_exact() {
    let search = Search::start();
    let mut worker = worker(&search, ColumnType::Numeric(Some(2)), None);
    let long = "123456789012345678901234567890.12";
    load(
        &mut worker,
        100,
        &["100.00", "25.50", "-3.00", "9.99", long, "NaN"],
    );
    assert_eq!(
        found(&search, json!({ "range": { "v": { "gt": 10 } } })),
        ["25.50", "100.00", long]
    );
    assert_eq!(
        found(&search, json!({ "term": { "v.keyword": long } })),
        [long]
    );
    assert_read_back(&mut worker, 6);
}

#[test]
fn an_index_with_numerics_as_keywords_is_used_until_the_next_snapshot() {
    let search = Search::start();
    let ty = ColumnType::Numeric(None);
    // The former default.
    let mut old = worker(&search, ty.clone(), Some(json!({ "type": "keyword" })));
    load(&mut old, 100, &["100"]);
    let mut new = worker(&search, ty, None);
    new.write(Some(200), &[], [rows(199, &["25"])])
        .expect("a change");
    assert_read_back(&mut new, 2);
    assert!(search.net.logged.borrow().concat().contains("resnapshot"));
    load(&mut new, 300, &["100", "25"]);
    assert_eq!(found(&search, json!({ "match_all": {} })), ["25", "100"]);
}

#[test]
fn arrays_are_searchable_by_the_type_of_their_field() {
    let above = |value: Value| json!({ "range": { "v": { "gt": value } } });
    let later = || above(json!("2024-03-01"));
    for (ty, field, value, query) in [
        ("integer[]", None, "{100,NULL}", above(json!(25))),
        ("uint8[]", None, "{18446744073709551615}", above(json!(25))),
        ("real[]", None, "{1e+20,NaN}", above(json!(25))),
        (
            "numeric[]",
            Some("double"),
            "{100.10,1e+20}",
            above(json!(25)),
        ),
        (
            "boolean[]",
            Some("boolean"),
            "{t,f,NULL}",
            json!({ "term": { "v": true } }),
        ),
        (
            "list",
            Some("boolean"),
            "{t}",
            json!({ "term": { "v": true } }),
        ),
        ("date[]", Some("date"), "{2024-03-02}", later()),
        ("text[]", Some("date"), "{2024-03-02T12:00:00Z}", later()),
        (
            "timestamp without time zone[]",
            Some("date"),
            r#"{"2024-03-02 12:00:00.25"}"#,
            later(),
        ),
        (
            "timestamp with time zone[]",
            Some("date_nanos"),
            r#"{"2024-03-02 12:00:00+00"}"#,
            later(),
        ),
    ] {
        let search = Search::start();
        let field = field.map(|field| json!({ "type": field }));
        let mut worker = worker(&search, ColumnType::Other(ty.into()), field);
        load(&mut worker, 100, &[value, "{}"]);
        assert_read_back(&mut worker, 2);
        assert_eq!(found(&search, query).len(), 1, "{ty}");
    }
}

#[test]
fn an_element_cannot_become_json_syntax() {
    let search = Search::start();
    let mut worker = worker(
        &search,
        ColumnType::Other("text[]".into()),
        Some(json!({ "type": "long" })),
    );
    load(
        &mut worker,
        100,
        &[r#"{"1],\"mz_deleted_at\":[1"}"#, "{\"1\n2\"}", "{007}"],
    );
    assert_eq!(worker.rejected.len(), 2);
    assert_read_back(&mut worker, 1);
}

#[test]
fn a_vector_field_enables_knn() {
    // The real server of the tests has no k-NN plugin.
    let search = Search::emulated();
    let field = json!({ "type": "knn_vector", "dimension": 2 });
    load(
        &mut worker(&search, ColumnType::Other("real[]".into()), Some(field)),
        100,
        &["{1,0.5}"],
    );
    let (_, found) = search.ask("GET", "/docs", Value::Null);
    assert_eq!(
        found[search.index("docs")]["settings"]["index"]["knn"],
        "true"
    );
}

/// Loads a vector and a column `v`, and returns the settings of the index and the text of a search.
fn load_beside_vector(search: &Search, ty: ColumnType, value: &str) -> (Value, String) {
    let vector = ColumnType::Other("real[]".into());
    let view = typed("v", &[("k", ColumnType::Text), ("e", vector), ("v", ty)]);
    let settings = json!({ "fields": { "e": { "type": "knn_vector", "dimension": 2 } } });
    let mut worker = Worker::with(search, &settings, &[view]);
    let row = ["a", "{1,0.5}", value].map(|text| ColumnData::new(None, Values::texts([text])));
    let chunk = columns(0, 99, vec![0], row.into());
    worker.write(Some(100), &[0], [chunk]).expect("a snapshot");
    let found = search.net.ask("POST", "/docs/_search", "{}".into());
    let found = String::from_utf8(found.expect("a response").body).expect("UTF-8");
    (active(search)["settings"]["index"].take(), found)
}

#[test]
fn json_keeps_its_digits_beside_a_vector() {
    let json = r#"{"n":0.12345678901234567890123}"#;
    let (_, found) = load_beside_vector(&Search::emulated(), ColumnType::Json, json);
    assert!(found.contains(json), "{found}");

    let older = Search::with(Options {
        refuses_derived_source: true,
        ..Options::default()
    });
    load_beside_vector(&older, ColumnType::Json, json);
    assert_eq!(older.seen("docs").len(), 1);
}

#[test]
fn vectors_are_stored_once_if_no_column_would_be_rounded() {
    let numeric = "0.12345678901234567890123";
    let search = Search::emulated();
    let (settings, found) = load_beside_vector(&search, ColumnType::Numeric(None), numeric);
    assert_eq!(settings["knn"], "true");
    assert!(found.contains(numeric), "{found}");
}

#[test]
fn a_text_beyond_the_limit_of_a_term_is_stored_and_searchable_by_its_words() {
    let search = Search::start();
    let long = "word ".repeat(10_000);
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some(&long))]);
    let query = json!({ "query": { "match": { "v": "word" } } });
    let found = search.ok("POST", "/docs/_search", query);
    assert_eq!(found["hits"]["hits"][0]["_source"]["v"], long);
}

#[test]
fn a_failed_shard_is_an_error() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1"))]);
    for request in ["/_search", "keep_alive=5m", "/_refresh"] {
        search.net.failed_shard.set(Some(request));
        let (kind, code, _) = told(worker.sink.rows(0, None, 10).map(drop).expect_err(request));
        assert_eq!((kind, &*code), ("retryable", "shards-failed"));
    }
    worker
        .change(200, &[("a", None)])
        .expect_err("a partial refresh");
    search.net.failed_shard.set(None);
    worker
        .change(200, &[("a", None)])
        .expect("nothing was committed");
}

#[test]
#[ignore = "needs a real server with one node: cargo xtask test --only opensearch"]
fn real_server_with_an_unassigned_shard_is_an_error() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1"))]);
    let index = search.index("docs");
    let mut definition = search.ask("GET", "/docs", Value::Null).1[&index].take();
    definition["settings"] =
        json!({ "number_of_shards": 2, "routing.allocation.total_shards_per_node": 1 });
    search.ask("DELETE", &format!("/{index}"), Value::Null);
    let (status, created) = search.ask(
        "PUT",
        &format!("/{index}?wait_for_active_shards=0"),
        definition,
    );
    assert_eq!(status, 200, "{created}");
    let (_, health) = search.ask(
        "GET",
        &format!("/_cluster/health/{index}?wait_for_active_shards=1"),
        Value::Null,
    );
    assert_eq!(health["active_primary_shards"], 1, "{health}");
    let (kind, _, message) = told(
        worker
            .sink
            .rows(0, None, 10)
            .map(drop)
            .expect_err("a partial result"),
    );
    assert_eq!(kind, "retryable", "{message}");
}
