//! Vectors from an embeddings service. Most tests store them as `real[]`, which needs no extension.

use mz_sink_guest::postgres::{Postgres, Statement, Value as Sql};
use mz_sink_guest::{Clock, Error, Exchange, Http, HttpError, Request, Response, Retire};
use serde_json::{Value, json};

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::server::{RUNTIME, Server};
use crate::world::{World, permanent};

const COLUMNS: &str = "id integer, body text, likes integer";
const VECTORS: &str = "SELECT id, meaning FROM t ORDER BY id";

pub struct Answered(Response);

impl Exchange for Answered {
    fn wait(self) -> Result<Response, HttpError> {
        Ok(self.0)
    }
}

/// Embeds a text as its numbers of the letters `a`, `b` and so on. It rejects the text `bad`.
impl Http for Server {
    type Exchange = Answered;

    fn start(&self, request: Request) -> Result<Answered, HttpError> {
        let locks = "SELECT count(*) = 0 FROM pg_locks JOIN pg_database d ON database = d.oid \
                     JOIN pg_stat_activity a USING (pid) WHERE d.datname = current_database() \
                     AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
        let locks = self.run("main", Statement::new(locks)).unwrap();
        assert!(locks.rows == [[Sql::Bool(true)]], "the sink holds a lock");

        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let texts: Vec<String> = serde_json::from_value(body["input"].clone()).unwrap();
        let letters = (b'a'..=b'z')
            .cycle()
            .take(body["dimensions"].as_u64().unwrap_or(2) as usize);
        let item = |(index, text): (usize, &String)| {
            let count = |letter| text.bytes().filter(|byte| *byte == letter).count();
            json!({ "index": index, "embedding": letters.clone().map(count).collect::<Vec<_>>() })
        };
        let fails_at = self.service.fails_at.lock().unwrap().clone();
        let (status, body) = if fails_at.is_some_and(|text| texts.contains(&text)) {
            (503, json!({}))
        } else if texts.iter().any(|text| text == "bad") {
            (400, json!({ "error": "too long" }))
        } else {
            self.service.embedded.lock().unwrap().extend(texts.clone());
            let data: Vec<_> = texts.iter().enumerate().map(item).collect();
            (200, json!({ "data": data }))
        };
        Ok(Answered(Response {
            status,
            headers: Vec::new(),
            body: body.to_string().into_bytes(),
        }))
    }
}

impl Clock for Server {
    fn now_ms(&self) -> u64 {
        0
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }

    fn sleep_ms(&self, _: u32) {}
}

impl World {
    /// Writes changes, and restores the checkpoint that `deploy` can read.
    fn change(&mut self, changes: &[&str]) {
        let deployed = self.checkpoint.clone().unwrap();
        self.write(changes).unwrap();
        self.run(&format!(
            "UPDATE mz_wasm_sink SET checkpoint = '{deployed}'"
        ));
        self.checkpoint = Some(deployed);
    }

    /// The texts that were embedded since the last call, in order.
    fn embedded(&self) -> Vec<String> {
        let mut texts = std::mem::take(&mut *self.server.service.embedded.lock().unwrap());
        texts.retain(|text| text != "probe");
        texts.sort();
        texts
    }
}

fn with_pgvector() -> Value {
    json!({ "transforms": [{
        "attribute": "meaning", "sources": ["body"], "dimensions": 2,
        "endpoint": "https://embeddings.test", "model": "text-embedding-3-small",
    }] })
}

fn config() -> Value {
    let mut config = with_pgvector();
    config["tables"] = json!({ "t": { "types": { "meaning": "real[]" } } });
    config
}

#[test]
#[ignore = "needs PostgreSQL"]
fn only_changed_text_is_embedded_by_updates_restarts_and_snapshots() {
    let rows = ["0 + 1|aab|0", "0 + 2|b|0", "0 + 3|NULL|0", "0 + 4|b|0"];
    let mut world = deployed(t(COLUMNS), config(), &rows);
    assert_eq!(world.embedded(), ["aab", "b"]);
    assert_eq!(
        world.query(VECTORS),
        ["1|{2,1}", "2|{0,1}", "3|NULL", "4|{0,1}"]
    );

    world.deploy(&rows).unwrap();
    let changes = [
        "0 + 1|aab|7",
        "0 + 2|NULL|0",
        "0 + 3|a|0",
        "0 - 4|NULL|NULL",
    ];
    world.change(&changes);
    assert_eq!(world.embedded(), ["a"]);
    assert_eq!(world.query(VECTORS), ["1|{2,1}", "2|NULL", "3|{1,0}"]);
    assert!(world.query("TABLE mz_wasm_sink_embeddings").is_empty());
    assert_eq!(
        world.read_back(0, 9)[0],
        json!({ "id": 1, "body": "aab", "likes": 7 })
    );

    world.config["transforms"][0]["model"] = "another".into();
    world.deploy(&["0 + 1|aab|7"]).unwrap();
    assert_eq!(world.embedded(), ["aab"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_that_fails_keeps_its_embeddings_for_the_next_worker() {
    let views = vec![view("t", COLUMNS, &["id", "likes"])];
    let mut world = World::new(views, config(), "");
    world.config["transforms"][0]["batch_texts"] = 100.into();
    world.in_chunk = 3000;
    let rows: Vec<_> = (0..2500).map(|id| format!("0 + {id}|a{id}|0")).collect();
    let rows: Vec<_> = rows.iter().map(String::as_str).collect();
    *world.server.service.fails_at.lock().unwrap() = Some("a2000".into());
    let Err(Error::Retryable(failure)) = world.deploy(&rows) else {
        panic!("the outage was not reported");
    };
    assert_eq!(failure.code, "embeddings-unavailable");
    assert!(world.query("TABLE t").is_empty());
    let first = world.embedded().len();
    assert!(first > 1000, "{first}");

    *world.server.service.fails_at.lock().unwrap() = None;
    world.deploy(&rows).unwrap();
    assert_eq!(first + world.embedded().len(), 2500);
    let right = "SELECT count(*) FROM t WHERE meaning = '{1,0}' AND body = 'a' || id";
    assert_eq!(world.query(right), ["2500"]);
    world.deploy(&rows).unwrap();
    assert!(world.embedded().is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_refused_transaction_is_retried_without_embedding_again() {
    let mut world = deployed(t(COLUMNS), config(), &[]);
    world.run("ALTER TABLE t ADD CONSTRAINT few CHECK (likes < 9)");
    assert_eq!(permanent(world.write(&["0 + 1|ab|9"])).0, "row-refused");
    world.run("ALTER TABLE t DROP CONSTRAINT few");
    world.write(&["0 + 1|ab|9"]).unwrap();
    assert_eq!(world.embedded(), ["ab"]);
    assert_eq!(world.query(VECTORS), ["1|{1,1}"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rejected_text_is_a_dead_letter_that_hides_the_older_row() {
    let mut world = deployed(t(COLUMNS), config(), &["0 + 1|a|0", "0 + 2|bad|0"]);
    assert_eq!(world.query(VECTORS), ["1|{1,0}"]);
    world.write(&["0 + 3|b|0", "0 + 1|bad|0"]).unwrap();
    assert_eq!(world.rejections(), [(1, "embedding-refused")]);
    assert_eq!(world.query(VECTORS), ["3|{0,1}"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_fenced_worker_embeds_nothing() {
    let mut world = deployed(t(COLUMNS), config(), &[]);
    world.run("UPDATE mz_wasm_sink SET checkpoint = 'of another'");
    assert!(matches!(
        world.write(&["0 + 1|a|0"]),
        Err(Error::Conflict(_))
    ));
    assert!(world.embedded().is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_view_that_loses_its_source_column_stops_the_sink() {
    let views = |first| vec![view("t", first, &["id"]), view("u", COLUMNS, &["id"])];
    let mut config = config();
    config["tables"]["u"] = config["tables"]["t"].clone();
    let mut world = deployed(views(COLUMNS), config, &["0 + 1|a|0"]);
    world.views = views("id integer, renamed text, likes integer");
    let (_, message) = permanent(world.deploy(&["0 + 1|b|0"]));
    assert!(message.contains("no longer has `body`"), "{message}");

    world.config["transforms"][0]["sources"] = json!(["u.body"]);
    world.deploy(&["0 + 1|b|0"]).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_transform_is_added_by_a_snapshot_and_spares_columns_with_values() {
    let mut world = deployed(t(COLUMNS), json!({}), &["0 + 1|a|0"]);
    world.config = config();
    world.start().unwrap();
    let (_, message) = permanent(world.write(&["0 + 2|b|0"]));
    assert!(message.contains("resnapshot"), "{message}");

    world.run("ALTER TABLE t ADD meaning real[] DEFAULT '{9,9}'");
    assert_eq!(permanent(world.deploy(&["0 + 1|a|0"])).0, "column-taken");
    assert_eq!(world.query(VECTORS), ["1|{9,9}"]);
    world.run("ALTER TABLE t DROP meaning");
    world.deploy(&["0 + 1|a|0"]).unwrap();
    assert_eq!(world.query(VECTORS), ["1|{1,0}"]);

    world.run("INSERT INTO mz_wasm_sink_embeddings VALUES ('test', 'h', ''), ('other', 'h', '')");
    let sink = world.sink.as_mut().unwrap();
    let checkpoint = world.checkpoint.clone();
    sink.retire(&checkpoint.unwrap(), false).unwrap();
    assert_eq!(world.query("SELECT to_regclass('t')"), ["NULL"]);
    assert_eq!(
        world.query("SELECT sink_id FROM mz_wasm_sink_embeddings"),
        ["other"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn unusable_transforms_are_refused_at_the_start() {
    let mut world = World::new(t(COLUMNS), with_pgvector(), "");
    let (_, message) = permanent(world.start());
    assert!(message.contains("CREATE EXTENSION vector"), "{message}");
    for (setting, value, advice) in [
        ("sources", json!(["title"]), "which no view has"),
        ("attribute", json!("likes"), "another `attribute`"),
        ("endpoint", json!("turbopuffer"), "https://"),
        ("api_key_secret", json!("sk/1"), "secret's name"),
    ] {
        world.config = with_pgvector();
        world.config["transforms"][0][setting] = value;
        let (_, message) = permanent(world.start());
        assert!(message.contains(advice), "{message}");
    }
    world.config = config();
    world.views = vec![view("t", COLUMNS, &[])];
    assert!(permanent(world.start()).1.contains("needs a key"));
}

#[test]
#[ignore = "needs pgvector: the step `pgvector` of `cargo xtask test` runs it"]
fn pgvector_finds_the_nearest_text() {
    let mut world = World::new(t(COLUMNS), with_pgvector(), "");
    RUNTIME.block_on(async {
        let superuser = world.database.connect_as_superuser().await.unwrap();
        let created = superuser.batch_execute("CREATE EXTENSION vector").await;
        created.unwrap();
    });
    let rows = ["0 + 1|aaab|0", "0 + 2|abbbc|0"];
    world.deploy(&rows).unwrap();
    world.run("CREATE INDEX nearest ON t USING hnsw (meaning vector_cosine_ops)");
    world.change(&["0 + 1|aaab|1", "0 + 3|bb|0"]);
    assert_eq!(world.embedded(), ["aaab", "abbbc", "bb"]);
    let nearest = "SELECT id FROM t ORDER BY meaning <=> '[0,1]' LIMIT 2";
    assert_eq!(world.query(nearest), ["3", "2"]);

    world.config["transforms"][0]["dimensions"] = 3.into();
    world.deploy(&rows).unwrap();
    assert_eq!(world.query(VECTORS), ["1|[3,1,0]", "2|[1,3,1]"]);
    world.config["transforms"][0]["dimensions"] = 3072.into();
    for method in ["hnsw", "ivfflat"] {
        world.run("DROP INDEX nearest");
        world.run(&format!(
            "CREATE INDEX nearest ON t USING {method} (meaning vector_cosine_ops)"
        ));
        let (_, message) = permanent(world.deploy(&rows));
        assert!(
            message.contains(&format!("2000 dimensions for {method} index")),
            "{message}"
        );
        assert!(
            message.contains("drop the index") && !message.contains("rows"),
            "{message}"
        );
    }
    world.run("DROP INDEX nearest");
    world.deploy(&rows).unwrap();
    assert_eq!(
        world.query("SELECT vector_dims(meaning) FROM t"),
        ["3072"; 2]
    );
    world.config["transforms"][0]["dimensions"] = 3.into();
    world.config["transforms"][0]["element"] = "f16".into();
    world.deploy(&rows).unwrap();
    world.embedded();
    world.write(&["0 + 1|aaab|2"]).unwrap();
    assert!(world.embedded().is_empty());
    let stored = "SELECT pg_typeof(meaning), meaning FROM t WHERE id = 1";
    assert_eq!(world.query(stored), ["halfvec|[3,1,0]"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_repair_restores_the_vector_with_its_text() {
    let mut world = deployed(t(COLUMNS), config(), &["0 + 1|aab|0"]);
    let original = world.query(VECTORS);
    world.run("UPDATE t SET body = 'other', meaning = '{9,9}'");
    world
        .commit_with(&world.rows(&["0 + 1|aab|0"]), Vec::new(), 0)
        .unwrap();
    assert_eq!(world.query(VECTORS), original);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn two_endpoints_with_one_model_name_share_no_vector_and_each_keeps_its_own() {
    let mut config = config();
    let mut second = config["transforms"][0].clone();
    second["attribute"] = "other".into();
    second["sources"] = json!(["likes"]);
    second["endpoint"] = "https://other.test".into();
    config["transforms"].as_array_mut().unwrap().push(second);
    config["tables"]["t"]["types"]["other"] = "real[]".into();
    let mut world = deployed(t(COLUMNS), config, &["0 + 1|7|7"]);
    assert_eq!(world.embedded(), ["7", "7"]);
    world.run("UPDATE t SET other = '{9,9}'");
    let rows = ["0 + 1|7|7", "0 + 2|a|8"];
    *world.server.service.fails_at.lock().unwrap() = Some("8".into());
    world.deploy(&rows).unwrap_err();
    *world.server.service.fails_at.lock().unwrap() = None;
    world.deploy(&rows).unwrap();
    assert_eq!(world.embedded(), ["8", "a"]);
    let first = world.query("SELECT meaning, other, length(mz_hash_other) FROM t WHERE id = 1");
    assert_eq!(first, ["{0,0}|{9,9}|32"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_repair_embeds_only_wrong_texts_and_does_so_in_its_preparation() {
    let rows = ["0 + 1|aab|0", "0 + 2|bb|0", "0 + 3|a|0"];
    let mut world = deployed(t(COLUMNS), config(), &rows);
    let all = "SELECT * FROM t WHERE id < 4 ORDER BY id";
    let embedded = world.server.service.embedded.clone();
    let original = world.query(all);
    world.run("UPDATE t SET likes = 7; UPDATE t SET body = 'x', meaning = '{9,9}' WHERE id = 2; DELETE FROM t WHERE id = 3");
    let damaged = world.query(all);
    embedded.lock().unwrap().clear();

    world.prepare(&rows, "an older checkpoint").unwrap();
    assert_eq!(world.query(all), damaged);
    world.write(&["0 + 4|new|0"]).unwrap();
    assert_eq!(*embedded.lock().unwrap(), ["bb", "a", "new"]);

    world
        .commit_with(&world.rows(&rows), Vec::new(), 0)
        .unwrap();
    assert_eq!(world.query(all), original);
    assert_eq!(embedded.lock().unwrap().len(), 3);
    assert_eq!(
        world.query("SELECT count(*) FROM mz_wasm_sink_embeddings"),
        ["0"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_repair_replaces_a_vector_of_the_wrong_length() {
    let rows = ["0 + 1|aab|0", "0 + 2|bb|0"];
    let mut world = deployed(t(COLUMNS), config(), &rows);
    let all = "SELECT * FROM t ORDER BY id";
    let original = world.query(all);
    world.run("UPDATE t SET meaning = '{9}' WHERE id = 2");
    world
        .commit_with(&world.rows(&rows), Vec::new(), 0)
        .unwrap();
    assert_eq!(world.query(all), original);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_removed_transform_leaves_no_vectors_in_live_rows() {
    let mut world = deployed(t(COLUMNS), config(), &["0 + 1|ab|0"]);
    world.config = json!({});
    world
        .swap("id integer, likes integer", &["0 + 1|0"])
        .unwrap();
    let left = "SELECT num_nonnulls(body, meaning, mz_hash_meaning) FROM t";
    assert_eq!(world.query(left), ["0"]);

    world.config = config();
    world.swap(COLUMNS, &["0 + 1|aab|0"]).unwrap();
    assert_eq!(world.query(VECTORS), ["1|{2,1}"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn texts_that_the_service_rejects_count_towards_withholding_a_snapshot() {
    let rows = |text| Vec::from_iter((0..20).map(|id| format!("0 + {id}|{text}|0")));
    let good = rows("ab");
    let mut world = deployed(
        t(COLUMNS),
        config(),
        &Vec::from_iter(good.iter().map(String::as_str)),
    );
    let bad = rows("bad");
    let (code, _) = permanent(world.deploy(&Vec::from_iter(bad.iter().map(String::as_str))));
    assert_eq!(code, "snapshot-rejected");
    assert_eq!(world.query(VECTORS).len(), 20);
}
