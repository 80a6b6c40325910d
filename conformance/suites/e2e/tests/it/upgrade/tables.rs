//! An archive keeps its marked rows, and a total keeps its one record.

use e2e::PATIENCE;
use e2e::release::{CREATE_TOTAL, Deployment, fixtures};

use super::state::restore_case;
use super::{DURING_UPGRADE, resume};

/// Returns the text in the one row and column of `query`.
async fn stored(deployment: &Deployment, query: &str) -> String {
    let postgres = deployment.database.connect().await.unwrap();
    postgres.query_one(query, &[]).await.unwrap().get(0)
}

/// Like [`stored`], after checking the target with `check` and `verify`.
async fn verified(deployment: &Deployment, query: &str) -> String {
    for command in [&["check"][..], &["verify", "--values"]] {
        deployment.sink_command(command).await.unwrap();
    }
    stored(deployment, query).await
}

pub async fn archive(commit: &str) {
    const MARKED: &str = "SELECT string_agg(item, ' ' ORDER BY auction_id) FROM auction_board \
                          WHERE deleted_at IS NOT NULL";
    let mut deployment = restore_case(commit, "postgres-archive").await;
    assert_eq!(stored(&deployment, MARKED).await, "rug");
    // The row that the release has marked returns, and another one leaves.
    resume(&mut deployment, &fixtures(commit)).await;
    assert_eq!(verified(&deployment, MARKED).await, "vase");
}

pub async fn total(commit: &str) {
    let mut deployment = restore_case(commit, "postgres-total").await;
    deployment.execute(&[CREATE_TOTAL]).await.unwrap();
    resume(&mut deployment, &fixtures(commit)).await;
    let record = "SELECT concat_ws(' ', mz_singleton, amounts) FROM total";
    assert_eq!(verified(&deployment, record).await, "1 43");
}

/// The release has recorded which tables had rows at its last commit.
pub async fn truncation(commit: &str) {
    let mut deployment = restore_case(commit, "postgres-table").await;
    let postgres = deployment.database.connect().await.unwrap();
    postgres
        .batch_execute("TRUNCATE auction_board")
        .await
        .unwrap();
    deployment.execute(DURING_UPGRADE).await.unwrap();
    let ended = deployment.run().unwrap().end(PATIENCE).await.unwrap();
    ended.assert(1, &["was truncated or emptied"]);
}
