//! Repairs of documents with embeddings.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::Sink;
use serde_json::json;

use crate::support::world::{SERVICE, World, as_snapshot, rows_at, titled};

#[test]
fn a_repair_embeds_only_wrong_texts_and_does_so_in_its_preparation() {
    for endpoint in [SERVICE, "turbopuffer"] {
        let world = World::embedding(endpoint);
        let titles = ["a", "bb", "ccc", ""];
        world.write(as_snapshot(rows_at(100, &titles))).unwrap();
        let documents = || {
            let mut documents = world.active();
            for document in &mut documents {
                document["written_at"] = json!(0);
            }
            documents
        };
        let original = documents();
        let mut damaged = original[..2].to_vec();
        damaged[0]["foreign"] = json!(1);
        damaged[1]["title"] = json!("other");
        damaged[1]["meaning"] = json!([9, 9]);
        let damage = json!({"upsert_rows": damaged, "deletes": [3]});
        world.call(
            "POST",
            &format!("/v2/namespaces/{}", world.active_name()),
            &damage,
        );
        world.embedded.set(0);

        // The rows have the time of the snapshot, as they do straight after `run --once`.
        let mut repair = rows_at(100, &titles);
        repair.info.committed = Some(repair.info.upper);
        let (mut sink, stored) = world.open(titled());
        let stored = stored.unwrap();
        sink.write(&mut repair.clone(), Some(&stored), &stored)
            .unwrap();
        assert_eq!(world.embedded.get(), 2, "{endpoint}");
        assert_eq!(sink.checkpoint().unwrap(), Some(stored));

        world.write(repair).unwrap();
        assert_eq!(world.embedded.get(), 2, "{endpoint}");
        assert_eq!(documents(), original);
    }
}
