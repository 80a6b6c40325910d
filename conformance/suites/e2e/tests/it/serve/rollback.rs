//! Deployments that fail after their upload was accepted: the rollback, a crash, and the advice.

use std::fs;

use e2e::{Host, PATIENCE};

use super::fixture::{DEPLOY, Fixture, Prints, RECOVERY};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_that_fails_to_start_is_rolled_back() {
    let mut fixture = Fixture::start().await;
    fixture.second_component();
    // The host refuses the request, so nothing is sent there.
    fixture.change("http://127.0.0.1:", "http://127.0.0.2:");
    let broken = "deploy v2.wasm -c changed.toml --name s0";
    let says = ["error[rolled-back]", "so it was removed", "denied"];
    fixture.run(DEPLOY, broken).await.assert(1, &says);
    assert!(fixture.files().is_empty());

    fixture.deploy().await;
    // A failed deployment also keeps the version before the current one.
    let deployed = fixture.run(DEPLOY, "deploy v2.wasm -c s0.toml").await;
    deployed.prints("deployed");
    let before = fixture.files();
    assert!(before.contains_key("s0.toml.previous"));
    let says = ["error[rolled-back]", "the previous version was restored"];
    fixture.run(DEPLOY, broken).await.assert(1, &says);
    fixture.change("materialize.public.", "materialize.public.missing_");
    fixture.run(DEPLOY, broken).await.assert(1, &says);
    assert!(fixture.files() == before);
    fixture.delivers(1).await;

    // Like a deployment, a rollback keeps a pause, and starts a retired sink afresh.
    fixture.run(DEPLOY, "pause s0").await.prints("acme/s0");
    fixture.locally("retire acme/s0 --yes").await.assert_clean();
    let rolled_back = fixture.run(DEPLOY, "rollback s0").await;
    rolled_back.prints("rolled back, but not started");
    fixture.run(DEPLOY, "resume s0").await.prints("acme/s0");
    fixture.delivers(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_crash_during_an_update_leaves_one_whole_version() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.second_component();
    let mut client = fixture.spawn(DEPLOY, "deploy v2.wasm -c s0.toml");
    // The new component is staged, and being compiled.
    let folder = fixture.directory.path("sinks/acme");
    let is_component = |entry: &fs::DirEntry| entry.path().extension() == Some("wasm".as_ref());
    e2e::until("the staged component", async || {
        let files = fs::read_dir(&folder).unwrap().flatten();
        files.filter(is_component).count() >= 2 || !client.runs().unwrap()
    })
    .await;
    fixture.host.kill_9().unwrap();
    client.end(PATIENCE).await.unwrap();
    (fixture.host, fixture.url) = Fixture::serve(&fixture.directory).await;
    fixture.delivers(1).await;
    fixture.deploy().await;
    // The crash came before or after the switch, and only then is there a previous version.
    let files = fixture.files();
    let versions = 1 + usize::from(files.contains_key("s0.toml.previous"));
    assert_eq!(files.len(), 2 * versions, "{:?}", files.keys());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_advice_for_a_new_key_works() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.delivers(1).await;
    fixture.change("key = ['k']", "key = ['k', 'v']");
    let deploy = "deploy -c changed.toml --name s0";
    let advice = [
        "error[rolled-back]",
        "help: to keep such a change, run `mz-wasm-sink pause acme/s0",
    ];
    fixture.run(DEPLOY, deploy).await.assert(1, &advice);
    fixture.run(DEPLOY, "pause s0").await.prints("acme/s0");
    fixture.run(DEPLOY, deploy).await.prints("but not started");
    fixture
        .locally("resnapshot acme/s0 --yes")
        .await
        .prints("acme/s0");
    fixture.run(DEPLOY, "resume s0").await.prints("acme/s0");
    fixture.directory.insert(0, 2).await.unwrap();
    let (_, table, store) = &fixture.directory.sinks[0];
    let time = store.world.now(table).await.unwrap();
    let stored = store.committed(time, &mut fixture.host).await.unwrap();
    let keys: Vec<_> = stored.texts(&table.name).map(|(key, _)| key).collect();
    assert!(
        keys.len() == 2 && keys.iter().all(|key| key.contains(",\"v")),
        "{keys:?}"
    );

    let refused = fixture.run(DEPLOY, "rollback s0").await;
    refused.assert(
        1,
        &[
            "help: to roll back with a snapshot",
            "`mz-wasm-sink rollback acme/s0",
        ],
    );
    assert!(
        !refused.output.contains("deploy again"),
        "{}",
        refused.output
    );
    fixture.run(DEPLOY, "pause s0").await.prints("acme/s0");
    fixture
        .run(DEPLOY, "rollback s0")
        .await
        .prints("but not started");
    fixture
        .locally("resnapshot acme/s0 --yes")
        .await
        .prints("acme/s0");
    fixture.run(DEPLOY, "resume s0").await.prints("acme/s0");
    fixture.delivers(10).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_is_disabled_again_when_a_failed_deploy_returns() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    fixture.delivers(1).await;
    let good = fs::read_to_string(fixture.directory.path("../home/s0.toml")).unwrap();
    fixture.change(&good, &format!("enabled = false\n{good}"));
    let deploy = "deploy -c changed.toml --name s0";
    fixture.run(DEPLOY, deploy).await.prints("and disabled");
    let has_stopped = async |host: &Host| host.output().contains("stopped sink_id=acme.s0");
    fixture.host.until("the sink's stop", has_stopped).await;

    fixture.change("key = ['k']", "key = ['k', 'v']");
    let says = ["error[rolled-back]", "the previous version was restored"];
    fixture.run(DEPLOY, deploy).await.assert(1, &says);
    let log = fixture.host.output();
    assert_eq!(log.matches("disabled sink=acme/s0").count(), 2, "{log}");
    fixture.deploy().await;
    fixture.delivers(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn another_component_under_the_name_of_a_removed_sink_starts_as_advised() {
    let mut fixture = Fixture::start().await;
    // The view is empty, so the webhook sends nothing to the store's URL.
    fixture.change("store = 'acme-s0'", "");
    fixture
        .run(DEPLOY, "deploy webhook -c changed.toml --name s0")
        .await
        .prints("deployed");
    fixture.run(DEPLOY, "remove s0").await.prints("removed");

    let stopped = fixture.run(DEPLOY, "deploy s0.wasm -c s0.toml").await;
    stopped.assert(1, &["error[component-changed]", "mz-wasm-sink resnapshot"]);
    fixture
        .run(RECOVERY, "resnapshot s0 --yes")
        .await
        .prints("snapshot");
    fixture.delivers(1).await;
}
