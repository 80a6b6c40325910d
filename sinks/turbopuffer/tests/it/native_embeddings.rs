//! The limits on writes that are embedded.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::Error;
use serde_json::json;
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
fn new_reused_and_deleted_rows_all_respect_the_row_limit() {
    for (batch_texts, limit) in [(30, 30), (2048, 256)] {
        let world = native(batch_texts, Account::default());
        world.intercept(move |_, request| {
            assert!(body(request)["upsert_columns"]["id"].as_array()?.len() <= limit);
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
