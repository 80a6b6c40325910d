//! The same with typed values, what readers then see, and a switch between the forms.

use std::collections::BTreeMap;
use std::path::Path;

use e2e::{Host, Kv, PATIENCE, Postgres, Redis, Search, Table, World, edited, guest};
use materialize_sim::Column;
use serde_json::{Value, json};

use super::{ROWS, assert_report, table_with};

/// Its last three columns differ between the forms.
const KEY: &str = "['n0', 'at', 'tags', 'blob']";

fn table(world: &World) -> Table {
    let column = |name, ty| Column::declared(name, ty).unwrap();
    let record = Column::exact("item", "record(n: integer,meta: jsonb?)", 2249, -1);
    let constants = [
        (column("at", "timestamptz"), "2100-02-01 15:00:00.25+00"),
        (column("tags", "text[]"), r#"{tea,"green leaf"}"#),
        (column("blob", "bytea"), r"\x6162"),
        (
            column("times", "timestamptz list"),
            r#"{"2026-02-01 15:00:00+00"}"#,
        ),
        (column("floats", "float8 list"), "{-0,NaN,1e+21,0.1}"),
        (record, r#"(1,"{""a"":[2]}")"#),
    ];
    table_with(world, &constants)
}

fn assert_typed(row: &Value) {
    assert_eq!(row["tags"], json!(["tea", "green leaf"]));
    assert_eq!(row["times"], json!(["2026-02-01T15:00:00Z"]));
    assert_eq!(row["item"], json!({ "n": 1, "meta": { "a": [2] } }));
}

/// Loads and verifies a snapshot in one form, in place of any earlier one.
async fn load(world: &World, sink: &str, config: &str, is_typed: bool) {
    let is_first = !world.file("mz-wasm-sink.toml").exists();
    let config = edited(&config.replace("'n0'", r#"["n0"]"#), r#"["n0"]"#, KEY);
    let config = if config.contains("[source]") {
        edited(
            &config,
            "[source]",
            &format!("[source]\ntyped_values = {is_typed}"),
        )
    } else {
        format!("source.typed_values = {is_typed}\n{config}")
    };
    let file = world.config_file(&config).unwrap();
    let component = guest(sink).unwrap();
    let start = |command: &str, flag: &str| {
        let arguments = [
            Path::new(command),
            &component,
            flag.as_ref(),
            "--config".as_ref(),
            &file,
        ];
        Host::start_with(&arguments.map(Path::as_os_str), &world.file("")).unwrap()
    };
    if !is_first {
        start("resnapshot", "--yes")
            .end(PATIENCE)
            .await
            .unwrap()
            .assert_clean();
    }
    let run = start("run", "--once").end(3 * PATIENCE).await.unwrap();
    let report = start("verify", "--json").end(PATIENCE).await.unwrap();
    // A primary key cannot hold both zeros.
    assert_report(
        world,
        &component,
        report,
        &run.output,
        (sink == "postgres").into(),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_switches_to_typed_jsonb_and_back() {
    let postgres = e2e::simulated(Postgres::start()).await.unwrap();
    let config = postgres.config(&[&table(&postgres.world)]).unwrap();
    let client = postgres.connect().await.unwrap();
    for is_typed in [false, true, false] {
        load(&postgres.world, "postgres", &config, is_typed).await;
        let row = client.query_one("SELECT to_json(r)::text FROM types AS r LIMIT 1", &[]);
        let row: Value = serde_json::from_str(row.await.unwrap().get(0)).unwrap();
        if is_typed {
            assert_typed(&row);
        } else {
            assert_eq!(row["item"], r#"(1,"{""a"":[2]}")"#);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn elements_become_searchable_by_type_with_opensearch() {
    let search = e2e::simulated(Search::start()).await.unwrap();
    let config = search.config(&table(&search.world)).unwrap();
    for (is_typed, expected) in [(false, "keyword"), (true, "date")] {
        load(&search.world, "opensearch", &config, is_typed).await;
        let path = format!("/{}/_mapping", search.alias);
        let indices = search
            .ask("GET", &path, &Value::Null)
            .await
            .unwrap()
            .unwrap();
        let index = indices.as_object().unwrap().values().next().unwrap();
        assert_eq!(index["mappings"]["properties"]["times"]["type"], expected);
    }
    assert_typed(&search.documents().await.unwrap().unwrap()[0]);
    for (query, expected) in [
        (json!({"term": {"tags": "green leaf"}}), ROWS),
        (json!({"term": {"tags": "green"}}), 0),
        // Strings would compare the other way in each of these.
        (
            json!({"range": {"times": {"gte": "2026-02-01T16:00:00+02:00"}}}),
            ROWS,
        ),
        (
            json!({"range": {"times": {"gte": "2026-02-01T14:00:00-02:00"}}}),
            0,
        ),
        (json!({"range": {"floats": {"gt": 9, "lt": 2e21}}}), ROWS),
    ] {
        let path = format!("/{}/_search", search.alias);
        let body = json!({"query": query, "size": 0});
        let found = search.ask("POST", &path, &body).await.unwrap().unwrap();
        assert_eq!(found["hits"]["total"]["value"], expected, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn redis_has_typed_values_under_text_keys() {
    const ROW: &str = r#"types:0:2100-02-01 15%3A00%3A00.25+00:{tea,"green leaf"}:ab"#;
    let redis = e2e::simulated(Redis::start()).await.unwrap();
    let config = redis.config(&[&table(&redis.world)]) + "views.types.expires_at = 'at'\n";
    load(&redis.world, "redis", &config, true).await;
    let row: String = redis.nodes[0].query(&["GET", ROW]).await.unwrap();
    let row: Value = serde_json::from_str(&row).unwrap();
    assert_typed(&row);
    assert_eq!(row["blob"], "YWI=");

    load(&redis.world, "redis", &(config + "format = 'hash'"), true).await;
    let fields: Vec<String> = redis.nodes[0]
        .query(&["HMGET", ROW, "at", "tags", "blob"])
        .await
        .unwrap();
    assert_eq!(
        fields,
        ["2100-02-01T15:00:00.25Z", r#"["tea","green leaf"]"#, "ab"]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_key_with_array_bounds_is_repaired_or_reported() {
    const ROW: &str = "t:[0:1]={7,8}";
    let redis = e2e::simulated(Redis::start()).await.unwrap();
    let control = redis.world.control().unwrap();
    let node = &redis.nodes[0];
    let columns =
        [("k", "int[]"), ("v", "jsonb")].map(|(name, ty)| Column::declared(name, ty).unwrap());
    control
        .create_table("t", columns.into(), Some(3_600_000))
        .unwrap();
    let row = ["[0:1]={7,8}", "1"].map(|value| Some(value.into()));
    control.apply("t", vec![(row.into(), 1)]).unwrap();
    let table = Table {
        name: "t".into(),
        columns: vec!["k".into(), "v".into()],
    };
    let config = redis.config(&[&table]);
    let expect = async |command: &str, code, text: &str| {
        let output = redis.ends(command, &config, code).await.unwrap();
        assert!(output.contains(text), "{output}");
    };
    // Redis stores `jsonb` alike in both forms.
    expect("check", 0, "gets \"k\" in Materialize's text form").await;
    expect("run --typed-values --once", 0, "").await;
    let stored = node.cli(&["GET", ROW]).await.unwrap();
    assert_eq!(node.cli(&["DEL", ROW]).await.unwrap(), "1");
    let repair = "verify --typed-values --repair --yes";
    expect(repair, 0, "1 row was rewritten").await;
    assert_eq!(node.cli(&["GET", ROW]).await.unwrap(), stored);

    node.cli(&["SET", "t:[0:0]={9}", r#"{"k":[9],"v":1}"#])
        .await
        .unwrap();
    expect(repair, 1, "use `mz-wasm-sink resnapshot").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn redis_streams_has_typed_rows() {
    let redis = e2e::simulated(Redis::start()).await.unwrap();
    let config = edited(
        &redis.config(&[&table(&redis.world)]),
        "builtin:redis",
        "builtin:redis-streams",
    );
    redis
        .ends("run --typed-values --once", &config, 0)
        .await
        .unwrap();
    let entries: Vec<(String, BTreeMap<String, String>)> = redis.nodes[0]
        .query(&["XRANGE", "types", "-", "+"])
        .await
        .unwrap();
    assert_eq!(entries.len() as u64, ROWS);
    for (_, fields) in entries {
        assert_typed(&serde_json::from_str(&fields["row"]).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_example_has_typed_rows_under_text_keys() {
    let kv = Kv::with(e2e::simulated(World::start()).await.unwrap(), "kv-rust")
        .await
        .unwrap();
    load(
        &kv.world,
        "kv-rust",
        &kv.config(&table(&kv.world)).unwrap(),
        true,
    )
    .await;
    let stored = kv.stored().unwrap().unwrap();
    let (key, row) = stored.texts("types").next().unwrap();
    assert!(
        key.ends_with(r#"15:00:00.25+00","{tea,\"green leaf\"}","\\x6162"]"#),
        "{key}"
    );
    assert_typed(&serde_json::from_str(row).unwrap());
}
