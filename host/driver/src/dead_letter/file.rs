//! Locks, reads and rewrites the dead-letter file. Workers append to it, and operators remove
//! lines.
//!
//! A worker holds a shared lock for as long as it runs, so that several can append (one may be
//! about to fence the other). A command that removes lines holds an exclusive lock, writes a new
//! file and renames it over the old one. A crash therefore leaves either the old or the new file.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mz_sink_core::dead_letter::index::Index;
use mz_sink_core::dead_letter::{Entry, Line, ReadError};
use mz_sink_files::Mode;
use mz_sink_message::{Message, command};

use super::new_index;

/// Why a dead-letter file cannot be used. Never contains row values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum LetterFileError {
    /// A file operation failed.
    Io {
        /// The path of the dead-letter file.
        path: PathBuf,
        /// The failed operation, as the message words it: `read`, `written` or `locked`.
        what: &'static str,
        /// The error from the operating system.
        error: io::Error,
    },
    /// The path is not a regular file, but for example a directory, a pipe or a device.
    NotAFile(PathBuf),
    /// The file is locked by a running worker, or by a command that removes lines.
    InUse(PathBuf),
    /// The file is not a valid dead-letter file.
    Content {
        /// The path of the dead-letter file.
        path: PathBuf,
        /// Why the file could not be parsed.
        error: ReadError,
    },
}

impl LetterFileError {
    /// Returns the error message with its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Io { path, what, error } => {
                Message::new(format!("{} cannot be {what}: {error}", path.display()))
                    .advise("check the path and its permissions")
            }
            Self::NotAFile(path) => {
                Message::new(format!("{} is not a regular file", path.display()))
                    .advise("use a dedicated file")
            }
            Self::InUse(path) => Message::new(format!(
                "{} is in use by a running sink or another dlq command",
                path.display()
            ))
            .advise_with(
                "stop that first. {} stops a sink without releasing held history",
                [command("pause")],
            ),
            Self::Content { path, error } => error.message().after(format!("{}: ", path.display())),
        }
    }
}

pub(super) fn io_error(
    path: &Path,
    what: &'static str,
) -> impl FnOnce(io::Error) -> LetterFileError {
    let path = path.to_owned();
    move |error| LetterFileError::Io { path, what, error }
}

/// Opens the file for appending, and takes a shared lock on it.
pub(super) fn open_to_append(path: &Path) -> Result<File, LetterFileError> {
    loop {
        // Opening a named pipe could block until it has a reader.
        if path.exists() && !path.is_file() {
            return Err(LetterFileError::NotAFile(path.into()));
        }
        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path)
            .map_err(io_error(path, "written"))?;
        // Repair an unterminated last line, so that the next append starts on a new line.
        if file.try_lock().is_ok() {
            end_last_line(&file).map_err(io_error(path, "written"))?;
        }
        share(&file, path)?;
        if is_at(&file, path) {
            return Ok(file);
        }
    }
}

/// Takes a shared lock on `file`, replacing any lock already held through it. Retries for half a
/// second. That outlasts another worker's brief exclusive lock, but an operator's command holds its
/// lock for longer.
pub(super) fn share(file: &File, path: &Path) -> Result<(), LetterFileError> {
    const MAX_ATTEMPTS: u32 = 50;
    const WAIT: Duration = Duration::from_millis(10);
    for _ in 0..MAX_ATTEMPTS {
        match file.try_lock_shared() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) => std::thread::sleep(WAIT),
            Err(TryLockError::Error(error)) => return Err(io_error(path, "locked")(error)),
        }
    }
    Err(LetterFileError::InUse(path.into()))
}

/// Whether `path` still refers to `file`, which may have been replaced before it was locked.
pub(super) fn is_at(file: &File, path: &Path) -> bool {
    let identity = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
    let here = file.metadata().map(identity);
    matches!((here, path.metadata().map(identity)), (Ok(a), Ok(b)) if a == b)
}

/// Makes the file end with a newline. A line that a crash has truncated is removed, which is safe
/// because its batch was not committed and is delivered again. A complete line gets its missing
/// newline.
fn end_last_line(mut file: &File) -> io::Result<()> {
    const BLOCK: u64 = 64 << 10;
    let length = file.metadata()?.len();
    let mut start = length;
    let mut line = Vec::new();
    while start > 0 && !line.contains(&b'\n') {
        let end = start;
        start = end.saturating_sub(BLOCK);
        let mut block = vec![0; (end - start) as usize];
        file.seek(SeekFrom::Start(start))?;
        file.read_exact(&mut block)?;
        block.append(&mut line);
        line = block;
    }
    let line = match line.iter().rposition(|byte| *byte == b'\n') {
        Some(at) => &line[at + 1..],
        None => &line,
    };
    if line.is_empty() {
        return Ok(());
    }
    // A line that fails to parse is complete, but in a newer format.
    if let Ok(Line::Fragment(_)) = Line::parse(&String::from_utf8_lossy(line), 1) {
        tracing::warn!(
            bytes = line.len(),
            "dropping the last dead letter, which was only partly written; if a crash has cut it \
             off, its row will be delivered again"
        );
        file.set_len(length - line.len() as u64)?;
    } else {
        file.write_all(b"\n")?;
    }
    file.sync_data()
}

/// An indexed dead-letter file, which an operator's command lists or removes lines from. Lines that
/// are appended later are not seen.
#[derive(Debug)]
pub struct LetterFile {
    path: PathBuf,
    file: File,
    is_locked: bool,
    index: Index,
    /// The number of lines that were read, without the fragment.
    lines: usize,
    /// The last line, if its write was interrupted.
    pub fragment: Option<String>,
}

impl LetterFile {
    /// Reads the file without locking it, so a worker may be running.
    ///
    /// # Errors
    /// Returns an error if the file is missing, unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self, LetterFileError> {
        Self::parse(path, open(path)?, false)
    }

    /// Reads the file, and holds an exclusive lock on it until the result is dropped.
    ///
    /// # Errors
    /// Returns [`LetterFileError::InUse`] if a worker or another command has locked the file, and
    /// otherwise the same errors as [`Self::read`].
    pub fn lock(path: &Path) -> Result<Self, LetterFileError> {
        // Resolve symlinks, so that a rewrite replaces the file and not the link.
        let path = path.canonicalize().map_err(io_error(path, "read"))?;
        loop {
            let file = open(&path)?;
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => return Err(LetterFileError::InUse(path)),
                Err(TryLockError::Error(error)) => return Err(io_error(&path, "locked")(error)),
            }
            if is_at(&file, &path) {
                return Self::parse(&path, file, true);
            }
        }
    }

    fn parse(path: &Path, file: File, is_locked: bool) -> Result<Self, LetterFileError> {
        let mut index = new_index();
        let mut lines = 0;
        let mut fragment = None;
        for line in parse_lines(path, &file) {
            match line? {
                Line::Entry(entry) => drop(index.add(&entry)),
                Line::Blank => {}
                Line::Fragment(text) => {
                    fragment = Some(text);
                    break;
                }
            }
            lines += 1;
        }
        Ok(Self {
            path: path.into(),
            file,
            is_locked,
            index,
            lines,
            fragment,
        })
    }

    /// Reads the dead letters and the displacements, the oldest first.
    fn live_entries(
        &self,
    ) -> Result<impl Iterator<Item = Result<Entry, LetterFileError>>, LetterFileError> {
        (&self.file)
            .rewind()
            .map_err(io_error(&self.path, "read"))?;
        let lines = parse_lines(&self.path, &self.file).take(self.lines);
        Ok(lines.filter_map(|line| match line {
            Ok(Line::Entry(entry)) if self.index.is_live(&entry) => Some(Ok(*entry)),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }))
    }

    /// Calls `visit` with each dead letter, the oldest first.
    ///
    /// # Errors
    /// Returns an error if the file can no longer be read.
    pub fn for_each(&mut self, mut visit: impl FnMut(Entry)) -> Result<(), LetterFileError> {
        for entry in self.live_entries()? {
            let entry = entry?;
            if !entry.displaced {
                visit(entry);
            }
        }
        Ok(())
    }

    /// Writes a dead-letter file with only the entries for which `keeps` is true.
    ///
    /// # Errors
    /// Returns an error if this file cannot be read, or `out` cannot be written.
    pub fn copy(&self, keeps: impl Fn(&Entry) -> bool, out: &mut dyn Write) -> io::Result<()> {
        for entry in self.live_entries().map_err(io::Error::other)? {
            let entry = entry.map_err(io::Error::other)?;
            if keeps(&entry) {
                writeln!(out, "{}", entry.line)?;
            }
        }
        out.write_all(self.fragment.as_deref().unwrap_or_default().as_bytes())
    }

    /// Atomically removes the entries for which `keeps` returns false.
    ///
    /// # Errors
    /// Returns an error if the new file cannot be written. The old file is then unchanged.
    pub fn keep_only(&mut self, keeps: impl Fn(&Entry) -> bool) -> Result<(), LetterFileError> {
        if !self.is_locked {
            return Err(LetterFileError::InUse(self.path.clone()));
        }
        replace(&self.path, &self.file, |new| self.copy(keeps, new))
            .map_err(io_error(&self.path, "written"))
    }
}

/// Parses `file` from its current position.
pub(super) fn parse_lines(
    path: &Path,
    file: &File,
) -> impl Iterator<Item = Result<Line, LetterFileError>> {
    let mut reader = BufReader::with_capacity(64 << 10, file);
    let mut bytes = Vec::new();
    (1..).map_while(move |number| {
        bytes.clear();
        match reader.read_until(b'\n', &mut bytes) {
            Ok(0) => return None,
            Ok(_) => {}
            Err(error) => return Some(Err(io_error(path, "read")(error))),
        }
        // Decode lossily, so that the parser reports a damaged line by its number.
        let line = Line::parse(&String::from_utf8_lossy(&bytes), number);
        Some(line.map_err(|error| LetterFileError::Content {
            path: path.into(),
            error,
        }))
    })
}

pub(super) fn open(path: &Path) -> Result<File, LetterFileError> {
    if path.exists() && !path.is_file() {
        return Err(LetterFileError::NotAFile(path.into()));
    }
    File::open(path).map_err(io_error(path, "read"))
}

/// Replaces the exclusively locked file `old` at the canonical `path` with one that `fill` writes.
pub(super) fn replace(
    path: &Path,
    old: &File,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let fill = |file: &mut File| {
        let mut out = BufWriter::new(file);
        fill(&mut out)?;
        out.flush()
    };
    mz_sink_files::replace_exclusively(path, fill, Mode::Exact(old.metadata()?.permissions()))
}
