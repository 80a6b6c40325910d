//! A tenant recovers its sink without access to the machine.

use e2e::{Host, PATIENCE};
use serde_json::json;

use super::fixture::{DEPLOY, Fixture, Prints, RECOVERY, STATUS};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_tenant_handles_dead_letters_verifies_and_resnapshots() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.delivers(1).await;
    dead_letters(&mut fixture).await;
    verify(&fixture, "matches").await;

    let requested = fixture.run(RECOVERY, "resnapshot acme.s0 --yes").await;
    requested.prints("acme/s0: a new snapshot");
    fixture.delivers(2).await;
    let log = fixture.host.output();
    for action in [
        "show",
        "replay",
        "discard",
        "verify",
        "repair",
        "resnapshot",
    ] {
        let audited = format!(r#"action="{action}" by="tenant acme""#);
        assert!(log.contains(&audited), "{action}: {log}");
    }
    assert!(!log.contains(RECOVERY) && !log.contains("xxxx"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_tenant_explains_resends_and_pauses() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.delivers(1).await;
    let explain = "explain s0 --row k=1";
    let resend = "resend s0 --where k=1 --yes";
    for words in [explain, resend] {
        let refused = fixture.run(DEPLOY, words).await;
        refused.assert(1, &["recovery_token"]);
    }
    let explained = fixture.run(RECOVERY, explain).await;
    explained.assert(0, &["delivered and equal", "k=1"]);
    fixture.run(RECOVERY, resend).await.prints("sent 1 row");
    fixture.delivers(2).await;

    let paused = fixture.run(DEPLOY, "pause s0 --reason move --for 1h").await;
    paused.prints("pausing");
    fixture.host.terminate().unwrap();
    fixture.host.end(PATIENCE).await.unwrap();
    (fixture.host, fixture.url) = Fixture::serve(&fixture.directory).await;
    // The server listens before it has loaded its sinks.
    let mut wait = e2e::Wait::new("the paused sink");
    let status = loop {
        let status = fixture.run(STATUS, "status s0").await;
        if status.output.contains("paused it until 20") {
            break status;
        }
        wait.pending(status.output).await.unwrap();
    };
    status.assert(0, &["(reason: move)", "history"]);
    fixture.run(DEPLOY, "resume s0").await.assert(0, &[]);
    fixture.delivers(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn commands_use_the_running_version_and_the_current_grants() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.delivers(1).await;
    let edit = |file: &str, from: &str, to: &str| {
        let text = std::fs::read_to_string(fixture.directory.path(file)).unwrap();
        fixture
            .directory
            .write(file, &e2e::edited(&text, from, to))
            .unwrap();
    };
    edit("sinks/acme/s0.toml", "key = ['k']", "key = ['k', 'v']");
    fixture
        .host
        .until_logged("runs with its previous version")
        .await;
    fixture.run(RECOVERY, "verify s0").await.prints("matches");

    edit(
        "tenants/acme.toml",
        "materialize.public.*",
        "materialize.other.*",
    );
    fixture
        .host
        .until_logged("stopped because of the operator's current grants")
        .await;
    for words in [
        "verify s0 --values",
        "verify s0 --repair -y",
        "resnapshot s0 -y",
        "dlq show s0 0",
    ] {
        fixture
            .run(RECOVERY, words)
            .await
            .assert(1, &["is not among the tenant's objects"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_project_that_is_also_deployed_is_told_which_sink_a_command_acts_on() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.delivers(1).await;
    let directory = &fixture.directory;
    let url = &fixture.url;
    let deployed = std::fs::read_to_string(directory.path("../home/s0.toml")).unwrap();
    let project = format!(
        "sink_id = 'mine'\ncomponent.file = 's0.wasm'\nmaterialize.url = '{}'\n\
         grants.http = ['{}']\n{}",
        directory.kv.world.url(),
        directory.kv.server.url(),
        deployed.replace("acme-s0", "mine")
    );
    let file = "../home/mz-wasm-sink.toml";
    directory.write(file, &project).unwrap();
    let run = async |token: &str, words: &str| {
        let home = directory.path("../home");
        let variables = [
            ("MZ_WASM_SINK_TOKEN", token),
            ("MZ_WASM_SINK_URL", url.as_str()),
            ("MZ_WASM_SINK_CA_FILE", "../directory/tls.crt"),
        ];
        let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
        let host = Host::start_from(&home, &words, &home, &variables).unwrap();
        host.end(PATIENCE).await.unwrap()
    };
    run(RECOVERY, "run --once").await.assert_clean();

    let home = directory.path("../home");
    let mut local = Host::start_from(&home, &["run".as_ref()], &home, &[]).unwrap();
    local.until_logged("claimed the sink").await;
    let paused = run(RECOVERY, "pause mine").await;
    paused.assert(0, &["does not use MZ_WASM_SINK_URL", "run/mine: paus"]);
    local.terminate().unwrap();
    local.end(PATIENCE).await.unwrap().assert_clean();

    let served = format!("the sink acme/s0 of the process at {url}");
    for words in [
        "status",
        "verify",
        "dlq discard --all --yes",
        "resnapshot --yes",
        "checkpoint reset --yes",
        "retire --yes",
    ] {
        let output = run(RECOVERY, words).await.assert_clean();
        let is_told = output.contains("acting on the sink mine on this machine")
            && output.contains(&format!("does not act on {served}"));
        assert!(is_told, "{words}: {output}");
    }

    let rekeyed = e2e::edited(&deployed, "key = ['k']", "key = ['k', 'v']");
    directory.write("../home/s0.toml", &rekeyed).unwrap();
    let deploy = "deploy s0.wasm --config s0.toml";
    let refused = run(DEPLOY, deploy).await;
    let advised = |command| {
        let mut spans = refused.error().split('`');
        let found = spans.find(|span| span.starts_with(&format!("mz-wasm-sink {command} acme/s0")));
        found.expect(&refused.output).replace("mz-wasm-sink ", "")
    };
    run(DEPLOY, &advised("pause")).await.assert_clean();
    run(DEPLOY, deploy).await.assert_clean();
    let requested = run(RECOVERY, &(advised("resnapshot") + " --yes")).await;
    requested.prints(&format!("acting on {served}"));
    run(DEPLOY, &advised("resume")).await.assert_clean();
}

/// Runs a statement on the sink's table, and waits for its commit.
async fn commit(fixture: &mut Fixture, statement: &str) {
    let (_, table, store) = &fixture.directory.sinks[0];
    let statement = statement.replace("TABLE", &table.name);
    store.world.sql(&[&statement]).await.unwrap();
    let time = store.world.now(table).await.unwrap();
    store.committed(time, &mut fixture.host).await.unwrap();
}

async fn dead_letters(fixture: &mut Fixture) {
    let large = "x".repeat(300 << 10);
    let insert = format!("INSERT INTO TABLE VALUES (71, '{large}'), (72, '{large}')");
    commit(fixture, &insert).await;
    for flags in ["", " --json", " --category none", " --sink-id other"] {
        let words = format!("dlq list acme/s0{flags}");
        let remote = fixture.run(RECOVERY, &words).await.output;
        assert_eq!(remote, fixture.locally(&words).await.output);
    }
    let listed = fixture.run(RECOVERY, "dlq list s0").await.output;
    let line = listed.lines().find(|line| line.contains(r#"{"k":"71"}"#));
    let id = line.expect(&listed).split_whitespace().next().unwrap();
    let listed = fixture.run(STATUS, "dlq list s0").await.output;
    assert!(
        listed.contains(id) && !listed.contains(r#""k""#),
        "{listed}"
    );
    fixture
        .run(RECOVERY, &format!("dlq show s0 {id}"))
        .await
        .prints("xxxx");

    for (token, words, code, says) in [
        (DEPLOY, "dlq discard s0 --all --yes", 1, "`recovery_token`"),
        (STATUS, "verify s0", 1, "`recovery_token`"),
        (RECOVERY, "dlq list other/s0", 1, "error[other-tenant]"),
        (RECOVERY, "dlq list s9", 2, "there is no sink acme/s9"),
        (RECOVERY, "dlq discard s0 --all", 2, "use --yes"),
        (RECOVERY, "verify s0 --view none", 2, "error[arguments]"),
        (
            RECOVERY,
            "verify s0 --config-dir .",
            2,
            "cannot be combined",
        ),
        // The sink rejects them again.
        (
            RECOVERY,
            "dlq replay s0 --all --yes",
            1,
            "2 dead letters kept",
        ),
    ] {
        fixture.run(token, words).await.assert(code, &[says]);
    }
    verify(fixture, "matches except for dead letters").await;
    let rehearsed = fixture.run(RECOVERY, "dlq replay s0 --all --dry-run").await;
    rehearsed.prints("2 dead letters would be replayed");
    commit(fixture, "DELETE FROM TABLE WHERE k > 70").await;
    let replayed = fixture
        .run(RECOVERY, &format!("dlq replay s0 {id} -y"))
        .await;
    replayed.prints("1 dead letter replayed");
    let discarded = fixture.run(RECOVERY, "dlq discard s0 --all -y").await;
    discarded.prints("1 dead letter discarded");

    // The environment alone also selects the server.
    let home = fixture.directory.path("../home");
    let variables = [
        ("MZ_WASM_SINK_TOKEN", STATUS),
        ("MZ_WASM_SINK_URL", &fixture.url),
        ("MZ_WASM_SINK_CA_FILE", "../directory/tls.crt"),
    ];
    let words = ["dlq", "list", "s0"].map(AsRef::as_ref);
    let host = Host::start_from(&home, &words, &home, &variables).unwrap();
    host.end(PATIENCE).await.unwrap().prints("no dead letters");
    let words = ["status", "s0"].map(AsRef::as_ref);
    let host = Host::start_from(&home, &words, &home, &variables).unwrap();
    host.end(PATIENCE).await.unwrap().prints("last commit");
    let status = fixture.run(STATUS, "status s0 --json").await;
    status.prints(r#""dead_letters":0,"#);
}

async fn verify(fixture: &Fixture, outcome: &str) {
    fixture.run(RECOVERY, "verify s0").await.prints("matches");
    let (_, table, store) = &fixture.directory.sinks[0];
    let stored = store.stored().unwrap().unwrap();
    let (key, _) = stored.texts(&table.name).next().unwrap();
    let key = format!("{}/{key}", table.name);
    let url = store.server.url();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let tampering = http.post(format!("{url}/stores/acme-s0"));
    let tampered = tampering
        .json(&json!({ "set": { key: null } }))
        .send()
        .await;
    tampered.unwrap().error_for_status().unwrap();

    let differs = fixture.run(RECOVERY, "verify s0 --values").await;
    differs.assert(
        1,
        &[
            r#"missing in the target: {"k":"1"}"#,
            "v1",
            "error[different]",
        ],
    );
    let rehearsed = fixture.run(RECOVERY, "verify s0 --dry-run --json").await;
    rehearsed.assert(1, &[r#""missing":1"#, "1 row would be rewritten"]);
    let repaired = fixture.run(RECOVERY, "verify s0 --repair --yes").await;
    repaired.prints(&format!("1 row was rewritten\nthe target now {outcome}\n"));
}
