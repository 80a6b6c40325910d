//! Counts the dead letters of a file, and reads only the new lines for each later count.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::path::Path;

use mz_sink_core::dead_letter::index::{Counts, Index};
use mz_sink_core::dead_letter::{Entry, Line};

use super::file::{LetterFileError, io_error, is_at, open, parse_lines};
use super::new_index;

/// The counts of the lines that were read so far.
#[derive(Debug)]
pub struct Tally {
    index: Index,
    /// The file at the last count and its length, if it ended with a complete line. A closed file's
    /// inode could be reused by one that replaces it.
    counted: Option<(File, u64)>,
}

impl Default for Tally {
    fn default() -> Self {
        Self {
            index: new_index(),
            counted: None,
        }
    }
}

impl Tally {
    /// Returns the sum of `count` over the live lines of a file that has changed since the last call.
    ///
    /// # Errors
    /// Returns an error if the file is missing, unreadable or invalid.
    pub fn update(
        &mut self,
        path: &Path,
        count: impl Fn(&Entry) -> Counts,
    ) -> Result<Counts, LetterFileError> {
        let has_grown = |(file, length): &(File, u64)| {
            is_at(file, path) && file.metadata().is_ok_and(|now| now.len() > *length)
        };
        let (mut file, start) = match self.counted.take().filter(has_grown) {
            Some(counted) => counted,
            None => (open(path)?, 0),
        };
        if start == 0 {
            self.index = new_index();
        }
        file.seek(SeekFrom::Start(start))
            .map_err(io_error(path, "read"))?;
        let mut is_complete = true;
        for line in parse_lines(path, &file) {
            match line? {
                Line::Entry(entry) => drop(self.index.add_counted(&entry, count(&entry))),
                Line::Blank => {}
                Line::Fragment(_) => is_complete = false,
            }
        }
        let end = file.stream_position().map_err(io_error(path, "read"))?;
        self.counted = is_complete.then_some((file, end));
        Ok(self.index.counts())
    }
}
