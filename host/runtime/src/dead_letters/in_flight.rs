//! Records the events that a resend is writing, so that those which it does not finish become dead letters.
//!
//! An old event makes a receiver wrong until the current row has followed it. The events cannot be stored
//! as dead letters beforehand, because none can be removed beside a running worker. They wait in a file of
//! the state folder instead, which the resend keeps locked. If it is killed, the next claim finds the file
//! unlocked.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use mz_sink_config::Config;
use mz_sink_core::dead_letter::{Entry, index};
use mz_sink_driver::DeadLetters;

use crate::state::failure_file;

/// The locked file.
pub(crate) struct InFlight {
    file: File,
    /// The length of what an earlier resend has left.
    earlier: u64,
}

impl InFlight {
    /// Durably adds `events` to the file. Does blocking I/O.
    pub(crate) fn begin(config: &Config, events: &[Entry]) -> io::Result<Self> {
        let busy = || io::Error::other("another resend of this sink is running");
        let mut locked = Self::lock(config)?.ok_or_else(busy)?;
        // The first line break ends a line that a kill has cut off.
        let lines = String::from_iter(events.iter().flat_map(|event| ["\n", &event.line]));
        locked.file.write_all(lines.as_bytes())?;
        locked.file.sync_data()?;
        Ok(locked)
    }

    /// Moves what a killed resend has left to `store`. Does blocking I/O.
    pub(crate) fn adopt(config: &Config, store: &dyn DeadLetters) -> io::Result<()> {
        let found = failure_file::of_resend(config).metadata();
        if found.is_ok_and(|found| found.len() > 0)
            && let Some(locked) = Self::lock(config)?
        {
            locked.finish(&BTreeSet::new(), store)?;
        }
        Ok(())
    }

    fn lock(config: &Config) -> io::Result<Option<Self>> {
        let path = failure_file::of_resend(config);
        failure_file::create_folder_of(&path)?;
        let mut options = OpenOptions::new();
        let file = (options.read(true).append(true).create(true).mode(0o600)).open(path)?;
        match file.try_lock() {
            Ok(()) => {
                let earlier = file.metadata()?.len();
                Ok(Some(Self { file, earlier }))
            }
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Forgets the added events, none of which was sent.
    pub(crate) fn cancel(self) -> io::Result<()> {
        self.file.set_len(self.earlier)
    }

    /// Moves the events to `store`, except those whose ids are `delivered`. Returns their number.
    pub(crate) fn finish(
        mut self,
        delivered: &BTreeSet<String>,
        store: &dyn DeadLetters,
    ) -> io::Result<usize> {
        let mut content = Vec::new();
        self.file.rewind()?;
        self.file.read_to_end(&mut content)?;
        let mut seen = delivered.clone();
        let events = content
            .split(|byte| *byte == b'\n')
            .filter_map(index::parse);
        let left = events.filter(|event| seen.insert(event.id.clone()));
        let lines = Vec::from_iter(left.map(|event| (event.line + "\n").into_bytes()));
        if !lines.is_empty() {
            store.amend(&|_, _| lines.clone())?;
        }
        self.file.set_len(0)?;
        Ok(lines.len())
    }
}
