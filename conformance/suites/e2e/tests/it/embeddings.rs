//! Sinks with an embeddings service, in the sandbox.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use e2e::{API_KEY, API_KEY_VARIABLE, Host, PATIENCE, Postgres, Search, World, guest};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Notify;

/// The first request for this text gets no response.
const STALLS_AT: &str = "1400";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_worker_killed_while_it_waits_for_the_service_holds_no_lock_and_loses_no_embedding() {
    let embedded = Arc::new(AtomicUsize::new(0));
    let stalled = Arc::new(Notify::new());
    let count = embedded.clone();
    let stall = stalled.clone();
    let stalls = Arc::new(AtomicUsize::new(0));
    let embed = async move |Json(request): Json<Value>| {
        let texts: Vec<String> = serde_json::from_value(request["input"].clone()).unwrap();
        if texts.iter().any(|text| text == STALLS_AT) && stalls.fetch_add(1, Relaxed) == 0 {
            stall.notify_one();
            std::future::pending::<()>().await;
        }
        count.fetch_add(texts.len(), Relaxed);
        let item = |(index, text): (usize, &String)| json!({ "index": index, "embedding": [text.parse::<f32>().unwrap(), 0.5] });
        Json(json!({ "data": texts.iter().enumerate().map(item).collect::<Vec<_>>() }))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(embed))).into_future());

    let postgres = Postgres::start().await.unwrap();
    let columns = [("k", "int"), ("v", "text"), ("n", "int")];
    let table = postgres.world.table(&columns).await.unwrap();
    let name = &table.name;
    let rows: Vec<_> = (0..1500).map(|k| format!("({k}, '{k}', 0)")).collect();
    let insert = format!("INSERT INTO {name} VALUES {}", rows.join(", "));
    postgres.world.sql(&[&insert]).await.unwrap();
    let config = postgres.config(&[&table]).unwrap()
        + &format!(
            "tables.{name}.types.meaning = 'real[]'\n\
             [[sink.transforms]]\nattribute = 'meaning'\nsources = ['v']\n\
             endpoint = '{url}'\nmodel = 'any'\ndimensions = 2\n\
             [grants]\nhttp = ['{url}']\n"
        );
    let mut host = postgres.host_with(&config).unwrap();
    let waited = tokio::time::timeout(PATIENCE, stalled.notified()).await;
    assert!(waited.is_ok(), "{}", host.output());
    let reader = postgres.connect().await.unwrap();
    let lock = format!("BEGIN; LOCK {name}, mz_wasm_sink NOWAIT; COMMIT");
    let count = async |from: &str| -> usize {
        let row = reader
            .query_one(&format!("SELECT count(*) FROM {from}"), &[])
            .await;
        row.unwrap().get::<_, i64>(0) as usize
    };
    // The other requests do not wait for the stalled one.
    host.until("the other embeddings", async |_| {
        count("mz_wasm_sink_embeddings").await >= 1500 - 128
    })
    .await;
    reader.batch_execute(&lock).await.unwrap();
    host.kill_9().unwrap();

    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let total = embedded.load(Relaxed);
    assert_eq!(total, 1500);
    let updates = ["n = 1", "v = '7777' WHERE k = 3"].map(|set| format!("UPDATE {name} SET {set}"));
    postgres
        .world
        .sql(&[&updates[0], &updates[1]])
        .await
        .unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    assert_eq!(embedded.load(Relaxed), total + 1);
    let right = format!("{name} WHERE meaning = ARRAY[v::real, 0.5]::real[]");
    assert_eq!(count(&right).await, 1500);
    assert_eq!(count("mz_wasm_sink_embeddings").await, 0);
}

fn transform(endpoint: &str, dimensions: u32) -> String {
    format!(
        "[[sink.transforms]]\nattribute = 'meaning'\nsources = ['v']\n\
         endpoint = '{endpoint}'\nmodel = 'any'\ndimensions = {dimensions}\n"
    )
}

async fn check(world: &World, sink: &str, config: &str, error: Option<&str>) {
    let component = guest(sink).unwrap();
    let config = world.config_file(config).unwrap();
    let arguments = [
        "check".as_ref(),
        component.as_os_str(),
        "--config".as_ref(),
        config.as_os_str(),
    ];
    let host = Host::start_with(&arguments, config.parent().unwrap()).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(error.is_some().into()), "{}", ended.output);
    assert!(
        error.is_none_or(|error| ended.says(error)),
        "{}",
        ended.output
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn check_embeds_a_test_text_with_the_key_in_its_configured_header() {
    let azure = async |headers: HeaderMap| {
        let has_key = headers.get("api-key").is_some_and(|key| key == API_KEY);
        if !has_key || headers.contains_key("authorization") {
            return Err(StatusCode::UNAUTHORIZED);
        }
        Ok(Json(json!({ "data": [{ "embedding": [1, 0] }] })))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(azure))).into_future());

    let search = Search::emulated().await.unwrap();
    let world = &search.world;
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    for (sink, config) in [
        ("opensearch", search.config(&table)),
        ("turbopuffer", world.config(&table)),
    ] {
        let config = format!(
            "{}\n{}api_key_secret = 'azure'\n\
             [secrets.azure]\nenv = '{API_KEY_VARIABLE}'\nhosts = ['{url}']\n",
            e2e::edited(&config.unwrap(), "http = [", &format!("http = ['{url}', ")),
            transform(&url, 2)
        );
        check(world, sink, &config, Some("api-key")).await;
        let config = config + "header = 'api-key'\ntemplate = '{}'";
        check(world, sink, &config, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_changed_endpoint_warns_until_it_is_accepted_or_everything_is_embedded_again() {
    let embedded = Arc::new(AtomicUsize::new(0));
    let count = embedded.clone();
    let embed = async move |Json(request): Json<Value>| {
        assert_eq!(request["model"], "any");
        count.fetch_add((request["input"][0] == "row").into(), Relaxed);
        Json(json!({ "data": [{ "embedding": [1, 0] }] }))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(post(embed))).into_future());

    let search = Search::emulated().await.unwrap();
    let world = &search.world;
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    world
        .sql(&[&format!("INSERT INTO {} VALUES (1, 'row')", table.name)])
        .await
        .unwrap();
    let base = e2e::edited(
        &search.config(&table).unwrap(),
        "http = [",
        &format!("http = ['{url}', "),
    );
    for (command, path, model, warns, texts) in [
        ("run --once", "a", "'any'", false, 1),
        ("resnapshot --yes", "b", "'any'", false, 0),
        ("run --once", "b", "'any'", true, 0),
        ("check", "b", "'any'", true, 0),
        ("checkpoint accept-endpoint --yes", "b", "'any'", false, 0),
        ("check", "b", "'any'", false, 0),
        ("resnapshot --yes", "c", "'any#revision=2'", false, 0),
        ("run --once", "c", "'any#revision=2'", false, 1),
    ] {
        let transform = e2e::edited(&transform(&format!("{url}/{path}"), 2), "'any'", model);
        let config = world.config_file(&format!("{base}\n{transform}")).unwrap();
        let component = guest("opensearch").unwrap();
        let mut arguments = Vec::from_iter(command.split(' ').map(std::ffi::OsStr::new));
        arguments.extend([
            component.as_os_str(),
            "--config".as_ref(),
            config.as_os_str(),
        ]);
        let host = Host::start_with(&arguments, config.parent().unwrap()).unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        let found = (
            ended.code,
            ended.says("#revision=2"),
            embedded.swap(0, Relaxed),
        );
        assert_eq!(
            found,
            (Some(0), warns, texts),
            "{command}: {}",
            ended.output
        );
    }
}

/// Returns the process and its URL, once it has loaded the model.
async fn start_llama_cpp() -> (tokio::process::Child, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    drop(listener);
    let mut server = tokio::process::Command::new(std::env::var_os("LLAMA_SERVER").unwrap())
        .args(["--embeddings", "--threads", "1", "--port", &port, "--model"])
        .arg(std::env::var_os("LLAMA_MODEL").unwrap())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let url = format!("http://127.0.0.1:{port}");
    e2e::until("llama.cpp to load its model", async || {
        assert_eq!(server.try_wait().unwrap(), None);
        let health = reqwest::get(format!("{url}/health")).await;
        health.is_ok_and(|response| response.status() == 200)
    })
    .await;
    (server, url)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs llama.cpp: the step `embeddings` of `cargo xtask test` runs it"]
async fn llama_cpp_finds_the_nearest_text_and_an_overlong_one_is_a_dead_letter() {
    let postgres = Postgres::start().await.unwrap();
    let (_server, url) = start_llama_cpp().await;
    let world = &postgres.world;
    let endpoint = format!("{url}/v1/embeddings");
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let name = &table.name;
    let overlong = "word ".repeat(3000);
    let insert = format!(
        "INSERT INTO {name} VALUES (1, 'Waterproof hiking boots'), (2, 'Espresso machine'), \
         (3, '{overlong}'), (4, 'Acoustic guitar'), (5, 'Dry food for puppies')"
    );
    world.sql(&[&insert]).await.unwrap();
    let config = |dimensions| {
        format!(
            "{}tables.{name}.types.meaning = 'real[]'\n{}[grants]\nhttp = ['{url}']\n",
            postgres.config(&[&table]).unwrap(),
            transform(&endpoint, dimensions)
        )
    };
    check(world, "postgres", &config(768), Some("384 dimensions")).await;

    let mut host = postgres.host_with(&config(384)).unwrap();
    let reader = postgres.connect().await.unwrap();
    let all = format!("SELECT k FROM {name}");
    host.until("four rows", async |_| {
        reader.query(&all, &[]).await.unwrap_or_default().len() == 4
    })
    .await;
    host.terminate().unwrap();
    assert_eq!(host.end(PATIENCE).await.unwrap().code, Some(0));
    let letters = std::fs::read_to_string(world.file("dead-letters.jsonl")).unwrap();
    assert!(
        letters.contains("returned 500") && letters.contains(&overlong),
        "{letters}"
    );

    // The vectors have length 1, so the dot product is the cosine.
    let nearest = format!(
        "{all} ORDER BY (SELECT sum(a::float8 * b) FROM unnest(meaning, $1::real[]) AS u (a, b)) DESC LIMIT 1"
    );
    for (question, key) in [
        ("mountain footwear", 1),
        ("making coffee", 2),
        ("a musical instrument", 4),
        ("feeding my dog", 5),
    ] {
        let request = reqwest::Client::new().post(&endpoint);
        let response = request.json(&json!({ "input": question })).send().await;
        let mut body: Value = response.unwrap().json().await.unwrap();
        let vector: Vec<f32> = serde_json::from_value(body["data"][0]["embedding"].take()).unwrap();
        let found = reader.query_one(&nearest, &[&vector]).await.unwrap();
        assert_eq!(found.get::<_, i32>(0), key, "{question}");
    }
}
