//! The turbopuffer sink with typed values: its guide, and `verify` of rounded attributes.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::ffi::OsStr;

use e2e::{API_KEY, API_KEY_VARIABLE, Ended, Host, PATIENCE, World, edited};
use official_clients::Language;
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../../sinks/turbopuffer/GUIDE.md");
const READERS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../sinks/turbopuffer/readers/python"
);

fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .collect()
}

async fn run(world: &World, config: &str, command: &str) -> Ended {
    let file = world.file("mz-wasm-sink.toml");
    std::fs::write(&file, config).unwrap();
    let folder = file.parent().unwrap();
    let arguments: Vec<_> = command.split_whitespace().map(OsStr::new).collect();
    let variables = [
        ("MATERIALIZE_URL", world.url()),
        ("OPENAI_API_KEY", API_KEY),
    ];
    let host = Host::start_from(folder, &arguments, folder, &variables).unwrap();
    host.end(PATIENCE).await.unwrap()
}

/// The simulator cannot compute the view of chunks, so it gets PostgreSQL's result as a table.
async fn create_views(world: &World) {
    let [docs, chunks] = blocks(GUIDE, "sql").try_into().unwrap();
    world
        .sql(&Vec::from_iter(docs.split_terminator(";\n")))
        .await
        .unwrap();
    let database = postgres_server::database().await.unwrap();
    let postgres = database.connect().await.unwrap();
    let long = "INSERT INTO docs (tenant_id, id, body) \
                SELECT 'long', n, repeat('é', n) FROM unnest(ARRAY[0, 1000, 1001, 2500]) n;";
    postgres
        .batch_execute(&[docs, long, chunks].concat())
        .await
        .unwrap();
    let select = async |sql: &str| -> String { postgres.query_one(sql, &[]).await.unwrap().get(0) };
    let spans = "SELECT string_agg(format('%s:%s+%s', id, chunk_start, length(passage)), ' ' \
                 ORDER BY id, chunk_start) FROM chunks WHERE tenant_id = 'long'";
    assert_eq!(
        select(spans).await,
        "1000:1+1000 1001:1+1000 1001:801+201 2500:1+1000 2500:801+1000 2500:1601+900"
    );
    let create = "CREATE TABLE chunks \
                  (tenant_id text, id int, chunk_start int, title text, allowed_users uuid[], passage text)";
    let insert = "SELECT 'INSERT INTO chunks VALUES ' || string_agg(format('(%L, %s, %s, %L, %L, %L)', \
                  tenant_id, id, chunk_start, title, allowed_users, passage), ', ') FROM chunks";
    world.sql(&[create, &select(insert).await]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and the vendors' clients"]
async fn the_search_guide_works() {
    let options = materialize_sim::Options {
        stock: true,
        ..Default::default()
    };
    let world = World::simulated(options).await.unwrap();
    create_views(&world).await;
    let guide = GUIDE.replace("http://127.0.0.1:7070", &world.turbopuffer.url());
    let config = blocks(&guide, "toml")[0];
    for line in blocks(&guide, "sh")[0].lines() {
        let command = line
            .strip_prefix("mz-wasm-sink ")
            .unwrap()
            .split('#')
            .next()
            .unwrap();
        let ended = run(&world, config, command).await;
        assert_eq!(ended.code, Some(0), "{command}: {}", ended.output);
        if command == "check" {
            for columns in ["`price`", "`created`", "`tags`, `allowed_users`"] {
                assert!(
                    ended.says(&format!("narrower than {columns}")),
                    "{}",
                    ended.output
                );
            }
        }
    }

    let program = blocks(&guide, "python").concat();
    let environment = [
        ("PYTHONPATH", READERS),
        ("PYTHONDONTWRITEBYTECODE", "1"),
        (API_KEY_VARIABLE, API_KEY),
        ("OPENAI_API_KEY", API_KEY),
    ];
    tokio::task::block_in_place(|| Language::Python.run(&program, &environment)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_compares_each_attribute_after_its_rounding() {
    const TIME: &str = "1969-12-31 23:59:59.123456+00";
    let times = format!("{{\"{TIME}\"}}");
    // A column, its type and value, and a slightly different attribute.
    let cases = [
        (
            "price",
            "numeric",
            "0.12345678901234567890123",
            json!(0.123_456_789_012_345),
        ),
        (
            "prices",
            "numeric[]",
            "{5,0.12345678901234567890123}",
            json!([5, 0.1]),
        ),
        (
            "created",
            "timestamptz",
            TIME,
            json!("1969-12-31T23:59:59.124Z"),
        ),
        (
            "times",
            "timestamptz[]",
            &times,
            json!(["1969-12-31T23:59:59.124Z"]),
        ),
        (
            "expiry",
            "date",
            "9999-12-31",
            json!("9999-12-31T01:00:00Z"),
        ),
        ("holidays", "date[]", "{2026-02-01}", json!(["2026-02-02"])),
        (
            "counts",
            "bigint[]",
            "{9007199254740993}",
            json!([1_u64 << 53]),
        ),
        ("weights", "real[]", "{0.1,2}", json!([0.1])),
        (
            "tags",
            "text[]",
            "{\"NULL\",\"a b\"}",
            json!(["a b", "NULL"]),
        ),
        (
            "meta",
            "jsonb",
            "{\"a\":0.12345678901234567890123}",
            json!("{\"a\":0.12345678901234568}"),
        ),
        ("grid", "int list list", "{{1},{NULL}}", json!("[[1],[]]")),
        ("half", "real[]", "{0.1,-0.00000001}", json!([0.1001, 0])),
        ("image", "bytea", "\\x00ff", json!("AAA=")),
        (
            "place",
            "float8[]",
            "{0.123456789012,1}",
            json!([0.1234, 1]),
        ),
    ];
    let world = World::start().await.unwrap();
    let key = [("k", "timestamptz"), ("n", "int"), ("path", "text[]")];
    let columns = key
        .into_iter()
        .chain(cases.iter().map(|case| (case.0, case.1)));
    let table = world.table(&Vec::from_iter(columns)).await.unwrap();
    let values = Vec::from_iter(cases.iter().map(|case| case.2)).join("', '");
    let rows = (0..cases.len()).map(|n| format!("('{TIME}', {n}, '{{a,b}}', '{values}')"));
    let insert = format!(
        "INSERT INTO {} VALUES {}",
        table.name,
        Vec::from_iter(rows).join(", ")
    );
    world.sql(&[&insert]).await.unwrap();
    let config = world.config(&table).unwrap()
        + "vectors.place.dimensions = 2\nvectors.half = { dimensions = 2, element = 'f16' }\n";
    let config = edited(
        &config,
        "key = [\"k\"]",
        "key = ['k', 'n', 'path']\ntyped_values = true",
    );
    let config = edited(
        &config,
        "[component]",
        "[component]\nfile = 'builtin:turbopuffer'",
    );
    for command in ["run --once", "verify"] {
        let ended = run(&world, &config, command).await;
        assert_eq!(ended.code, Some(0), "{command}: {}", ended.output);
    }

    let namespace = world.target.committed().await.unwrap().unwrap().namespace;
    let url = format!("{}/v2/namespaces/{namespace}", world.turbopuffer.url());
    let client = reqwest::Client::new();
    let post = async |path: &str, body: Value| -> Value {
        let request = client
            .post(format!("{url}{path}"))
            .bearer_auth(API_KEY)
            .json(&body);
        let response = request.send().await.unwrap().error_for_status().unwrap();
        response.json().await.unwrap()
    };
    let mut found = post(
        "/query",
        json!({ "limit": 100, "include_attributes": true }),
    )
    .await;
    for (row, (column, _, _, other)) in cases.iter().enumerate() {
        found["rows"][row][column] = other.clone();
    }
    post("", json!({ "upsert_rows": found["rows"] })).await;
    let ended = run(&world, &config, "verify --json").await;
    let report: String = ended.output.split_whitespace().collect();
    assert!(
        report.contains(&format!("\"different\":{}", cases.len())),
        "{}",
        ended.output
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_char_tenant_is_routed_without_its_padding_across_a_restart() {
    const ACME: &str = "822b33ad87c148a0a20a5ba7cd5ebcaa";
    let world = World::start().await.unwrap();
    let table = world
        .table(&[("k", "char(6)"), ("v", "int")])
        .await
        .unwrap();
    let config = edited(
        &world.config(&table).unwrap(),
        "namespace = \"e2e\"",
        "namespace = 'e2e-{k}'",
    );
    let config = edited(
        &config,
        "[component]",
        "[component]\nfile = 'builtin:turbopuffer'",
    );
    for (change, v) in [
        ("INSERT INTO $t VALUES ('acme  ', 1)", 1),
        ("UPDATE $t SET v = 2", 2),
    ] {
        world
            .sql(&[&change.replace("$t", &table.name)])
            .await
            .unwrap();
        run(&world, &config, "run --once").await.assert_clean();
        let active = world.target.committed().await.unwrap().unwrap().namespace;
        let url = format!(
            "{}/v2/namespaces/{active}-{ACME}/query",
            world.turbopuffer.url()
        );
        let request = reqwest::Client::new().post(url).bearer_auth(API_KEY);
        let response = request
            .json(&json!({ "limit": 9, "include_attributes": true }))
            .send()
            .await
            .unwrap();
        let found: Value = response.json().await.unwrap();
        let row = &found["rows"][0];
        assert_eq!(json!([row["k"], row["v"]]), json!(["acme  ", v]), "{found}");
    }
}

/// The component parses most numbers with SIMD instructions, which the sink's native tests cannot run.
#[tokio::test(flavor = "multi_thread")]
async fn vectors_keep_the_exact_bits_of_every_number() {
    const DIMENSIONS: usize = 500;
    let spread = (0..1500_u32).map(|n| {
        let fraction = f64::from(n.wrapping_mul(0x9e37_79b9)) / f64::from(u32::MAX);
        format!("{fraction:.*}", 1 + n as usize % 15)
    });
    // An `f64` rounds each of these to a point halfway between two `f32` values.
    let ties = (0..100_000).filter_map(|n| {
        let tie = 0.5 + (f64::from(n) + 0.5) / f64::from(1 << 24);
        Some(format!("{tie:.13}")).filter(|text| text.parse() == Ok(tie))
    });
    let others = "0 1 1.5 10.25 0.5 1e-7 1.25e-30 0.0000000000001 0.9999999999999".split(' ');
    let texts = others.map(String::from).chain(ties).chain(spread);
    let texts = Vec::from_iter(texts.flat_map(|text| [format!("-{text}"), text]));
    let vectors = Vec::from_iter(texts.chunks_exact(DIMENSIONS));

    let world = World::start().await.unwrap();
    let columns = [("k", "int"), ("v", "float8[]")];
    let table = world.table(&columns).await.unwrap();
    for (k, vector) in vectors.iter().enumerate() {
        let name = &table.name;
        let vector = vector.join(",");
        let insert = format!("INSERT INTO {name} VALUES ({k}, '{{{vector}}}')");
        world.sql(&[&insert]).await.unwrap();
    }
    let config = world.config(&table).unwrap() + &format!("vectors.v.dimensions = {DIMENSIONS}\n");
    let config = edited(
        &config,
        "[component]",
        "[component]\nfile = 'builtin:turbopuffer'",
    );
    run(&world, &config, "run --once").await.assert_clean();

    let namespace = world.target.committed().await.unwrap().unwrap().namespace;
    let url = format!("{}/v2/namespaces/{namespace}", world.turbopuffer.url());
    let request = reqwest::Client::new().post(url + "/query");
    let query = json!({ "limit": 100, "include_attributes": true });
    let response = request.bearer_auth(API_KEY).json(&query).send().await;
    let found: Value = response.unwrap().json().await.unwrap();
    let rows = found["rows"].as_array().unwrap();
    assert_eq!(rows.len(), vectors.len());
    for (row, texts) in rows.iter().zip(vectors) {
        for (at, text) in texts.iter().enumerate() {
            let stored = row["v"][at].as_f64().unwrap() as f32;
            let expected: f32 = text.parse().unwrap();
            assert_eq!(stored.to_bits(), expected.to_bits(), "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rounded_value_is_stored_exactly_too_and_a_repair_adds_it_to_older_documents() {
    let world = World::start().await.unwrap();
    let columns = [
        ("k", "int"),
        ("n", "numeric"),
        ("ns", "numeric[]"),
        ("at", "timestamp"),
    ];
    let table = world.table(&columns).await.unwrap();
    let insert = format!(
        "INSERT INTO {} VALUES (1, '9007199254740993', '{{1,9007199254740993}}', '2026-02-01 00:00:00.000001'), \
         (2, '9.5', '{{9007199254740992}}', '2026-02-01 00:00:00.25'), (3, NULL, NULL, NULL)",
        table.name
    );
    world.sql(&[&insert]).await.unwrap();
    let config = world.config(&table).unwrap();
    let config = edited(&config, "key = [\"k\"]", "key = ['k']\ntyped_values = true");
    let config = edited(
        &config,
        "[component]",
        "[component]\nfile = 'builtin:turbopuffer'",
    );
    run(&world, &config, "run --once").await.assert_clean();
    run(&world, &config, "verify").await.assert_clean();

    let namespace = world.target.committed().await.unwrap().unwrap().namespace;
    let post = async |path: &str, body: Value| -> Value {
        let url = format!(
            "{}/v2/namespaces/{namespace}{path}",
            world.turbopuffer.url()
        );
        let request = reqwest::Client::new().post(url).bearer_auth(API_KEY);
        let response = request.json(&body).send().await.unwrap();
        response.error_for_status().unwrap().json().await.unwrap()
    };
    let exact_values = async || {
        let names = ["mz_exact_n", "mz_exact_ns", "mz_exact_at"];
        let query = json!({ "rank_by": ["id", "asc"], "limit": 9, "include_attributes": names });
        post("/query", query).await["rows"].take()
    };
    let expected = json!([
        {
            "id": "1",
            "mz_exact_n": "9007199254740993",
            "mz_exact_ns": ["1", "9007199254740993"],
            "mz_exact_at": "2026-02-01T00:00:00.000001",
        },
        { "id": "2" },
        { "id": "3" },
    ]);
    assert_eq!(exact_values().await, expected);
    for damage in [
        json!({ "id": "1", "mz_exact_n": null }),
        json!({ "id": "1", "mz_exact_n": "9007199254740992" }),
        json!({ "id": "1", "n": 7 }),
    ] {
        post("", json!({ "patch_rows": [damage] })).await;
        assert_eq!(
            run(&world, &config, "verify").await.code,
            Some(1),
            "{damage}"
        );
        run(&world, &config, "verify --repair --yes").await;
        run(&world, &config, "verify").await.assert_clean();
        assert_eq!(exact_values().await, expected);
    }
}
