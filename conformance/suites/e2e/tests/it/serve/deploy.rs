//! A tenant deploys, changes and removes its sinks without access to the directory.

use std::fs;

use e2e::Wait;

use super::fixture::{DEPLOY, Fixture, Prints, STATUS};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_tenant_deploys_updates_pauses_and_removes_its_sink() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.delivers(1).await;
    let first = fixture.files();
    fixture.deploy().await;
    assert!(fixture.files() == first);
    let refused = fixture.run(DEPLOY, "rollback s0").await;
    refused.assert(1, &["error[no-previous-version]"]);

    fixture.second_component();
    let updated = fixture
        .run(DEPLOY, "deploy v2.wasm -c s0.toml --json")
        .await;
    updated.prints(r#""sink":"acme/s0""#);
    let second = fixture.files();
    assert!(second.len() == 4 && second["s0.toml.previous"] == first["s0.toml"]);

    // The previous version outlasts the process, and a second rollback undoes the first.
    let earlier_log = fixture.host.output();
    fixture.host.kill_9().unwrap();
    (fixture.host, fixture.url) = Fixture::serve(&fixture.directory).await;
    let rolled_back = fixture.run(DEPLOY, "rollback s0 --json").await;
    rolled_back.prints(r#""message":"rolled back; its state is `running`"#);
    assert!(fixture.files()["s0.toml"] == first["s0.toml"]);
    fixture.delivers(10).await;
    fixture
        .run(DEPLOY, "rollback s0")
        .await
        .prints("acme/s0: rolled back");
    assert!(fixture.files() == second);

    // Settings alone keep the component.
    fixture.change("attempts = 3", "attempts = 4");
    let changed = fixture.run(DEPLOY, "deploy changed.toml --name s0").await;
    changed.prints("deployed");
    let third = fixture.files();
    assert!(third.len() == 3 && third.keys().all(|name| second.contains_key(name)));
    fixture.delivers(2).await;

    for action in ["pause s0", "resume s0", "restart s0.toml"] {
        fixture
            .run(STATUS, action)
            .await
            .assert(1, &["error[read-only]"]);
        fixture.run(DEPLOY, action).await.prints("acme/s0: ");
    }
    fixture.delivers(3).await;

    fixture.run(DEPLOY, "pause s0").await.prints("acme/s0");
    fixture
        .run(DEPLOY, "remove s0")
        .await
        .prints("removed; its target");
    assert!(fixture.files().is_empty());
    assert!(fixture.directory.sinks[0].2.stored().unwrap().is_some());
    for action in ["remove s0", "rollback s0"] {
        fixture
            .run(DEPLOY, action)
            .await
            .assert(1, &["error[unknown-sink]"]);
    }
    fixture.deploy().await;
    fixture.delivers(4).await;

    let log = earlier_log + &fixture.host.output();
    let audited = |action: &str| {
        let action = format!(r#"action="{action}" by="tenant acme""#);
        log.lines().find(|line| line.contains(&action)).expect(&log)
    };
    assert!(audited("deploy").contains("component sha256:"));
    assert!(audited("remove").contains("acme/s0"));
    assert!(audited("rollback").contains("acme/s0"));
    assert!(!log.contains(DEPLOY));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_deployment_says_if_no_row_has_tried_it() {
    let fixture = Fixture::start().await;
    fixture.directory.insert(0, 1).await.unwrap();
    let deployed = fixture.run(DEPLOY, "deploy s0.wasm -c s0.toml").await;
    deployed.prints("its state is `running`\n");
    fixture.change("attempts = 3", "attempts = 4");
    let changed = fixture
        .run(DEPLOY, "deploy -c changed.toml --name s0")
        .await;
    changed.prints("its state is `running`, but this version has not written a row yet");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_refused_upload_changes_nothing() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    let untrusted = format!("sinks --server {}", fixture.url);
    let says = ["the certificate is self-signed", "--ca-file"];
    fixture.locally(&untrusted).await.assert(1, &says);
    let before = fixture.files();
    fixture.second_component();
    fixture
        .directory
        .write("../home/text.wasm", "text")
        .unwrap();
    let large = "x".repeat(3 << 20);
    fixture
        .directory
        .write("../home/large.wasm", &large)
        .unwrap();
    for (from, to, says) in [
        ("commit.", "commit", "s0.toml:1:"),
        (
            "commit.",
            "grants.http = ['https://a']\ncommit.",
            "only the operator can set this",
        ),
        (
            "materialize.public.",
            "materialize.private.",
            "not among the tenant's objects",
        ),
        ("store = ", "shop = ", "shop"),
        (
            "commit.",
            "component.digest = 'sha256:0000000000000000000000000000000000000000000000000000000000000000'\ncommit.",
            "digest",
        ),
    ] {
        fixture.change(from, to);
        let refused = fixture
            .run(DEPLOY, "deploy v2.wasm -c changed.toml --name s0")
            .await;
        refused.assert(1, &[says]);
    }
    for (token, words, code, says) in [
        (
            DEPLOY,
            "deploy text.wasm -c s0.toml",
            1,
            "not a WebAssembly component",
        ),
        (
            DEPLOY,
            "deploy large.wasm -c s0.toml",
            2,
            "limits.component.size",
        ),
        (
            DEPLOY,
            "deploy v2.wasm -c s0.toml --name s1",
            1,
            "the tenant is limited to 1 sink",
        ),
        (
            DEPLOY,
            "deploy v2.wasm -c s0.toml --name other/s0",
            1,
            "error[other-tenant]",
        ),
        (DEPLOY, "pause other/s0", 2, "error[unknown-sink]"),
        (STATUS, "deploy v2.wasm -c s0.toml", 1, "error[read-only]"),
        (STATUS, "remove s0", 1, "error[read-only]"),
        (
            "not-a-token-0123456789",
            "remove s0",
            1,
            "error[unauthorized]",
        ),
    ] {
        fixture.run(token, words).await.assert(code, &[says]);
    }
    fixture.change("commit.", "component.file = 'v2.wasm'\ncommit.");
    let unsent = fixture
        .run(DEPLOY, "deploy -c changed.toml --name s0")
        .await;
    unsent.assert(1, &["was not uploaded"]);
    assert!(fixture.files() == before);
    fixture.delivers(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_project_of_new_is_deployed_without_the_settings_of_the_operator() {
    let fixture = Fixture::start().await;
    let directory = &fixture.directory;
    let starter = include_str!("../../../../../../guest-sdk/starters/full/mz-wasm-sink.toml");
    let config = starter
        .replace("__name__", "s0")
        .replace("items", &directory.sinks[0].1.name)
        .replace("\"id\"", "\"k\"")
        .replace("http://127.0.0.1:7070", &directory.kv.server.url());
    directory
        .write("../home/mz-wasm-sink.toml", &config)
        .unwrap();
    for line in ["deploy", "deploy ../home"] {
        let deployed = fixture.run(DEPLOY, line).await;
        assert!(deployed.output.contains("grants, sink_id, test"));
        deployed.prints("acme/s0: deployed");
    }
}

/// An idle webhook sends nothing, so only the check can refuse its URL.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_ungranted_url_is_refused_in_a_deployment_an_edit_and_a_rollback() {
    let mut fixture = Fixture::start().await;
    let directory = &fixture.directory;
    let server = fixture.directory.kv.server.url();
    directory
        .seed_cache(&e2e::guest("webhook").unwrap())
        .unwrap();
    let source = format!("materialize.public.{}", directory.sinks[0].1.name);
    let config = |url: &str| {
        format!(
            "commit.idle_interval = '50ms'\nsource = {{ object = '{source}', key = ['k'] }}\n\
             component.file = 'webhook'\nsink.url = '{url}'\n"
        )
    };
    let deploy = async |url: &str| {
        directory.write("../home/hook.toml", &config(url)).unwrap();
        fixture.run(DEPLOY, "deploy -c hook.toml").await
    };
    deploy(&format!("{server}/old")).await.prints("deployed");
    deploy(&format!("{server}/new")).await.prints("deployed");
    let before = fixture.files();
    let denial = [
        "error[grants]",
        "sink.url: HTTP to https://hooks.test is not granted",
    ];
    deploy("https://hooks.test/a").await.assert(1, &denial);
    assert!(fixture.files() == before);

    let edited = config("https://hooks.test/a");
    directory.write("sinks/acme/hook.toml", &edited).unwrap();
    fixture
        .host
        .until_logged("so the sink continues unchanged: sink.url")
        .await;
    let restored = config(&format!("{server}/new"));
    for (text, is_refused) in [
        (&*edited, true),
        (&*restored, false),
        ("=", true),
        (&*restored, false),
    ] {
        directory.write("sinks/acme/hook.toml", text).unwrap();
        let mut wait = Wait::new(format!("the verdict on {text:?}"));
        loop {
            let listed = fixture.run(STATUS, "sinks").await.output;
            if listed.contains("runs a previous version") == is_refused {
                break;
            }
            wait.pending(listed).await.unwrap();
        }
    }

    let tenant = fs::read_to_string(directory.path("tenants/acme.toml")).unwrap();
    let narrower = tenant.replace(&format!("'{server}'"), &format!("'{server}/new'"));
    directory.write("tenants/acme.toml", &narrower).unwrap();
    let refused = fixture.run(DEPLOY, "rollback hook").await;
    refused.assert(1, &["error[grants]", "cannot roll back", "may only reach"]);
    assert!(fixture.files() == before);
}
