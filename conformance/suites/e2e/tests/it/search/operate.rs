//! What an operator does to a deployed sink.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{Ended, Host, PATIENCE, Search, Table, Wait, World};
use opensearch_sim::Product;
use serde_json::{Value, json};

use super::{run, table};
use crate::types::recorded;

/// Runs a command for the configuration that was written last.
pub async fn command(search: &Search, words: &str) -> Ended {
    let file = search.world.file("mz-wasm-sink.toml");
    let (name, more) = words.split_once(" -- ").unwrap_or((words, ""));
    let mut arguments: Vec<&std::ffi::OsStr> = name.split(' ').map(AsRef::as_ref).collect();
    let component = search.component().as_os_str();
    arguments.extend([component, "--config".as_ref(), file.as_os_str()]);
    arguments.extend(
        more.split_whitespace()
            .map(AsRef::<std::ffi::OsStr>::as_ref),
    );
    let command = Host::start_with(&arguments, file.parent().unwrap()).unwrap();
    command.end(PATIENCE).await.unwrap()
}

/// `check` finds an error in the target, with these texts.
async fn check_fails(search: &Search, says: &[&str]) {
    let ended = command(search, "check").await;
    assert_eq!(ended.code, Some(1), "{}", ended.output);
    let (_, found) = ended
        .output
        .split_once("error    target")
        .expect(&ended.output);
    // The second line is the remedy.
    let found = String::from_iter(found.lines().take(2));
    assert!(says.iter().all(|text| found.contains(text)), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_type_is_equal_when_it_is_read_back() {
    for product in [Product::OpenSearch, Product::Elasticsearch] {
        let world = World::simulated(materialize_sim::Options::default());
        let world = world.await.unwrap();
        let search = match product {
            Product::OpenSearch => Search::real(world).await.unwrap(),
            Product::Elasticsearch => Search::with(world, product).await.unwrap(),
        };
        let (columns, rows) = recorded();
        let control = search.world.control().unwrap();
        let names: Vec<_> = columns.iter().map(|column| column.name.clone()).collect();
        control
            .create_table("types", columns, Some(3_600_000))
            .unwrap();
        let count = rows.len();
        let rows = rows.into_iter().map(|row| (row, 1)).collect();
        control.apply("types", rows).unwrap();
        let types = Table {
            name: "types".into(),
            columns: names,
        };
        // These have values that only text can hold.
        let fields = ["f4", "f8", "d", "ts", "tz"]
            .map(|name| format!("{name} = {{ type = \"keyword\" }}"))
            .join(", ");
        let config = search.config(&types).unwrap();
        let mut host = search
            .host_with(&format!("{config}fields = {{ {fields} }}\n"))
            .unwrap();
        let time = search.world.now(&types).await.unwrap();
        host.until("a commit", async |_| {
            search
                .committed()
                .await
                .unwrap()
                .is_some_and(|committed| committed.frontier > time)
        })
        .await;
        let verified = command(&search, "verify -- --json").await;
        let report: Value = serde_json::from_str(&verified.stdout).expect(&verified.output);
        let view = &report["views"][0];
        assert_eq!(view["equal"], count, "{view}");
        assert_eq!(view["not_compared"], json!([]), "{view}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_documents_are_found_and_repaired_beside_a_running_worker() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 5).await;
    let mut host = search.host(&table).unwrap();
    let index = search.caught_up(&table, &mut host).await.unwrap().namespace;
    let edit = json!({ "doc": { "v": "edited" } });
    let update = format!("/{index}/_update/1?refresh=true");
    search.ask("POST", &update, &edit).await.unwrap();
    let delete = format!("/{index}/_doc/2?refresh=true");
    search.ask("DELETE", &delete, &json!({})).await.unwrap();
    let found = command(&search, "verify").await;
    found.assert(1, &["error[different]", "different values in \"v\""]);
    command(&search, "verify -- --repair --yes")
        .await
        .assert_clean();
    run(&search, &table, &["INSERT INTO t VALUES (7, 'more')"]).await;
    search.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_snapshot_moves_readers_and_a_retired_sink_leaves_nothing_behind() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 5).await;
    let mut host = search.host(&table).unwrap();
    let before = search.caught_up(&table, &mut host).await.unwrap();
    command(&search, "resnapshot -- --yes").await.assert_clean();
    let mut wait = Wait::new("a new index");
    while search.caught_up(&table, &mut host).await.unwrap().namespace == before.namespace {
        wait.pending_on(&mut host, ()).await.unwrap();
    }
    host.kill_9().unwrap();
    let retired = command(&search, "retire -- --yes").await.assert_clean();
    assert!(retired.contains(&before.namespace), "{retired}");
    assert_eq!(search.committed().await.unwrap(), None);
    assert_eq!(search.documents().await.unwrap(), None);
    // The same sink can begin again.
    let mut host = search.host(&table).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
}

/// Another program has written them, for example because its developer took the alias for an index.
#[tokio::test(flavor = "multi_thread")]
async fn a_repair_removes_documents_that_are_not_of_any_row() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 5).await;
    let mut host = search.host(&table).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
    for (id, document) in [
        ("a", json!({ "k": 1, "v": "copied" })),
        ("b", json!({ "v": "without a key" })),
    ] {
        let put = format!("/{}/_doc/{id}?refresh=true", search.alias);
        search.ask("PUT", &put, &document).await.unwrap();
    }
    command(&search, "verify").await.assert(1, &["DIFFERS"]);
    let repaired = command(&search, "verify -- --repair --yes").await;
    let told = repaired.assert_clean();
    assert!(told.contains("the target now matches"), "{told}");
    search.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_whose_index_was_deleted_is_told_and_can_be_reset() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 5).await;
    let mut host = search.host(&table).unwrap();
    let index = search.caught_up(&table, &mut host).await.unwrap().namespace;
    host.kill_9().unwrap();
    search
        .ask("DELETE", &format!("/{index}"), &json!({}))
        .await
        .unwrap();
    let before = search.committed().await.unwrap();
    let lost = ["no-index", "checkpoint reset"];
    check_fails(&search, &lost).await;
    search
        .host(&table)
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap()
        .assert(1, &lost);
    command(&search, "status").await.assert_clean();
    command(&search, "checkpoint show").await.assert_clean();
    // A worker that is refused takes no epoch, so it cannot replace another one.
    assert_eq!(search.committed().await.unwrap(), before);
    command(&search, "checkpoint reset -- --yes")
        .await
        .assert_clean();
    let mut host = search.host(&table).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_can_be_retired_although_its_alias_has_another_index() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 5).await;
    let mut host = search.host(&table).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
    host.kill_9().unwrap();
    let other = format!("/{}-archive", search.alias);
    let aliases = json!({ "aliases": { search.alias.as_str(): {} } });
    search.ask("PUT", &other, &aliases).await.unwrap();
    let taken = ["alias-taken", "-archive`"];
    check_fails(&search, &taken).await;
    command(&search, "retire -- --yes").await.assert_clean();
    assert_eq!(search.committed().await.unwrap(), None);
    let left = search.ask("GET", &other, &json!({})).await.unwrap();
    assert!(left.is_some(), "it does not belong to the sink");
}

/// The indices are known by their names, so a missing checkpoint does not protect them.
#[tokio::test(flavor = "multi_thread")]
async fn a_sink_can_be_retired_although_its_control_index_was_deleted() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 5).await;
    let mut host = search.host(&table).unwrap();
    let committed = search.caught_up(&table, &mut host).await.unwrap();
    host.kill_9().unwrap();
    let control = format!("/{}-control/_alias", search.alias);
    let control = search.ask("GET", &control, &json!({})).await.unwrap();
    let control = control.unwrap();
    let control = control.as_object().unwrap().keys().next().unwrap();
    search
        .ask("DELETE", &format!("/{control}"), &json!({}))
        .await
        .unwrap();
    let retired = command(&search, "retire -- --yes").await.assert_clean();
    assert!(retired.contains(&committed.namespace), "{retired}");
    let index = format!("/{}", committed.namespace);
    assert_eq!(search.ask("GET", &index, &json!({})).await.unwrap(), None);
    let again = command(&search, "retire -- --yes").await.assert_clean();
    assert!(
        again.contains("found nothing to remove for the sink"),
        "{again}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_index_stops_the_sink_until_a_resnapshot() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 5).await;
    let mut host = search.host(&table).unwrap();
    let index = search.caught_up(&table, &mut host).await.unwrap().namespace;
    let ask = async |method: &str, path: &str, body: &Value| {
        search.ask(method, path, body).await.unwrap().unwrap();
    };
    let repository = format!("/_snapshot/{}", search.alias);
    let definition = json!({ "type": "fs", "settings": { "location": search.alias } });
    ask("PUT", &repository, &definition).await;
    let only = json!({ "indices": index });
    let wait = "wait_for_completion=true";
    ask("PUT", &format!("{repository}/backup?{wait}"), &only).await;
    run(&search, &table, &["DELETE FROM t WHERE k = 1"]).await;
    search.caught_up(&table, &mut host).await.unwrap();
    ask("DELETE", &format!("/{index}"), &json!({})).await;
    ask(
        "POST",
        &format!("{repository}/backup/_restore?{wait}"),
        &only,
    )
    .await;
    run(&search, &table, &["DELETE FROM t WHERE k = 2"]).await;
    let restored = ["index-restored", "resnapshot"];
    host.end(PATIENCE).await.unwrap().assert(1, &restored);
    check_fails(&search, &restored).await;
    command(&search, "resnapshot -- --yes").await.assert_clean();
    let mut host = search.host(&table).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn documents_that_the_server_rewrites_are_compared_by_value() {
    let vector = "fields.e = { type = 'knn_vector', dimension = 2 }\n\
                  settings = { 'knn.derived_source.enabled' = true }";
    compare_rewritten(&Search::emulated().await.unwrap(), vector).await;
    // The real server of these tests has no k-NN plugin, but a `_source` filter has the same effect.
    let search = Search::start().await.unwrap();
    let template = json!({
        "index_patterns": [format!("{}*", search.alias)],
        "template": { "mappings": { "_source": { "excludes": ["e"] } } },
    });
    let path = format!("/_index_template/{}", search.alias);
    search.ask("PUT", &path, &template).await.unwrap().unwrap();
    compare_rewritten(&search, "").await;
    let checked = command(&search, "check").await.assert_clean();
    let warning = format!("index template `{}` omits `e`", search.alias);
    assert!(checked.contains(&warning), "{checked}");
    search.ask("DELETE", &path, &json!({})).await.unwrap();
}

async fn compare_rewritten(search: &Search, setting: &str) {
    let columns = [
        ("k", "jsonb"),
        ("j", "jsonb"),
        ("n", "numeric"),
        ("f", "double precision"),
        ("a", "numeric[]"),
        ("e", "real[]"),
    ];
    let table = search.world.table(&columns).await.unwrap();
    let json = r#"{"b":0.00001,"price":[12345678.5],"q":1}"#;
    let insert = format!(
        "INSERT INTO t VALUES ('{json}', '{json}', 0.0000000001, 0.00001, '{{0.00001}}', '{{1,2}}')"
    );
    run(search, &table, &[&insert]).await;
    let fields = format!("fields.n.type = 'double'\nfields.a.type = 'double'\n{setting}\n");
    let mut host = search
        .host_with(&(search.config(&table).unwrap() + &fields))
        .unwrap();
    host.until("a document", async |_| {
        search
            .documents()
            .await
            .unwrap()
            .is_some_and(|found| !found.is_empty())
    })
    .await;
    command(search, "verify").await.assert_clean();
    let update = format!("/{}/_update/{json}?refresh=true", search.alias);
    let edit = json!({ "doc": { "j": { "b": 0.00002 } } });
    search.ask("POST", &update, &edit).await.unwrap().unwrap();
    command(search, "verify")
        .await
        .assert(1, &["different values in \"j\""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_pipeline_is_shown_and_an_edit_of_the_pipeline_ends_it() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 2).await;
    let alias = &search.alias;
    let pipeline = json!({ "processors": [{ "lowercase": { "field": "v" } }] });
    let path = format!("/_ingest/pipeline/{alias}");
    search.ask("PUT", &path, &pipeline).await.unwrap().unwrap();
    let config = search.config(&table).unwrap();
    let config = format!("{config}settings.final_pipeline = '{alias}'\n");
    let mut host = search.host_with(&config).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
    run(&search, &table, &["DELETE FROM t WHERE k = 1"]).await;
    let ended = host.end(PATIENCE).await.unwrap();
    let reason = "field [v] not present";
    ended.assert(1, &["ingest pipeline", "--failure"]);
    assert!(!ended.output.contains(reason), "{}", ended.output);
    let shown = command(&search, "status -- --failure").await.assert_clean();
    assert!(shown.contains(reason), "{shown}");
    let pipeline = json!({ "processors": [] });
    search.ask("PUT", &path, &pipeline).await.unwrap().unwrap();
    let mut host = search.host_with(&config).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
}
