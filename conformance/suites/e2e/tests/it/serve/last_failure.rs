//! Who can see what a tenant's target said, and why its data is old.

use e2e::{Directory, Kv, World};
use kv_sim::{Fault, FaultRule};
use materialize_sim::Failure;
use serde_json::Value;

use super::fixture::{DEPLOY, Fixture, Prints, RECOVERY, STATUS};
use crate::admin::{TOKEN, address, client};

const RESPONSE: &str = "ordered by a fault rule";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn only_a_recovery_token_and_the_local_user_see_a_response_until_remove() {
    let mut fixture = Fixture::start().await;
    fixture.deploy().await;
    let refused = Fault::Status {
        code: 403,
        retry_after_s: None,
    };
    fixture.directory.kv.server.add_faults([FaultRule {
        times: u64::MAX,
        path: Some("/stores/acme-s0".into()),
        ..FaultRule::next_change(refused)
    }]);
    fixture.directory.insert(0, 1).await.unwrap();
    let advised = "status acme/s0 --failure";
    fixture.host.until_logged(advised).await;
    fixture.run(RECOVERY, advised).await.prints(RESPONSE);
    fixture.locally(advised).await.prints(RESPONSE);
    for token in [STATUS, DEPLOY] {
        let refused = fixture.run(token, advised).await;
        refused.assert(1, &["`recovery_token`"]);
    }
    // Kubernetes gets its statuses and events from what these show.
    for words in ["sinks", "sinks --json", "status s0 --json", "logs s0"] {
        let output = fixture.run(STATUS, words).await.assert_clean();
        assert!(!output.contains(RESPONSE), "{words}: {output}");
    }
    assert!(!fixture.host.output().contains(RESPONSE));

    let file = fixture.directory.path("state/acme/s0/last.failure");
    assert!(file.exists());
    fixture.run(DEPLOY, "remove s0").await.prints("removed");
    assert!(!file.exists());

    // A sink whose first deployment fails is removed, but its cause can still be read.
    fixture.directory.insert(0, 2).await.unwrap();
    fixture.directory.kv.server.add_faults([FaultRule {
        times: u64::MAX,
        path: Some("/stores/acme-s0".into()),
        ..FaultRule::next_change(Fault::Status {
            code: 403,
            retry_after_s: None,
        })
    }]);
    let deploy = fixture.run(DEPLOY, "deploy s0.wasm --config s0.toml").await;
    deploy.assert(1, &["it was removed", advised]);
    fixture.run(RECOVERY, advised).await.prints(RESPONSE);
    let refused = fixture.run(DEPLOY, advised).await;
    refused.assert(1, &["`recovery_token`"]);
    assert!(!file.exists());

    // The operator changes the tenant's grants.
    let tenant = std::fs::read_to_string(fixture.directory.path("tenants/acme.toml")).unwrap();
    let changed = e2e::edited(&tenant, "objects = [", "objects = ['a.b.c', ");
    fixture
        .directory
        .write("tenants/acme.toml", &changed)
        .unwrap();
    is_forgotten(&fixture).await;

    let deploy = fixture.run(DEPLOY, "deploy s0.wasm --config s0.toml").await;
    deploy.assert(1, &["it was removed"]);
    fixture.run(RECOVERY, advised).await.prints(RESPONSE);
    fixture.directory.kv.server.clear_faults();
    fixture.deploy().await;
    fixture.run(DEPLOY, "remove s0").await.prints("removed");
    fixture
        .run(RECOVERY, advised)
        .await
        .assert(1, &["no such sink"]);

    // A stored failure is withheld once an object is revoked, and deleted with the sink's file.
    fixture.deploy().await;
    fixture.directory.kv.server.add_faults([FaultRule {
        path: Some("/stores/acme-s0".into()),
        ..FaultRule::next_change(Fault::Status {
            code: 503,
            retry_after_s: None,
        })
    }]);
    fixture.directory.insert(0, 3).await.unwrap();
    fixture.host.until_logged("trying again").await;
    fixture.run(RECOVERY, advised).await.prints(RESPONSE);
    fixture
        .directory
        .write("tenants/acme.toml", &tenant)
        .unwrap();
    is_forgotten(&fixture).await;
    std::fs::remove_file(fixture.directory.path("sinks/acme/s0.toml")).unwrap();
    e2e::until("the removal of the file", async || !file.exists()).await;
}

async fn is_forgotten(fixture: &Fixture) {
    e2e::until("the status", async || {
        let shown = fixture.run(RECOVERY, "status s0 --failure").await;
        !shown.output.contains(RESPONSE)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_stalled_source_is_named_unless_it_is_outside_the_tenants_objects() {
    let (world, control) = World::controlled().await.unwrap();
    let objects = [
        "CREATE SCHEMA raw",
        "CREATE TABLE raw.hidden (k int, v text)",
        "CREATE MATERIALIZED VIEW derived WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM raw.hidden",
    ];
    world.sql(&objects).await.unwrap();
    let kv = Kv::with(world, "kv-rust").await.unwrap();
    let directory = Directory::with(kv, 1, 2).await.unwrap();
    directory.seed_cache(directory.kv.component()).unwrap();
    let own = directory.sinks[0].1.name.clone();
    let text = std::fs::read_to_string(directory.path("sinks/other/s0.toml")).unwrap();
    let text = e2e::edited(&text, &directory.sinks[1].1.name, "derived");
    directory.write("sinks/other/s0.toml", &text).unwrap();
    directory.write("token", TOKEN).unwrap();
    let serve = "[admin]\nlisten = '127.0.0.1:0'\ntokens.ops.file = 'token'";
    directory.write("serve.toml", serve).unwrap();
    let mut host = directory.serve(&[]).unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    let table = &directory.sinks[0].1;
    let now = directory.kv.world.now(table).await.unwrap();
    let other = &directory.sinks[1].2;
    other.committed(now, &mut host).await.unwrap();
    let asks = |sql: &String| sql.contains("mz_source_statuses");
    assert!(!control.statements().iter().any(asks));

    for source in [own.as_str(), "raw.hidden"] {
        let error = Some("canary-error");
        control
            .set_source_status(source, "postgres", "stalled", error)
            .unwrap();
        control.hold_frontier(source, true).unwrap();
    }
    control.hold_frontier("derived", true).unwrap();
    let named = format!("the source materialize.public.{own} is stalled");
    let unnamed = "a source outside the tenant's objects is stalled";
    host.until_logged(&named).await;
    host.until_logged(unnamed).await;

    let folder = directory.path("");
    let command = async |words: &str| {
        let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
        let host = e2e::Host::start_with(&words, folder.parent().unwrap()).unwrap();
        host.end(e2e::PATIENCE).await.unwrap().assert_clean()
    };
    let url = address(&host).await;
    let get = async |path: &str| {
        let request = client().get(format!("{url}{path}")).bearer_auth(TOKEN);
        request.send().await.unwrap().text().await.unwrap()
    };
    let status: Value = serde_json::from_str(&get("/api/v1/sinks/acme/s0").await).unwrap();
    assert_eq!(
        status["stale"]["sources"][0]["status"], "stalled",
        "{status}"
    );
    assert!(
        status["stale"]["age_ms"].as_u64() >= Some(15_000),
        "{status}"
    );
    assert!(
        get("/api/v1/sinks/acme/s0/failure")
            .await
            .contains("no-values")
    );
    let listed = command("sinks").await;
    let shown = command("status acme/s0").await;
    assert!(listed.contains("stale: the data in"), "{listed}");
    assert!(shown.contains(&named), "{shown}");
    for public in [
        listed,
        shown,
        command("status other/s0").await,
        command("status other/s0 --failure").await,
        get("/api/v1/sinks").await,
        get("/metrics").await,
        host.output(),
    ] {
        let leaks = public.contains("canary-error") || public.contains("raw.hidden");
        assert!(!leaks, "{public}");
    }
    let failure = command("status acme/s0 --failure").await;
    assert!(failure.contains("canary-error"), "{failure}");

    let denied = Failure::new("42501", "permission denied");
    control.fail_statements("mz_source_statuses", Some(denied));
    let shown = command("status acme/s0").await;
    assert!(shown.contains("old; check its sources"), "{shown}");

    control.hold_frontier(&own, false).unwrap();
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    host.until_logged("advances again").await;
    let status: Value = serde_json::from_str(&get("/api/v1/sinks/acme/s0").await).unwrap();
    assert!(
        status["stale"].is_null() && status["retries"] == 0,
        "{status}"
    );
    assert!(
        !command("status acme/s0 --failure")
            .await
            .contains("not yet")
    );
}
