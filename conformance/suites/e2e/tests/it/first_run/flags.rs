//! Components that are not built in, and the flags that stand in for a file.

use std::fs;

use e2e::PATIENCE;

use super::{CONFIG, Shell};

impl Shell {
    fn copy_component(&self, name: &str) {
        let file = self.directory.path().join("sink.wasm");
        let component = e2e::guest(name).unwrap();
        e2e::cache(&component).unwrap();
        fs::copy(component, file).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_readme_runs_a_component_in_an_empty_folder() {
    let shell = Shell::new().await;
    let statements = [
        "CREATE TABLE items (id int, name text)",
        "INSERT INTO items VALUES (1, 'tea')",
    ];
    shell.world.sql(&statements).await.unwrap();
    shell.copy_component("minimal-typescript");
    let store = kv_sim::Server::start(Default::default()).await.unwrap();
    let mut lines = include_str!("../../../../../../README.md").lines();
    let command = lines
        .find_map(|line| {
            line.strip_prefix("mz-wasm-sink ")
                .filter(|command| command.starts_with("run sink.wasm "))
        })
        .unwrap();
    let mut host = shell.start(&command.replace("http://127.0.0.1:7070", &store.url()));
    host.until("the row", async |_| {
        store.contents("items").is_some_and(|contents| {
            contents
                .values
                .values()
                .any(|row| row.get().contains("\"tea\""))
        })
    })
    .await;
    host.terminate().unwrap();
    let grant = format!("grant    {}/HIDDEN\n", store.url());
    let output = host.end(PATIENCE).await.unwrap().assert_clean();
    for part in [&grant, "items-my-sink-", "--set source.key_check=trust"] {
        assert!(output.contains(part), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn check_calls_list_and_fails_only_on_refused_credentials() {
    let shell = Shell::new().await;
    shell.copy_component("minimal-typescript");
    let store = kv_sim::Server::start(Default::default()).await.unwrap();
    let check = format!(
        "check sink.wasm --from totals --to {}/stores/s",
        store.url()
    );
    for (status, exit_code, says) in [
        (404, 0, "the sink can list"),
        (400, 0, "`list` failed with http-400"),
        (401, 1, "http-401"),
    ] {
        store.clear_faults();
        store.add_faults([kv_sim::FaultRule {
            method: Some("GET".into()),
            times: u64::MAX,
            ..kv_sim::FaultRule::next_change(kv_sim::Fault::Status {
                code: status,
                retry_after_s: None,
            })
        }]);
        shell.expect(&check, exit_code, says).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_killed_component_continues_after_a_rebuild_from_the_file_of_init() {
    let shell = Shell::new().await;
    shell.copy_component("kv-rust");
    let store = kv_sim::Server::start(Default::default()).await.unwrap();
    shell
        .expect("run sink.wasm", 2, "--from OBJECT --to URL")
        .await;
    shell
        .expect("example-config sink.wasm", 0, "[sink]\nurl = ")
        .await;
    shell.write("empty.toml", "");
    let output = shell.expect("run sink.wasm -c empty.toml", 2, "").await;
    for setting in [
        "sink_id",
        "source.object",
        "grants.http",
        "sink.url",
        "sink.store",
    ] {
        assert!(
            output.contains(&format!("{setting}: is missing (")),
            "{output}"
        );
    }
    let sink = format!(
        "sink.wasm --from orders --from totals --key orders=id --to {}",
        store.url()
    );
    shell
        .expect(&format!("init {sink}"), 2, "--set sink.store=")
        .await;

    let sink = format!("{sink} --set sink.store=1");
    let mut host = shell.start(&format!("run {sink}"));
    shell.await_commit(&sink, &mut host).await;
    host.kill_9().unwrap();
    // A custom section changes the digest.
    let file = shell.directory.path().join("sink.wasm");
    fs::write(
        &file,
        [fs::read(&file).unwrap(), vec![0, 2, 1, b'2']].concat(),
    )
    .unwrap();
    shell
        .expect(&format!("init {sink}"), 0, "--set source.key_check=trust")
        .await;
    shell.expect("checkpoint show", 0, "totals").await;
    shell.expect("run --once", 0, "").await;
    shell.expect("verify", 0, "").await;

    // Other commands see the flags of a process that runs a file.
    let mut host = shell.start("run --set sink.store=2 --sink-id second");
    shell.await_commit("second", &mut host).await;
    assert!(store.contents("2").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_sink_gets_a_checkpoint_and_a_bearer_token() {
    let mut shell = Shell::new().await;
    shell.copy_component("webhook");
    shell.variables.push(("API_TOKEN", "hunter2hunter2"));
    let receiver = event_receiver::Server::start().await.unwrap();
    let line = format!(
        r#"run sink.wasm --once --from totals --to {} --secret token=API_TOKEN --set sink.headers.authorization="Bearer\u0020{{{{secret:token}}}}""#,
        receiver.url()
    );
    for _ in 0..2 {
        let output = shell.expect(&line, 0, "token, sent only to").await;
        assert!(!output.contains("hunter2"), "{output}");
        let received = receiver.received();
        assert_eq!(received.len(), 1);
        assert_eq!(received[0].header("authorization"), "Bearer hunter2hunter2");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_database_url_becomes_a_connection_and_a_second_table_needs_its_own_id() {
    let shell = Shell::new().await;
    shell.copy_component("postgres");
    let database = postgres_server::database().await.unwrap();
    let first = format!("run sink.wasm --once --from totals --to {}", database.url());
    shell.expect(&first, 0, "grant    postgres://").await;
    let second = format!("{first} --set sink.tables.totals.name=t2");
    shell
        .expect(&second, 1, "a second sink, give it its own --sink-id")
        .await;
    shell.expect(&format!("{second} --sink-id t2"), 0, "").await;
    let client = database.connect().await.unwrap();
    let rows = client
        .query("SELECT * FROM totals NATURAL JOIN t2", &[])
        .await;
    assert_eq!(rows.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_flag_is_named_before_anything_is_written() {
    let shell = Shell::new().await;
    for (flags, code, advice) in [
        ("--from order", 1, "try --from orders"),
        ("--from totals --from public.totals", 2, "--from names two"),
        ("--from totals --key orders=id", 2, "--key: \"orders\""),
        ("--from orders --key id,ID", 2, "--key repeats"),
        ("--from totals --set sink.shema=a", 2, "--set sink.shema: "),
        ("--from totals --secret a=PATH", 2, "--secret a: "),
    ] {
        let line = format!("init postgres {flags} --to {}", shell.world.url());
        shell.expect(&line, code, advice).await;
        assert!(shell.is_empty(), "{line} wrote {CONFIG}");
    }
    // The simulator is not a usable target, so the run ends after its summary.
    let flags = "--query SELECT\tid\tFROM\torders --key id --name reporting.o2";
    let line = format!("run postgres {flags} --to {}", shell.world.url());
    shell
        .expect(&line, 1, "--name o2 --set sink.schema=reporting")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_same_flags_find_their_checkpoint_from_any_folder() {
    let mut shell = Shell::new().await;
    let store = kv_sim::Server::start(Default::default()).await.unwrap();
    let sink = format!("sink.wasm --from totals --to {}/stores/s", store.url());
    for rows in [1, 0] {
        shell.directory = e2e::folder().unwrap();
        shell.copy_component("minimal-rust");
        shell.expect(&format!("run {sink} --once"), 0, "").await;
        assert_eq!(store.contents("s").unwrap().values.len(), rows);
        shell.world.sql(&["DELETE FROM orders"]).await.unwrap();
    }
    shell.expect(&format!("init {sink}"), 0, "").await;
    shell.expect("checkpoint show", 0, "totals").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_with_flags_looks_its_view_up_once() {
    assert_one_lookup("--from orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_with_flags_looks_its_query_up_once() {
    assert_one_lookup("--query SELECT\tid\tFROM\torders --name ids").await;
}

async fn assert_one_lookup(source: &str) {
    let shell = Shell::new().await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let run = format!(
        "run webhook --once {source} --key id --to {}",
        receiver.url()
    );
    let lookups = || {
        let statements = shell.world.control().unwrap().statements();
        statements
            .iter()
            .filter(|sql| sql.contains("mz_storage_shards"))
            .count()
    };
    // A lookup expires if the start is slow, as when it compiles the sink.
    for _ in 0..5 {
        let before = lookups();
        shell.expect(&run, 0, "caught up").await;
        if lookups() == before + 1 {
            return;
        }
    }
    panic!("five starts made {} lookups", lookups());
}
