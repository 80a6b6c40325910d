//! Acknowledgements when a failover loses pieces.

use std::cell::{Cell, RefCell};

use mz_sink_guest::redis::{Command, RedisError, Reply};
use mz_sink_guest::{Chunk, Info, PullError};
use redis_fence::{Action, Operation, Write};

use super::*;

/// Accepts every piece, and keeps the token of the last one.
#[derive(Default)]
struct Primary {
    token: RefCell<Vec<u8>>,
    is_down: Cell<bool>,
}

impl Redis for &Primary {
    fn pipeline(&self, _: &str, commands: Vec<Command>) -> Result<Vec<Reply>, RedisError> {
        if self.is_down.get() {
            return Err(RedisError::NotSent("down".into()));
        }
        let reply = |Command(words): Command| {
            let value = if words[0] == b"EVAL" {
                let keys: usize = String::from_utf8_lossy(&words[2]).parse().expect("a count");
                self.token.replace(words[3 + keys + 3].clone());
                "ok".into()
            } else {
                self.token.borrow().clone()
            };
            Reply::Array(vec![Reply::Bytes(value)])
        };
        Ok(commands.into_iter().map(reply).collect())
    }

    fn transaction(&self, name: &str, commands: Vec<Command>) -> Result<Vec<Reply>, RedisError> {
        self.pipeline(name, commands)
    }

    fn is_cluster(&self, _: &str) -> Result<bool, RedisError> {
        Ok(false)
    }

    fn declare_acl(&self, _: &str, _: &[String]) {}
}

#[derive(Default)]
struct Rows(Vec<u64>);

impl Batch for Rows {
    fn info(&self) -> Info {
        Info::default()
    }

    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        self.0.extend(first_row..first_row + rows);
    }

    fn next(&mut self, _: u32) -> Result<Option<Chunk>, PullError> {
        Ok(None)
    }

    fn next_json(&mut self, _: u32) -> Result<Option<String>, PullError> {
        Ok(None)
    }

    fn rewind(&mut self) {}

    fn reject(&mut self, _: u64, _: &str, _: &str) -> Result<(), PullError> {
        Ok(())
    }
}

/// Sends the rows 0 and 2 as one piece each, and queues row 3. Returns the rows that are acknowledged after `fault`.
fn attempt(
    store: &mut Store<&Primary>,
    acknowledged: &mut Acknowledged,
    fault: impl FnOnce(&Primary),
) -> Vec<u64> {
    acknowledged.check(store, None, false).expect("not a skip");
    let mut write = Write::begin(store, None, "next").expect("a write");
    let mut positions = Positions::default();
    let mut rows = Rows::default();
    for position in [0, 2, 3] {
        write.flush().expect("a piece");
        positions.push("s", Some(position));
        write
            .push(Operation::new("s".into(), Action::Append(Vec::new())))
            .expect("queued");
    }
    fault(write.store.host);
    acknowledged.extend(write.store, write.receipt(), &positions, &mut rows);
    rows.0
}

fn lose_last_piece(primary: &Primary) {
    *primary.token.borrow_mut().last_mut().expect("a token") -= 1;
}

fn open(primary: &Primary) -> Store<&Primary> {
    Store::open(primary, "main".into(), "test", Vec::new()).expect("a store")
}

#[test]
fn nothing_is_acknowledged_without_proof_that_redis_still_has_it() {
    for fault in [lose_last_piece, |primary: &Primary| {
        primary.is_down.set(true)
    }] {
        let primary = Primary::default();
        assert!(attempt(&mut open(&primary), &mut Acknowledged::default(), fault).is_empty());
    }
}

#[test]
fn a_batch_is_not_skipped_while_acknowledged_entries_are_lost() {
    let primary = Primary::default();
    let mut acknowledged = Acknowledged::default();
    let mut store = open(&primary);
    assert_eq!(attempt(&mut store, &mut acknowledged, |_| {}), [0, 2]);
    assert!(acknowledged.check(&store, None, true).is_ok());
    lose_last_piece(&primary);
    assert!(acknowledged.check(&store, None, true).is_err());
    attempt(&mut store, &mut acknowledged, |_| {});
    assert!(acknowledged.check(&store, None, true).is_ok());
}
