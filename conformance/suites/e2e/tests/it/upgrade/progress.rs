//! A load that a release left unfinished continues, and the record of its last run is read.

use e2e::PATIENCE;
use e2e::release::{Deployment, INSERT_HELD};
use serde_json::Value;

use super::state::{restore_case, sorted, take_events};
use super::{assert_contains, await_log};

/// The `item` of the one row that the release has delivered.
const DELIVERED: &str = "café";

async fn finish_load(deployment: &Deployment) {
    let mut host = deployment.run().unwrap();
    deployment.caught_up(&mut host).await.unwrap();
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
}

fn take_changes(deployment: &Deployment) -> Vec<String> {
    let change = |event: Value| format!("{} {}", event["op"], event["row"]["auction_id"]);
    let events = take_events(deployment).into_iter();
    sorted(events.map(|event| change(event).replace('"', "")))
}

pub async fn events(commit: &str) {
    let deployment = restore_case(commit, "webhook-load").await;
    finish_load(&deployment).await;
    // Key 3 has left the view since, and the release may have sent it.
    let expected = ["delete 3", "put 2", "put 4", "put 9007199254740993"];
    assert_eq!(take_changes(&deployment), expected);
}

pub async fn leased(commit: &str) {
    let deployment = restore_case(commit, "meilisearch-load").await;
    let [.., (_, indexes)] = deployment.emulators();
    indexes.start_recording();
    finish_load(&deployment).await;
    for request in indexes.take_recording() {
        assert_ne!(request.method, "DELETE", "the target was cleared again");
        assert!(!request.body.contains(DELIVERED), "{}", request.body);
    }
    let documents = deployment.indexes.documents("main", "auction_board");
    assert_eq!(documents.len(), 4);
    let verify = deployment.sink_command(&["verify", "--values"]);
    verify.await.unwrap();
}

/// The release has recorded which component began a leased load, so another one starts it again.
pub async fn restarted_load(commit: &str) {
    let deployment = restore_case(commit, "meilisearch-load").await;
    finish_load(&deployment).await;
    let verify = deployment.sink_command(&["verify", "--values"]);
    verify.await.unwrap();
}

/// The target refused the row while an update was outstanding, and accepts it now.
pub async fn held_row(commit: &str, case: &str) {
    let mut deployment = restore_case(commit, case).await;
    deployment.execute(&[INSERT_HELD]).await.unwrap();
    finish_load(&deployment).await;
    let documents = deployment.indexes.documents("main", "auction_board");
    assert!(documents.iter().any(|document| document["item"] == "held"));
    let verify = deployment.sink_command(&["verify", "--values"]);
    verify.await.unwrap();
    let list = deployment.sink_command(&["dlq", "list"]).await;
    assert_contains(&list.unwrap(), "no dead letters");
}

/// The sink omits snapshots, but a view that the release has removed sends its rows when it returns.
pub async fn removed_view(commit: &str) {
    let mut deployment = restore_case(commit, "webhook-removed").await;
    let mut host = deployment.run().unwrap();
    await_log(&mut deployment, &mut host, " committed sink_id").await;
    deployment.caught_up(&mut host).await.unwrap();
    assert_eq!(
        take_changes(&deployment),
        ["put 1", "put 1", "put 2", "put 4", "put 4"]
    );
}

pub async fn run_record(commit: &str) {
    let deployment = restore_case(commit, "webhook-load").await;
    let status = deployment.sink_command(&["status"]).await.unwrap();
    assert_contains(&status, "1 of 5 rows of an unfinished");
    assert_contains(&status, "403");
}
