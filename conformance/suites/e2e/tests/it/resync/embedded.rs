//! Every worker has a store for dead letters, or fails the write of a row that it would lose.

use mz_sink_runtime::{ComponentPlace, Worker, WorkerContext, dead_letters, load};

use super::{FAST, ORDERS, Site};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_program_that_embeds_the_runtime_has_the_dead_letters_of_run() {
    let site = Site::new().await;
    // This program cannot compile a component, so it needs one from the cache.
    let webhook = e2e::guest("webhook").unwrap();
    let cache = serde_json::json!(e2e::cache(&webhook).unwrap());
    let cache = format!("component.cache_dir = {cache}");
    let url = format!("materialize.url = '{}'", site.world.url());
    site.configure_webhook(&["version = 2", &cache, &url]);
    site.refuse_bad(413);
    site.insert_rows("(7, 'bad')").await;

    let component = ComponentPlace::File(webhook);
    let path = site.directory.join(load::CONFIG_FILE);
    let mut config = load::config(&component, Some(&path)).unwrap();
    // The tests' other processes get this directory from their environment.
    config.provenance.state_directory = Some(site.world.file("user-state/mz-wasm-sink"));
    let worker = Worker::prepare(&component, config.clone(), WorkerContext::default());
    let worker = worker.await.unwrap();
    let progress = worker.progress();
    let (stop, shutdown) = tokio::sync::watch::channel(false);
    let running = tokio::spawn(worker.run(shutdown));
    let is_committed = async || progress.snapshot().rows_committed > 0;
    e2e::until("a commit", is_committed).await;
    stop.send(true).unwrap();
    running.await.unwrap().unwrap();

    assert_eq!(site.kept_values("").await, ["bad"]);
    assert_eq!(dead_letters::summarize(&config).unwrap().unwrap().stored, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_sink_without_a_writable_state_directory_stops_at_a_row_that_it_would_lose() {
    let site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let text = format!(
        "version = 2\nsink_id = 's'\ncomponent.file = 'builtin:postgres'\nsource.object = '{ORDERS}'\n\
         source.key = ['k']\npostgres.main.url = '{}'\nsink.on_violation = 'reject'\n{FAST}",
        database.url()
    );
    std::fs::write(site.directory.join(load::CONFIG_FILE), text).unwrap();
    let obstacle = site.world.file("not-a-directory");
    std::fs::write(&obstacle, "").unwrap();
    let run = async |line: &str| {
        let host = site.start_with(line, &[("XDG_STATE_HOME", obstacle.to_str().unwrap())]);
        host.end(e2e::PATIENCE).await.unwrap()
    };
    // A second snapshot would store the duplicate as a dead letter, which fails `--once`.
    site.control.set_retention(ORDERS, 3_600_000).unwrap();
    // A duplicated key loses no row of a keyed target.
    site.duplicate_key().await;
    let ended = run("run --once").await;
    assert_eq!(ended.code, Some(0), "{}", ended.output);

    let client = database.connect().await.unwrap();
    let constraint = "ALTER TABLE orders ADD CHECK (v <> 'bad')";
    client.batch_execute(constraint).await.unwrap();
    site.insert_rows("(7, 'bad')").await;
    let ended = run("run --once").await;
    assert_ne!(ended.code, Some(0), "{}", ended.output);
    assert!(
        ended.output.contains("set dead_letter.path"),
        "{}",
        ended.output
    );

    let ended = run("run --once --set dead_letter.path=letters.jsonl").await;
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    assert_eq!(site.kept_values(" --file letters.jsonl").await, ["bad"]);
}
