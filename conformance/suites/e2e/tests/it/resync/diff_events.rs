//! Events under the diff envelope.

use std::sync::{Arc, Mutex};

use super::{ORDERS, Site};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_event_of_a_resync_is_replayed_with_its_payload() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit("[source]", "[source]\nenvelope = 'diff'");
    site.edit("[sink]", "[sink]\nstatuses = { 422 = 'reject' }");
    let mut host = site.start("run");
    site.committed(&mut host).await;
    site.stop(host).await;

    site.sql(&["INSERT INTO data.blue VALUES (9, 'new')"]).await;
    site.world.lose_history(ORDERS).await.unwrap();
    let refused = Arc::new(Mutex::new(Vec::new()));
    let record = refused.clone();
    site.receiver.refuse(move |request| {
        *record.lock().unwrap() = request.body.to_vec();
        Some(422)
    });
    let mut host = site.start("run");
    site.committed(&mut host).await;
    drop(host);

    site.receiver.refuse(|_| None);
    site.command("dlq replay --all --yes", 0).await;
    let replayed = site.receiver.received().pop().unwrap().body;
    assert_eq!(replayed, *refused.lock().unwrap());
    assert!(String::from_utf8_lossy(&replayed).contains(r#""resync":true"#));
}
