//! Vectors from an embeddings service.

use std::cell::RefCell;
use std::rc::Rc;

use mz_sink_guest::{Maintain, ReadBack, Response, Sink};
use opensearch_sim::Product;
use serde_json::{Value, json};

use crate::support::{Search, Worker, chunk, told, view};

pub const SERVICE: &str = "https://embeddings.test";

/// Embeds a text as its numbers of the letters `a` and `b`. It rejects the text `bad`.
#[derive(Clone, Default)]
pub struct Service {
    embedded: Rc<RefCell<Vec<String>>>,
    /// A request with this text gets a 401.
    fails_at: Rc<RefCell<Option<String>>>,
}

impl Service {
    pub fn respond(&self, body: &[u8]) -> Response {
        let body: Value = serde_json::from_slice(body).expect("JSON");
        let texts: Vec<String> = serde_json::from_value(body["input"].clone()).expect("texts");
        let item = |(index, text): (usize, &String)| {
            let vector = ['a', 'b'].map(|letter| text.matches(letter).count() as f32 + 0.5);
            json!({ "index": index, "embedding": vector })
        };
        let (status, body) = if self
            .fails_at
            .borrow()
            .iter()
            .any(|text| texts.contains(text))
        {
            (401, json!({}))
        } else if texts.iter().any(|text| text == "bad") {
            (400, json!({ "error": "too long" }))
        } else {
            self.embedded.borrow_mut().extend(texts.clone());
            let data: Vec<_> = texts.iter().enumerate().map(item).collect();
            (200, json!({ "data": data }))
        };
        Response {
            status,
            headers: Vec::new(),
            body: body.to_string().into_bytes(),
        }
    }
}

/// The texts that were embedded since the last call, in order.
fn embedded(search: &Search) -> Vec<String> {
    let mut texts = search.net.service.embedded.take();
    texts.retain(|text| text != "probe");
    texts.sort();
    texts
}

fn with_vector_field() -> Value {
    json!({ "transforms": [{
        "attribute": "meaning", "sources": ["v"], "dimensions": 2,
        "endpoint": SERVICE, "model": "any",
    }] })
}

/// The real server of these tests has no k-NN plugin.
fn config() -> Value {
    let mut config = with_vector_field();
    config["fields"] = json!({ "meaning": { "type": "float" } });
    config["routing"] = "k".into();
    config["settings"] = json!({ "number_of_shards": 3 });
    config
}

fn indices(search: &Search) -> usize {
    let (_, found) = search.ask("GET", "/docs-*-g*/_alias?expand_wildcards=all", Value::Null);
    found.as_object().expect("an object").len()
}

#[test]
fn only_changed_text_is_embedded_by_updates_restarts_and_snapshots() {
    let search = Search::start();
    let rows = [
        ("1", Some("aab")),
        ("2", Some("b")),
        ("3", Some("")),
        ("4", Some("b")),
    ];
    Worker::start(&search, config()).load(10, &rows);
    assert_eq!(embedded(&search), ["aab", "b"]);

    let mut worker = Worker::start(&search, config());
    worker.load(20, &rows);
    let changes = [
        ("1", Some("aab")),
        ("2", Some("")),
        ("3", Some("a")),
        ("4", Some("bad")),
    ];
    worker.change(30, &changes).expect("written");
    assert_eq!(embedded(&search), ["a"]);
    let rejected: Vec<_> = worker
        .rejected
        .iter()
        .map(|rejection| (rejection.row, &*rejection.category))
        .collect();
    assert_eq!(rejected, [(3, "embedding-refused")]);
    let vectors = search
        .seen("docs")
        .into_values()
        .map(|row| row["meaning"].clone());
    assert_eq!(
        json!(vectors.collect::<Vec<_>>()),
        json!([[2.5, 1.5], null, [1.5, 0.5]])
    );
    let page = worker.sink.rows(0, None, 9).expect("a page").rows;
    let page = page.replace(r#""mz:rejected":"absent","#, "");
    assert!(page.contains(r#"{"k":"1","v":"aab"}"#), "{page}");
}

#[test]
fn failed_snapshots_keep_their_embeddings_in_few_indices() {
    let search = Search::start();
    let texts: Vec<_> = (0..2200).map(|id| format!("a{id}")).collect();
    let rows: Vec<_> = texts.iter().map(|text| (&**text, Some(&**text))).collect();
    search.net.service.fails_at.replace(Some("a2100".into()));
    let mut worker = Worker::start(&search, config());
    for _ in 0..4 {
        let failed = worker.write(Some(10), &[0], [chunk(0, 9, &rows)]);
        assert_eq!(
            told(failed.expect_err("a 401")).1,
            "embeddings-unauthorized"
        );
    }
    assert_eq!(indices(&search), 3);
    let first = embedded(&search);
    assert_eq!(first.iter().filter(|text| *text == "a2047").count(), 1);

    search.net.service.fails_at.take();
    let mut worker = Worker::start(&search, config());
    worker.load(10, &rows);
    assert_eq!(first.len() + embedded(&search).len(), 2200);
    let with_vector = json!({ "query": { "exists": { "field": "meaning" } } });
    assert_eq!(
        search.ask("POST", "/docs/_count", with_vector).1["count"],
        2200
    );
    worker.sink.maintain(10).expect("maintained");
    assert_eq!(indices(&search), 1);
}

#[test]
fn a_fenced_worker_embeds_nothing() {
    let search = Search::start();
    let mut fenced = Worker::start(&search, config());
    let _successor = Worker::start(&search, config());
    let written = fenced.write(Some(10), &[0], [chunk(0, 9, &[("1", Some("a"))])]);
    assert_eq!(told(written.expect_err("fenced")).0, "conflict");
    assert!(embedded(&search).is_empty());
}

#[test]
fn a_transform_is_not_added_to_an_index_without_a_snapshot() {
    let search = Search::start();
    Worker::start(&search, json!({})).load(10, &[("1", Some("a"))]);
    let mut config = with_vector_field();
    config["fields"] = json!({ "meaning": { "type": "float" } });
    let (mut sink, _) = search.open(&config, &[view("v")]).expect("opens");
    let (_, _, message) = told(sink.checkpoint().expect_err("an obstacle"));
    assert!(message.contains("resnapshot"), "{message}");
}

#[test]
fn each_product_gets_its_own_type_for_vectors() {
    for (product, expected) in [
        (Product::OpenSearch, "knn_vector"),
        (Product::Elasticsearch, "dense_vector"),
    ] {
        let search = Search::of(product);
        Worker::start(&search, with_vector_field()).load(10, &[("1", Some("a"))]);
        let mut worker = Worker::start(&search, with_vector_field());
        worker.change(20, &[("1", Some("a"))]).expect("written");
        assert_eq!(embedded(&search), ["a"]);
        let index = search.index("docs");
        let (_, found) = search.ask("GET", &format!("/{index}/_mapping"), Value::Null);
        assert_eq!(
            found[&index]["mappings"]["properties"]["meaning"]["type"],
            expected
        );
    }
}

#[test]
#[ignore = "needs a real server: cargo xtask test --only opensearch"]
fn real_server_finds_the_nearest_text() {
    let search = Search::start();
    let rows = [
        ("1", Some("aaab")),
        ("2", Some("abbb")),
        ("3", Some("bbbb")),
    ];
    Worker::start(&search, config()).load(10, &rows);
    let cosine = "def v = params._source.meaning; \
                  return v[1] / Math.sqrt(v[0] * v[0] + v[1] * v[1])";
    let by_script = json!({ "type": "number", "order": "desc", "script": cosine });
    let query = json!({ "size": 2, "sort": { "_script": by_script } });
    let (_, found) = search.ask("POST", "/docs/_search", query);
    let ids = [0, 1].map(|at| &found["hits"]["hits"][at]["_id"]);
    assert_eq!(ids, ["3", "2"], "{found}");
}

#[test]
fn a_repair_reuses_a_vector_only_if_its_stored_text_and_length_are_right() {
    repair_after_edit("other", &[9, 9]);
    repair_after_edit("b", &[9]);
}

fn repair_after_edit(text: &str, vector: &[u8]) {
    let search = Search::start();
    let rows = [("1", Some("aab")), ("2", Some("b"))];
    let mut config = config();
    config["routing"] = Value::Null;
    let mut worker = Worker::start(&search, config);
    worker.load(10, &rows);
    worker.write(Some(20), &[], []).expect("written");
    let original = search.seen("docs");
    let mut edited = original["2"].clone();
    edited["v"] = json!(text);
    edited["meaning"] = json!(vector);
    let (status, body) = search.ask("PUT", "/docs/_doc/2", edited);
    assert_eq!(status, 200, "{body}");
    embedded(&search);

    worker.change(20, &rows).expect("repaired");
    assert_eq!(embedded(&search), ["b"]);
    for (id, document) in search.seen("docs") {
        assert_eq!(document["meaning"], original[&id]["meaning"]);
    }
}

#[test]
fn two_endpoints_with_one_model_name_share_no_vector() {
    let search = Search::start();
    let mut config = config();
    let mut second = config["transforms"][0].clone();
    second["attribute"] = "other".into();
    second["endpoint"] = format!("{SERVICE}/other").into();
    config["transforms"] = json!([config["transforms"][0], second]);
    config["fields"]["other"] = json!({ "type": "float" });
    let mut worker = Worker::start(&search, config);
    for (time, texts) in [(10, 2), (20, 0)] {
        worker.load(time, &[("1", Some("a"))]);
        assert_eq!(embedded(&search).len(), texts);
    }
}
