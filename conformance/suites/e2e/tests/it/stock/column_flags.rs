//! An event sink and `ADD COLUMN`, a preview feature. Like `flags`, it is skipped without a system URL.

use serde_json::Value;

use super::scenario::{QUICK, Scenario, TABLE, stop};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_event_sink_gets_the_backfill_of_an_added_column() {
    for format in ["", "sink.event_format = 'before-after'"] {
        let s = Scenario::with_flags(&["enable_alter_table_add_column"]).await;
        let receiver = event_receiver::Server::start().await.unwrap();
        let url = receiver.url();
        let webhook = format!(
            "version = 2\ncomponent.file = 'builtin:webhook'\ncheckpoint.store = 'file:e2e.checkpoint'\n\
             grants.http = ['{url}']\nsink.url = '{url}/hook'"
        );
        let mut host = s.start_builtin(&[&webhook, TABLE, QUICK, format]);
        host.until("the snapshot", async |_| receiver.received().len() == 2)
            .await;
        // This event follows the commit of the snapshot.
        s.sql("INSERT INTO $a.t VALUES (3, 'c')").await;
        host.until("the insert", async |_| receiver.received().len() == 3)
            .await;

        s.sql("ALTER TABLE $a.t ADD COLUMN x text; UPDATE $a.t SET x = 'set' WHERE id = 2")
            .await;
        host.until("the backfill", async |_| receiver.received().len() > 3)
            .await;
        host.until_logged("resynced").await;
        stop(host).await;
        let row = |body: &[u8]| {
            let event: Value = serde_json::from_slice(body).unwrap();
            format!("{} {}", event["row"]["id"], event["row"]["x"])
        };
        let received = receiver.received();
        let rows: Vec<_> = received[3..]
            .iter()
            .map(|request| row(&request.body))
            .collect();
        assert_eq!(rows, [r#"2 "set""#]);
    }
}
