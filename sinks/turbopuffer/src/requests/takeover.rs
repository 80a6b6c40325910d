//! Notices a takeover during a long write, so that a replaced worker stops paying for embeddings.
//!
//! The checkpoint is read beside the other requests, and the write never waits for it. A read that
//! fails changes nothing, because turbopuffer still refuses the commit.

use mz_sink_guest::{Clock, Error, Http, Level, Log};

use crate::checkpoint::ControlDocument;
use crate::client::Pending;
use crate::sink::Turbopuffer;

/// The time between two reads, and before the first.
const INTERVAL_NS: u64 = 2_000_000_000;

pub(super) struct TakeoverWatch<'a, H: Http> {
    sink: &'a Turbopuffer<H>,
    read: Option<Pending<H::Exchange>>,
    due_ns: u64,
}

impl<'a, H: Http + Clock + Log> TakeoverWatch<'a, H> {
    pub(super) fn new(sink: &'a Turbopuffer<H>) -> Self {
        Self {
            sink,
            read: None,
            due_ns: sink.client.host().monotonic_ns() + INTERVAL_NS,
        }
    }

    /// Starts a read if one is due. Fails if a finished read has found another checkpoint.
    pub(super) fn check(&mut self) -> Result<(), Error> {
        let sink = self.sink;
        let now_ns = sink.client.host().monotonic_ns();
        if self.read.is_none() && now_ns >= self.due_ns && !sink.prepares_repair {
            self.read = Some(sink.document.start_read(&sink.client));
        }
        let Some(read) = self.read.take_if(|read| !read.is_awaited()) else {
            return Ok(());
        };
        self.due_ns = now_ns + INTERVAL_NS;
        match ControlDocument::checkpoint_in(read) {
            Ok(found) if found.as_deref() != sink.control.text() => {
                return Err(Error::Conflict(found));
            }
            Ok(_) => {}
            Err(_) => self.excuse(),
        }
        Ok(())
    }

    /// Abandons the read in flight, if there is one.
    pub(super) fn end(&mut self) {
        if self.read.take().is_some() {
            self.excuse();
        }
    }

    /// Keeps the host from warning that a failed or abandoned read may have lost rows.
    fn excuse(&self) {
        let host = self.sink.client.host();
        let fields = [("mz:handled", "true")];
        host.log(Level::Debug, "the checkpoint was not read", &fields);
    }
}
