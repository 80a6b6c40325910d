//! The limits on writes that are embedded.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::{ColumnType, Error, ReadBack, Values};
use serde_json::{Value, json};
use turbopuffer_sim::Account;

use crate::support::world::*;
use crate::support::*;

fn native(batch_texts: u32, account: Account) -> World {
    let mut world = World::embedding("turbopuffer");
    world.settings["max_request_rows"] = json!(1000);
    world.settings["transforms"][0]["batch_texts"] = json!(batch_texts);
    world.server.set_account(account);
    world
}

#[test]
fn rows_with_and_without_text_can_be_in_one_batch() {
    let world = native(128, Account::default());
    let mut batch = as_snapshot(rows_at(60, &["a", "", "ccc"]));
    world.run(&mut batch).unwrap();
    assert_eq!(
        (
            batch.rejected.len(),
            world.active().len(),
            world.embedded.get()
        ),
        (0, 3, 2)
    );
}

#[test]
fn the_row_limit_counts_new_rows_and_neither_reused_nor_deleted_ones() {
    for (batch_texts, limit) in [(30, 30), (2048, 256)] {
        let world = native(batch_texts, Account::default());
        world.intercept(move |_, request| {
            let columns = &body(request)["upsert_columns"];
            let rows = columns["id"].as_array()?.len();
            if columns["meaning"].is_null() {
                assert!(rows <= limit);
            } else {
                assert_eq!(rows, 300);
            }
            None
        });
        world.write(snapshot(300)).unwrap();
        world.write(snapshot(300)).unwrap();
        let mut deletes = puts(300);
        let columns = deletes.chunks[0].columns().to_vec();
        deletes.chunks = vec![chunk(0, columns, 300, &Vec::from_iter(0..300))];
        world.write(deletes).unwrap();
        assert_eq!(world.embedded.get(), 300);
    }
}

#[test]
fn a_lower_row_limit_of_the_service_is_learned() {
    let world = native(
        128,
        Account {
            embedded_rows: 30,
            ..Account::default()
        },
    );
    let mut batch = snapshot(300);
    world.run(&mut batch).unwrap();
    assert_eq!((batch.rejected.len(), world.active().len()), (0, 300));
}

#[test]
fn a_write_above_the_token_rate_is_shrunk() {
    let world = native(
        128,
        Account {
            embedded_bytes: 500,
            ..Account::default()
        },
    );
    for mut batch in [snapshot(100), rows_at(95, &["twenty bytes of text"; 100])] {
        world.run(&mut batch).unwrap();
        assert_eq!((batch.rejected.len(), world.active().len()), (0, 100));
    }
    assert_eq!(world.embedded.get(), 200);
}

#[test]
fn a_row_that_always_gets_429_is_left_to_the_hosts_retries() {
    let world = native(
        128,
        Account {
            embedded_bytes: 0,
            ..Account::default()
        },
    );
    let mut batch = snapshot(4);
    assert!(matches!(
        world.run(&mut batch).map(drop),
        Err(Error::Retryable(_))
    ));
    assert_eq!(batch.rejected, []);
}

#[test]
fn a_request_above_the_token_rate_of_an_embeddings_service_is_shrunk() {
    let world = World::embedding(SERVICE);
    world.intercept(|_, request| {
        (body(request)["input"].as_array()?.len() > 2).then(|| raw(429, "", &[]))
    });
    world.write(snapshot(10)).unwrap();
    assert_eq!((world.active().len(), world.embedded.get()), (10, 10));
}

#[test]
fn an_empty_text_is_omitted_but_not_read_back_as_null() {
    let world = native(128, Account::default());
    // The second snapshot reuses the vectors, so that one request has all rows.
    for _ in 0..2 {
        let ids = full(Values::Uints(vec![1, 2, 3]));
        let titles = with_nulls(0b011, Values::texts(["a", "", ""]));
        let mut sink = world
            .run(&mut as_snapshot(changes(vec![ids, titles], 3)))
            .unwrap();
        assert_eq!(world.active()[1].get("title"), None);
        let rows: Vec<Value> = serde_json::from_str(&sink.rows(0, None, 10).unwrap().rows).unwrap();
        assert_eq!(
            Value::from_iter(rows.iter().map(|row| row["title"].clone())),
            json!(["a", "", null])
        );
    }
}

#[test]
fn a_fifth_native_embedding_is_refused() {
    let columns = ["a", "b", "c", "d", "e"].map(|name| (name, ColumnType::Text));
    let transforms = columns.each_ref().map(|(name, _)| {
        json!({"attribute": format!("v{name}"), "sources": [name], "endpoint": "turbopuffer", "model": "m", "dimensions": 2})
    });
    let host = FakeHost::default();
    host.answers(no_namespace());
    let open = |count| {
        open(
            &host,
            json!({"transforms": transforms[..count]}),
            vec![view("v", 1, &columns)],
        )
        .map(drop)
    };
    open(4).unwrap();
    assert!(
        open(5)
            .unwrap_err()
            .to_string()
            .contains("allows at most 4")
    );
}

#[test]
fn the_token_rate_paces_new_embeddings_only() {
    for endpoint in [SERVICE, "turbopuffer"] {
        let mut world = World::embedding(endpoint);
        world.settings["embedding_tokens_per_minute"] = json!(1500);
        world.intercept(|world, _| {
            // Five texts of five tokens per second.
            assert!(world.embedded.get() as u64 <= 5 + world.elapsed_ms.get() / 200);
            None
        });
        world.write(snapshot(0)).unwrap();
        for time in [70, 80] {
            world
                .write(rows_at(time, &["twenty bytes of text"; 50]))
                .unwrap();
            assert_eq!((world.embedded.get(), world.elapsed_ms.get()), (50, 9000));
        }
    }
}
