//! Stores of the [ledger](mz_sink_core::ledger).

mod postgres;
mod sqlite;

pub use postgres::{LedgerKeys, PostgresLedger};
pub use sqlite::FileLedger;

/// Page ids are far below 2^63.
fn signed(id: u64) -> i64 {
    i64::try_from(id).unwrap_or(i64::MAX)
}
