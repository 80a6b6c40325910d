//! Index templates whose pattern matches all indices of the sink.

use mz_sink_guest::{Context, Diagnose, Error, ReadBack, Sink};
use opensearch_sim::Fault;
use opensearch_sink::OpenSearch;
use serde_json::{Value, json};

use crate::support::{Search, Worker, chunk, told, view};

pub(crate) const COMPOSABLE: &str = "/_index_template/docs-defaults";
const LEGACY: &str = "/_template/docs-defaults";

pub(crate) fn put_template(search: &Search, path: &str, mut template: Value) {
    if path == COMPOSABLE {
        template = json!({ "template": template });
    }
    template["index_patterns"] = json!(["docs*"]);
    search.ok("PUT", path, template);
}

/// The warnings of `check`.
pub(crate) fn check(search: &Search) -> Result<String, Error> {
    check_with(search, json!({}))
}

/// The same with these settings in addition to `url` and `index`.
pub(crate) fn check_with(search: &Search, mut config: Value) -> Result<String, Error> {
    config["url"] = json!(search.net.url());
    config["index"] = json!(search.named("docs"));
    let context = Context {
        sink_id: search.sink_id.into(),
        config: serde_json::from_value(config)?,
        views: vec![view("v")],
    };
    let (mut sink, _) = OpenSearch::open(search.net.clone(), context)?;
    let earlier = search.net.logged.borrow().len();
    sink.diagnose()?;
    let logged = search.net.logged.borrow_mut().split_off(earlier);
    let findings = logged
        .iter()
        .filter_map(|line| line.split_once(" [(\"mz:finding\""));
    Ok(findings.map(|(text, _)| text).collect())
}

/// Sends the request that a warning quotes.
pub(crate) fn send_advised_request(search: &Search, warning: &str) {
    let (_, advice) = warning.split_once("send `").expect("a request is advised");
    let (request, _) = advice.split_once('`').expect("the quote ends");
    let words = Vec::from_iter(request.splitn(3, ' '));
    let body = words.get(2).copied().unwrap_or_default();
    let response = search.net.ask(words[0], words[1], body.into());
    assert_eq!(
        response.expect("the server answers").status,
        200,
        "{request}"
    );
}

pub(crate) fn ids(search: &Search, alias: &str) -> Vec<String> {
    search.ok("POST", &format!("/{alias}/_refresh"), Value::Null);
    search.seen(alias).into_keys().collect()
}

/// Creates the control index as releases up to 0.1.3 did.
fn released_control_index(search: &Search) -> &'static str {
    let path = "/docs-control-0123456789ab";
    let aliases = json!({ "docs-control": { "is_write_index": true } });
    search.ok("PUT", path, json!({ "aliases": aliases }));
    let document = json!({ "checkpoint": "1 none x", "active": {}, "written_at": 1 });
    search.ok("PUT", "/docs-control/_doc/sink-1?refresh=true", document);
    path
}

#[test]
fn aliases_show_only_the_current_rows() {
    for path in [COMPOSABLE, LEGACY] {
        let search = Search::start();
        let some = json!({ "filter": { "ids": { "values": ["a", "b"] } }, "is_write_index": true });
        let aliases = json!({ "docs": {}, "docs-all": {}, "docs-some": some });
        put_template(&search, path, json!({ "aliases": aliases }));
        let mut worker = Worker::start(&search, json!({}));
        worker.load(100, &[("old", Some("1"))]);
        worker.load(200, &["a", "b", "c"].map(|key| (key, Some("1"))));
        worker.change(300, &[("a", None)]).unwrap();
        assert_eq!(ids(&search, "docs"), ["b", "c"]);
        assert_eq!(ids(&search, "docs-all"), ["b", "c"]);
        assert_eq!(ids(&search, "docs-some"), ["b"]);
        assert_eq!(check(&search).unwrap(), "");
    }
}

#[test]
fn a_former_index_that_returns_loses_its_aliases() {
    let search = Search::start();
    put_template(
        &search,
        COMPOSABLE,
        json!({ "aliases": { "docs-all": {} } }),
    );
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("old", Some("1"))]);
    let (_, holders) = search.ask("GET", "/docs/_alias", Value::Null);
    let former = holders.as_object().unwrap().keys().next().unwrap();
    worker.load(200, &[("new", Some("1"))]);
    let actions =
        ["docs", "docs-all"].map(|alias| json!({ "add": { "index": former, "alias": alias } }));
    search.ok("POST", "/_aliases", json!({ "actions": actions }));
    Worker::start(&search, json!({}));
    assert_eq!(ids(&search, "docs"), ["new"]);
    assert_eq!(ids(&search, "docs-all"), ["new"]);
}

#[test]
fn aliases_are_right_after_crashes() {
    let search = Search::emulated();
    put_template(
        &search,
        COMPOSABLE,
        json!({ "aliases": { "docs-all": {} } }),
    );
    let fail = |method, path, after_apply| {
        search.fault(
            method,
            path,
            Fault {
                status: Some(503),
                after_apply,
                ..Fault::default()
            },
        );
    };
    fail("POST", "/_aliases", false);
    let (mut sink, _) = search.open(&json!({}), &[view("v")]).unwrap();
    let mut nothing = mz_sink_guest::testing::ChunkBatch::default();
    sink.write(&mut nothing, None, "1 none x").unwrap_err();
    Worker::start(&search, json!({})).load(100, &[("old", Some("1"))]);
    for is_committed in [false, true] {
        let mut killed = Worker::start(&search, json!({}));
        fail("PUT", "/docs-control", is_committed);
        let rows = chunk(0, 199, &[("new", Some("1"))]);
        killed.write(Some(200), &[0], [rows]).unwrap_err();
        assert_eq!(ids(&search, "docs-all"), ["old"]);
    }
    Worker::start(&search, json!({}));
    assert_eq!(ids(&search, "docs-all"), ["new"]);
}

#[test]
fn mappings_do_not_damage_the_checkpoint() {
    let only_key = Ok(r#"[{"k":"a","mz:rejected":"absent"}]"#);
    for (path, source, read_back) in [
        (COMPOSABLE, json!({ "includes": ["k"] }), only_key),
        (COMPOSABLE, json!({ "excludes": ["v", "*_at"] }), only_key),
        (
            COMPOSABLE,
            json!({ "enabled": false }),
            Err("index-template"),
        ),
        (LEGACY, json!({ "enabled": false }), Err("index-template")),
    ] {
        let search = Search::start();
        let mappings =
            json!({ "_source": source, "properties": { "active": { "type": "boolean" } } });
        put_template(&search, path, json!({ "mappings": mappings }));
        let warning = check(&search).unwrap();
        assert!(warning.contains("-defaults` omits"), "{warning}");
        Worker::start(&search, json!({})).load(100, &[("a", Some("1"))]);
        search.ok("POST", "/docs-control/_refresh", Value::Null);
        let mut next = Worker::start(&search, json!({}));
        assert_eq!(next.frontier, Some(100));
        let rows = next
            .sink
            .rows(0, None, 9)
            .map(|page| page.rows)
            .map_err(|error| told(error).1);
        assert_eq!(rows.as_deref().map_err(String::as_str), read_back);
    }
}

#[test]
fn a_template_that_drops_the_checkpoint_is_named_with_advice_that_works() {
    let search = Search::start();
    let mappings = json!({ "_source": { "includes": ["k", "v"] } });
    put_template(&search, LEGACY, json!({ "mappings": mappings }));
    let (_, code, message) = told(check(&search).unwrap_err());
    assert_eq!(code, "index-template");
    assert!(message.contains("-defaults`"), "{message}");

    let index = released_control_index(&search);
    let (_, _, message) = told(check(&search).unwrap_err());
    assert!(
        message.contains("-defaults`") && message.contains("delete index"),
        "{message}"
    );
    search.ok("DELETE", LEGACY, Value::Null);
    search.ok("DELETE", index, Value::Null);
    Worker::start(&search, json!({})).load(100, &[("a", Some("1"))]);
    assert_eq!(check(&search).unwrap(), "");
}

#[test]
fn an_alias_of_a_control_index_in_use_is_reported_and_kept() {
    let mut search = Search::start();
    put_template(
        &search,
        COMPOSABLE,
        json!({ "aliases": { "docs-all": {} } }),
    );
    released_control_index(&search);
    search.sink_id = "sink-2";
    Worker::start(&search, json!({}));
    let warning = check(&search).unwrap();
    assert!(
        warning.contains("-defaults`, shows readers the checkpoint"),
        "{warning}"
    );
    send_advised_request(&search, &warning);
    assert_eq!(check(&search).unwrap(), "");
    assert_eq!(
        search
            .ask("GET", "/docs-control/_doc/sink-1", Value::Null)
            .0,
        200
    );
}
