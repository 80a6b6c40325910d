//! A number or an API key may select the table of a leased sink, or may not.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use e2e::{PATIENCE, guest};
use emulator::{Answer, Api, Call, Server};
use serde_json::json;

use super::Site;

/// Completes every task of Meilisearch, and counts those that empty or drop an index.
#[derive(Default)]
struct Deletions(AtomicUsize);

impl Api for Deletions {
    fn route(&self, _: &str, _: &str) -> &'static str {
        "any"
    }

    fn max_body_bytes(&self) -> usize {
        1 << 20
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        self.0
            .fetch_add(usize::from(call.method == "DELETE"), Ordering::Relaxed);
        Answer::json(
            200,
            &json!({ "taskUid": 0, "status": "succeeded", "results": [] }),
        )
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        Answer::json(status, &json!({ "message": text }))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn leased_sinks_with_other_numbers_or_keys_leave_each_other_alone() {
    let site = Site::new().await;
    let deletions = Arc::new(Deletions::default());
    let server = Server::start(([127, 0, 0, 1], 0).into(), deletions.clone())
        .await
        .unwrap();
    let url = server.url();
    let component = guest("meilisearch").unwrap();
    e2e::cache(&component).unwrap();
    let command = async |line: &str, (id, table, key): (&str, u32, &str)| {
        site.configure(&format!(
            "version = 2\ncomponent.file = {component:?}\ncheckpoint.store = 'file:{id}'\n\
             grants.http = ['{url}']\nsecrets.meilisearch_key = {{ env = 'KEY', hosts = ['{url}'] }}\n\
             sink = {{ url = '{url}', table = {table} }}\nverify.on_start = false"
        ));
        site.edit("sink_id = 's'", &format!("sink_id = '{id}'"));
        let ended = site
            .start_with(line, &[("KEY", key)])
            .end(PATIENCE)
            .await
            .unwrap();
        assert_eq!(ended.code, Some(0), "{}", ended.output);
        (ended.output, deletions.0.swap(0, Ordering::Relaxed))
    };
    let sinks = [
        ("a", 101, "first-api-key"),
        ("b", 202, "first-api-key"),
        ("c", 101, "second-api-key"),
    ];
    for sink in sinks {
        command("run --once", sink).await;
    }
    for sink in sinks {
        let (output, deleted) = command("run --once", sink).await;
        assert!(
            deleted == 0 && !output.contains("has also written"),
            "{output}"
        );
    }

    let edited = ("a", 303, "first-api-key");
    for is_first in [true, false] {
        let (output, _) = command("run --once", edited).await;
        assert_eq!(output.contains("sink.table changed"), is_first, "{output}");
    }

    let (output, deleted) = command("retire --yes", edited).await;
    assert!(
        deleted == 0 && output.contains("the sink b or c may write"),
        "{output}"
    );
    // Nothing records any more that the target was not shared.
    assert_eq!(command("retire --yes --delete-data", edited).await.1, 0);
    let (_, advised) = output.split_once("run this command with ").unwrap();
    let advised = format!("retire --yes {}", advised.lines().next().unwrap());
    assert_eq!(command(&advised, edited).await.1, 1);
}
