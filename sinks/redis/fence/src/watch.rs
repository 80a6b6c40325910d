//! Notices a sink that has claimed this sink's keys because its ACL hid this sink from it.

use std::collections::BTreeSet;

use mz_sink_guest::redis::{Command, Redis};
use mz_sink_guest::wording::{log_failure, warning};
use mz_sink_guest::{Error, Level, Log, Result};

use crate::peers::UNREADABLE;
use crate::store::{Cursor, SCAN_COUNT, Store, first_cursor};

/// Together, these bound the load on a large database.
const INTERVAL_MS: u64 = 5000;
const PAGES: usize = 5;

/// A scan for other sinks that is spread over many writes.
#[derive(Default)]
pub(crate) struct Watch {
    cursor: Cursor,
    /// The frontier from which the scan continues.
    due: u64,
    /// The sinks that check their own claims, or that have been reported.
    ignored: BTreeSet<String>,
}

impl<H: Redis + Log> Store<H> {
    /// Continues the scan if that is due, and returns whether this sink must yield keys to another.
    pub(crate) fn is_contested(&mut self, frontier: u64) -> Result<bool> {
        if frontier < self.watch.due {
            return Ok(false);
        }
        self.watch.due = frontier.saturating_add(INTERVAL_MS);
        let mut cursor = self.watch.cursor.take().or_else(first_cursor);
        // Unlike a script, this also works if the database has become sharded.
        let peers = self.scan_peers(
            &Command::new("SCAN"),
            &mut cursor,
            PAGES,
            SCAN_COUNT,
            &self.watch.ignored,
        );
        self.watch.cursor = cursor;
        let peers = match peers {
            // An unreadable ownership record fails claims, but must not stop a running sink.
            Err(Error::Permanent(failure)) if failure.code == UNREADABLE => return Ok(false),
            peers => peers?,
        };
        if peers.is_incomplete {
            self.warn_of_hidden_peers();
        }
        let own = self.owner()?;
        for peer in peers.known {
            if peer.has_written_blindly_to(&own) {
                if peer.has_authority_over(&own) {
                    return Ok(true);
                }
                // Any tenant can forge its own record, so that must not stop another's sink.
                let shared = warning(
                    "a sink of another tenant also writes this sink's keys",
                    "retire it with --keep-data, and run `mz-wasm-sink verify --repair`",
                );
                log_failure(&self.host, Level::Error, &shared, &[]);
            } else if !peer.record.is_verified || peer.record.is_blind {
                continue;
            }
            self.watch.ignored.insert(peer.id);
        }
        Ok(false)
    }
}
