//! A pause outlasts its process, and ends by `resume` or by its time limit.

use e2e::{Ended, Host, PATIENCE};
use serde_json::Value;

use super::Site;

async fn outlasts_a_kill_and_a_takeover(site: Site) {
    let mut worker = site.start("run");
    site.committed(&mut worker).await;
    let paused = site.json("pause --reason \"new disk\" --for 2h").await;
    let pause = &paused["pause"];
    assert_eq!(pause["reason"], "new disk");
    let length = pause["until"].as_u64().unwrap() - pause["since"].as_u64().unwrap();
    assert_eq!(length, 7_200_000);
    let status = site.run("status").await;
    status.assert(0, &["paused it until 20", "(reason: new disk)", "history"]);
    let before = site.json("status").await;
    assert_eq!(&before["pause"], pause);

    let mut successor = site.start("run");
    successor.until_logged("(reason: new disk)").await;
    worker.kill_9().unwrap();
    successor.kill_9().unwrap();
    assert_eq!(site.json("status").await["health"]["state"], "paused");
    site.run("run --once")
        .await
        .assert(1, &["paused", "new disk"]);

    let mut worker = site.start("run");
    worker.until_logged("(reason: new disk)").await;
    assert_eq!(site.json("status").await["epoch"], before["epoch"]);
    site.run("resume").await.assert(0, &["resuming"]);
    site.committed(&mut worker).await;
    assert!(site.json("status").await["pause"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_pause_of_a_keyed_sink_outlasts_a_kill_and_a_takeover() {
    outlasts_a_kill_and_a_takeover(Site::keyed().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_pauses_of_an_event_sink_and_a_custom_sink_do_too() {
    outlasts_a_kill_and_a_takeover(Site::events("").await).await;
    outlasts_a_kill_and_a_takeover(Site::custom().await).await;
}

impl Site {
    /// Starts a command on a machine that has its own state folder and admin sockets.
    fn start_elsewhere(&self, line: &str) -> Host {
        let folder = self.world.file("elsewhere");
        std::fs::create_dir_all(&folder).unwrap();
        let file = self.world.file("mz-wasm-sink.toml");
        let mut words = Vec::from_iter(line.split(' ').map(AsRef::as_ref));
        words.extend(["--config".as_ref(), file.as_os_str()]);
        Host::start_with(&words, &folder).unwrap()
    }

    async fn run_elsewhere(&self, line: &str) -> Ended {
        self.start_elsewhere(line).end(PATIENCE).await.unwrap()
    }
}

async fn holds_on_another_machine(site: Site) {
    let mut worker = site.start("run");
    site.committed(&mut worker).await;
    let paused = site.json("pause --reason disk --for 1h").await;
    assert_eq!(paused["pause"]["is_local"], false, "{paused}");
    let longer = site.json("pause --for 2h").await;
    assert_eq!(longer["pause"]["is_local"], false, "{longer}");
    let before = site.json("status").await;
    site.sql("UPDATE $ SET v = 'new' WHERE k = 1").await;

    let once = site.run_elsewhere("run --once").await;
    once.assert(1, &["[paused]", "(reason: disk)"]);
    let mut successor = site.start_elsewhere("run");
    successor.until_logged("paused it in another process").await;
    worker.kill_9().unwrap();
    let status = site.run_elsewhere("status --json").await.stdout;
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["health"]["state"], "paused");
    assert_eq!(status["pause"], longer["pause"]);
    assert_eq!(status["epoch"], before["epoch"]);

    site.run_elsewhere("resume").await.assert(0, &["resuming"]);
    site.committed(&mut successor).await;
    // The claim has removed the pause, so it no longer depends on the machine that has resumed.
    successor.terminate().unwrap();
    successor.end(PATIENCE).await.unwrap().assert(0, &[]);
    let exported = site.run("checkpoint export").await;
    exported.assert(0, &["nonce"]);
    assert!(!exported.stdout.contains("disk"), "{}", exported.stdout);
    let returned = site.run("run --once").await;
    returned.assert(0, &["was resumed on another machine"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_pause_of_a_keyed_sink_holds_on_another_machine() {
    holds_on_another_machine(Site::keyed().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_pauses_of_an_event_sink_and_a_custom_sink_hold_there_too() {
    holds_on_another_machine(Site::events("").await).await;
    holds_on_another_machine(Site::custom().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_stopped_sink_is_paused_and_resumed_for_every_machine() {
    let site = Site::keyed().await;
    site.catch_up().await;
    let paused = site.run("pause --reason disk").await.assert_clean();
    assert!(!paused.contains("warning"), "{paused}");
    site.sql("UPDATE $ SET v = 'new' WHERE k = 1").await;
    site.run_elsewhere("run --once")
        .await
        .assert(1, &["[paused]"]);
    // A shorter pause from there does not replace this one.
    site.run_elsewhere("pause --for 1ms").await.assert(0, &[]);
    site.run_elsewhere("status")
        .await
        .assert(0, &["(reason: disk)"]);
    let explained = site.run_elsewhere("explain --row k=1").await;
    explained.assert(0, &["the sink is paused"]);
    site.run("resume").await.assert(0, &["resumed"]);
    site.run_elsewhere("run --once").await.assert(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_pause_outlasts_a_checkpoint_that_is_restored_or_unreachable() {
    let site = Site::events("").await;
    site.catch_up().await;
    let file = site.world.file("checkpoint");
    let backup = std::fs::read(&file).unwrap();
    site.run("pause").await.assert(0, &[]);
    std::fs::write(&file, &backup).unwrap();
    site.run("run --once").await.assert(1, &["[paused]"]);

    std::fs::write(&file, "damaged").unwrap();
    let warning = "warning: the checkpoint cannot be written";
    site.run("pause --reason disk").await.assert(0, &[warning]);
    site.run("run --once")
        .await
        .assert(1, &["[paused]", "disk"]);
    site.run("resume").await.assert(0, &[warning]);
    std::fs::write(&file, &backup).unwrap();
    site.catch_up().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn another_machine_continues_when_the_time_of_a_pause_is_over() {
    let site = Site::keyed().await;
    let mut worker = site.start("run");
    site.committed(&mut worker).await;
    site.json("pause --for 5s").await;
    let mut successor = site.start_elsewhere("run");
    worker.kill_9().unwrap();
    site.committed(&mut successor).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_is_paused_between_its_runs_and_resumes_when_its_time_is_over() {
    let site = Site::events("").await;
    // A sink that has never run here probably runs on another machine.
    site.run("pause").await.assert(2, &["unknown-sink"]);
    site.catch_up().await;
    site.take_events();
    site.sql("UPDATE $ SET v = 'new' WHERE k = 1").await;
    site.run("pause").await.assert(0, &["not running here"]);
    site.run("run --once").await.assert(1, &["paused"]);
    assert_eq!(site.take_events(), []);
    site.run("resume").await.assert(0, &["resumed"]);
    assert_eq!(site.json("status").await["health"]["state"], "stopped");

    let paused = site.json("pause --for 3s").await;
    let until = paused["pause"]["until"].as_u64().unwrap();
    let mut worker = site.start("run");
    site.committed(&mut worker).await;
    assert!(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() >= u128::from(until));
    assert_eq!(site.take_changes(), ["1=new"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn all_three_commands_take_the_flags_of_run() {
    let site = Site::events("").await;
    let flags = format!(
        "webhook --from {} --key k --to {}/hook",
        site.table.name,
        site.receiver.url()
    );
    let run = async |line: &str| {
        let line = format!("{line} {flags}");
        let words = Vec::from_iter(line.split(' ').map(AsRef::as_ref));
        let folder = site.world.file("");
        let variables = [("MATERIALIZE_URL", site.world.url())];
        let host = Host::start_from(&folder, &words, &folder, &variables);
        host.unwrap().end(PATIENCE).await.unwrap()
    };
    run("run --once").await.assert(0, &[]);
    run("pause --reason move").await.assert(0, &["paused"]);
    run("run --once").await.assert(1, &["(reason: move)"]);
    run("explain --row k=1")
        .await
        .assert(0, &["has committed the row"]);
    run("resend --where k=1 --yes")
        .await
        .assert(0, &["sent 1 row"]);
    run("resume").await.assert(0, &["resumed"]);
    run("run --once").await.assert(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_outlasts_a_restart_without_a_state_folder() {
    let site = Site::keyed().await;
    let file = site.world.config_file(&site.config).unwrap();
    let folder = site.world.file("");
    // No folder can be created below a file.
    let variables = [("STATE_DIRECTORY", file.to_str().unwrap())];
    let start = |command: &str| {
        let words = [command.as_ref(), "--config".as_ref(), file.as_os_str()];
        Host::start_from(&folder, &words, &folder, &variables).unwrap()
    };
    let mut worker = start("run");
    site.world
        .caught_up(&site.table, &mut worker)
        .await
        .unwrap();
    let paused = start("pause").end(PATIENCE).await.unwrap();
    paused.assert(0, &["pausing"]);
    worker.kill_9().unwrap();
    let mut worker = start("run");
    worker.until_logged("paused it in another process").await;
    let resumed = start("resume").end(PATIENCE).await.unwrap();
    resumed.assert(0, &["resuming"]);
    site.sql("UPDATE $ SET v = 'new' WHERE k = 1").await;
    let caught_up = site.world.caught_up(&site.table, &mut worker).await;
    caught_up.unwrap();
}
