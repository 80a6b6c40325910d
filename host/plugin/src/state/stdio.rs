//! Standard output and error as lines of the sink's log.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::io::AsyncWrite;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

use crate::bindings::materialize::sink::log::Level;
use crate::host::Account;
use crate::log::TEXT;
use crate::mutex::lock;

/// The maximum size of one write, in bytes. A host call is not interrupted, so this bounds the time
/// between two checks of the clocks.
const WRITE_BYTES: usize = 64 << 10;

/// Clones share the unfinished line, because guests often open a new stream for each write.
#[derive(Clone)]
pub(super) struct LogStream(Arc<Mutex<Line>>);

struct Line {
    account: Account,
    level: Level,
    /// At most [`TEXT`] bytes. The log would cut the rest anyway.
    bytes: Vec<u8>,
}

impl LogStream {
    pub(super) fn new(account: &Account, level: Level) -> Self {
        Self(Arc::new(Mutex::new(Line {
            account: account.clone(),
            level,
            bytes: Vec::new(),
        })))
    }

    pub(super) fn end_line(&self) {
        lock(&self.0).end();
    }
}

impl Line {
    fn append(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|&byte| byte == b'\n') {
            let room = TEXT - self.bytes.len();
            self.bytes.extend_from_slice(&part[..part.len().min(room)]);
            if part.ends_with(b"\n") {
                self.end();
            }
        }
    }

    fn end(&mut self) {
        let line = self.bytes.trim_ascii_end();
        if !line.is_empty() {
            let message = String::from_utf8_lossy(line);
            self.account.emit(self.level, &message, &[]);
        }
        self.bytes.clear();
    }
}

/// Logs the unfinished line, because the last output before a trap is often its only explanation.
impl Drop for Line {
    fn drop(&mut self) {
        self.end();
    }
}

impl IsTerminal for LogStream {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for LogStream {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    /// Only WASI 0.3 calls this, and it is not linked.
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(tokio::io::sink())
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for LogStream {
    async fn ready(&mut self) {}
}

impl OutputStream for LogStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.len() > WRITE_BYTES {
            return Err(StreamError::trap(
                "a write exceeds what `check-write` allows",
            ));
        }
        lock(&self.0).append(&bytes);
        Ok(())
    }

    /// Unbuffered output is flushed after every word, so this does not end the line.
    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(WRITE_BYTES)
    }
}
