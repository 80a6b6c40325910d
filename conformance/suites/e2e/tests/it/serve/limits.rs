//! What one tenant's token reaches, and what `serve` needs of its machine.

use std::path::Path;

use e2e::{Directory, Host, PATIENCE};

use super::fixture::{DEPLOY, Fixture, STATUS};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_copied_tenant_file_gives_no_access_and_fails_the_plan() {
    let mut fixture = Fixture::start().await;
    let copied = std::fs::read_to_string(fixture.directory.path("tenants/acme.toml")).unwrap();
    fixture
        .directory
        .write("tenants/other.toml", &copied)
        .unwrap();
    let both = "tenants/acme.toml: deploy_token and tenants/other.toml: deploy_token";
    fixture.host.until_logged(both).await;
    for (token, words) in [(DEPLOY, "remove s0"), (STATUS, "sinks")] {
        fixture
            .run(token, words)
            .await
            .assert(1, &["does not know this token"]);
    }
    assert!(fixture.directory.path("sinks/other/s0.toml").exists());
    let plan = format!("plan --config-dir {}", fixture.directory.path("").display());
    fixture.locally(&plan).await.assert(1, &[both]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn sinks_run_in_a_small_address_space_and_their_key_watches_are_reported() {
    let directory = Directory::new(1).await.unwrap();
    directory.add_tenant("acme", "sessions = 2").unwrap();
    let program = e2e::program().unwrap();
    let root = directory.path("");
    let start = |command: &str| {
        let script = format!(
            "ulimit -v {} && exec \"$0\" {command} --config-dir \"$1\"",
            512 << 20
        );
        let arguments = [
            "-c".as_ref(),
            script.as_ref(),
            program.as_os_str(),
            root.as_os_str(),
        ];
        Host::start_program(Path::new("sh"), &arguments, root.parent().unwrap(), &[]).unwrap()
    };
    let mut host = start("serve");
    for sink in 0..2 {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    host.until_logged("cannot reserve address space").await;
    let warning = "tenant acme can keep up to 9 connections";
    host.until_logged(warning).await;
    let plan = start("plan").end(PATIENCE).await.unwrap();
    assert!(
        plan.code == Some(0) && plan.output.contains(warning),
        "{}",
        plan.output
    );
}
