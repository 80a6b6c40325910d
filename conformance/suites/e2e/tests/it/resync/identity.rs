//! A checkpoint belongs to one Materialize environment and to one target.

use std::fs;

use e2e::{PATIENCE, guest};

use super::{FAST, Site};

const STAGING: &str = "aws-us-east-1-11111111-1111-1111-1111-111111111111-0";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn another_environment_changes_nothing_until_it_is_accepted() {
    let production = Site::new().await;
    production.init(&production.turbopuffer(), "").await;
    let mut worker = production.start("run");
    worker.until_logged("claimed the sink").await;

    let staging = Site::new().await;
    staging.control.set_environment_id(STAGING);
    staging.sql(&["DELETE FROM data.blue WHERE k > 1"]).await;
    let file = |site: &Site| site.directory.join("mz-wasm-sink.toml");
    fs::copy(file(&production), file(&staging)).unwrap();
    for command in [
        "run",
        "resnapshot --yes",
        "verify --repair --yes",
        "checkpoint reset --yes",
        "retire --yes",
        "check",
    ] {
        // `verify` keeps exit code 1 for differences.
        let code = if command.starts_with("verify") { 3 } else { 1 };
        let output = staging.command(command, code).await;
        assert!(output.contains("--accept-environment"), "{output}");
    }
    assert_eq!(production.status().await["epoch"], 1);
    production.verified(worker).await;

    let mut worker = production.start("run");
    worker.until_logged("claimed the sink").await;
    let accept = "resnapshot --accept-environment --yes";
    staging.command(accept, 0).await;
    let output = worker.end(PATIENCE).await.unwrap().output;
    assert!(output.contains("environment-changed"), "{output}");
    // A worker that dies before its snapshot commits must not undo the move.
    let mut worker = staging.start("run");
    worker.until_logged("claimed the sink").await;
    worker.kill_9().unwrap();
    production.command("run", 1).await;
    staging.verified(staging.start("run")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_sink_stops_when_its_url_leads_to_a_copy_of_its_environment() {
    let site = Site::new().await;
    site.init(&site.webhook(), "").await;
    let mut host = site.start("run");
    site.mirrored(&mut host).await;
    site.control.set_environment_id(STAGING);
    site.control.kill_connections();
    let output = host.end(PATIENCE).await.unwrap().output;
    assert!(output.contains("environment-changed"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_leased_sink_does_not_resume_into_another_target() {
    let site = Site::new().await;
    let url = site.receiver.url();
    let component = guest("minimal-rust").unwrap();
    let config = format!(
        "sink_id = 's'\ncomponent.file = {component:?}\ncheckpoint.store = 'file:checkpoint'\n\
         grants.http = ['{url}']\nsink.url = '{url}/first'\nverify.on_start = false\n{FAST}\n\
         [source]\nobject = 'public.orders'\nkey = 'k'\n"
    );
    fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
    let mut host = site.start("run");
    host.until("a commit", async |_| {
        !site.status().await["frontier"].is_null()
    })
    .await;
    host.kill_9().unwrap();

    let requests = site.receiver.arrived();
    site.edit("/first", "/second");
    let output = site.command("run", 1).await;
    assert!(output.contains("sink.url changed"), "{output}");
    assert_eq!(site.receiver.arrived(), requests);
}
