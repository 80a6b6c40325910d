//! Writes to a server that has reached `maxmemory`.
//!
//! Redis checks the limit only at a script's first write, and only if that command can allocate. A write that
//! fails there is repeated with [`Store::is_full`] set. Scripts then begin with a harmless write, which exempts
//! them from the limit, unless they would make the data grow:
//!
//! | on a full server | |
//! | --- | --- |
//! | checkpoints, fences and ownership, whose size is bounded | forced |
//! | deletes, rows that have expired, existing members, and values that are no larger than the ones they replace | forced |
//! | new keys and members, larger values and stream entries | subject to the limit |

use std::borrow::Cow;

use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Error, Result};

use crate::operation::{Action, Expiry, Operation};
use crate::store::Store;

/// An EXPIRE with an invalid argument. Unlike the flag `allow-oom`, it also works before Redis 7.
const FORCE: &str = include_str!("lua/force.lua");
const IS_MEMBER: &str = include_str!("lua/member.lua");
const SIZE: &str = include_str!("lua/size.lua");

/// The code of the error for a full server.
pub const OUT_OF_MEMORY: &str = "redis-out-of-memory";

pub(crate) fn is_out_of_memory(error: &Error) -> bool {
    matches!(error, Error::Retryable(failure) if failure.code == OUT_OF_MEMORY)
}

/// The script, exempt from `maxmemory` if `is_forced`.
pub(crate) fn script(source: &str, is_forced: bool) -> Cow<'_, str> {
    if is_forced {
        format!("{FORCE}{source}").into()
    } else {
        source.into()
    }
}

impl<H: Redis> Store<H> {
    /// Splits operations into those that need no more memory, and the others.
    pub(crate) fn split_by_growth(
        &self,
        operations: Vec<Operation>,
    ) -> Result<(Vec<Operation>, Vec<Operation>)> {
        let query = |operation: &Operation| {
            let eval = |script| Command::eval(script, vec![operation.key.clone()]);
            match &operation.action {
                Action::Set(_) => Some(eval(SIZE).arg("GET")),
                Action::Hash(_) => Some(eval(SIZE).arg("HGETALL")),
                Action::Add(member) => Some(eval(IS_MEMBER).arg("SISMEMBER").arg(&**member)),
                Action::AddSorted([_, member]) => {
                    Some(eval(IS_MEMBER).arg("ZSCORE").arg(&**member))
                }
                Action::Delete | Action::Remove(..) | Action::Append(_) => None,
            }
        };
        let has_time = |operation: &Operation| matches!(operation.expiry, Some(Expiry::At(_)));
        let now_ms = if operations.iter().any(has_time) {
            self.now_ms()?
        } else {
            0
        };
        let mut sizes = self
            .send(operations.iter().filter_map(query).collect())?
            .into_iter();
        Ok(operations
            .into_iter()
            .partition(|operation| match operation.action {
                Action::Delete | Action::Remove(..) => true,
                Action::Add(_) | Action::AddSorted(_) => sizes.next() == Some(Reply::Int(1)),
                Action::Append(_) => false,
                Action::Set(_) | Action::Hash(_) => {
                    let bytes = operation.action.bytes() as i64;
                    matches!(sizes.next(), Some(Reply::Int(stored)) if stored >= bytes)
                        || matches!(operation.expiry, Some(Expiry::At(time)) if time <= now_ms)
                }
            }))
    }
}
