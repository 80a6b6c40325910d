//! Tests a sink without a host: a closure replaces the network, and JSON strings make up a batch.
//!
//! The closure also implements `Log`, `Clock` and `Random`: log lines go to standard error, and
//! time and randomness are the same in each run.
//!
//! ```
//! use mz_sink_guest::testing::JsonBatch;
//! use mz_sink_guest::{Batch, Http, Request, Response, json_rows};
//!
//! let server = |request: Request| {
//!     let status = if request.method == "GET" { 200 } else { 405 };
//!     Ok(Response { status, headers: vec![], body: vec![] })
//! };
//! assert_eq!(server.send(Request::new("PUT", "https://example.com"))?.status, 405);
//!
//! let row = r#"[{"i":0,"view":0,"ts":1,"ord":0,"op":"put","n":1,"row":{"id":7}}]"#;
//! let mut batch = JsonBatch::new([row]);
//! let text = batch.next_json(1 << 20)?.expect("the rows");
//! assert_eq!(json_rows(&text)?[0].row.get(), r#"{"id":7}"#);
//! # Ok::<(), mz_sink_guest::Error>(())
//! ```

use crate::batch::{Batch, Info};
use crate::capability::{Clock, Level, Log, Random};
use crate::chunk::Chunk;
use crate::error::PullError;
use crate::http::{Exchange, Http, HttpError, Request, Response};
use crate::view::View;

/// Sets the types that [`View::value_type`] returns for `view` on this thread. `sql_types` has the
/// SQL type of each column, such as `integer list`. An empty `sql_types` turns typed values off for
/// the view.
pub fn set_value_types(view: &View, sql_types: &[&str]) {
    view.set_value_types(sql_types.iter().copied());
}

impl<F: Fn(Request) -> Result<Response, HttpError>> Http for F {
    type Exchange = Result<Response, HttpError>;

    fn start(&self, request: Request) -> Result<Self::Exchange, HttpError> {
        Ok(self(request))
    }
}

impl Exchange for Result<Response, HttpError> {
    fn wait(self) -> Self {
        self
    }
}

impl<F: Fn(Request) -> Result<Response, HttpError>> Log for F {
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]) {
        eprintln!("{level:?} {message} {fields:?}");
    }
}

impl<F: Fn(Request) -> Result<Response, HttpError>> Clock for F {
    fn now_ms(&self) -> u64 {
        1_700_000_000_000
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }

    fn sleep_ms(&self, _: u32) {}
}

impl<F: Fn(Request) -> Result<Response, HttpError>> Random for F {
    fn random_bytes(&self, len: u32) -> Vec<u8> {
        (0..=u8::MAX).cycle().take(len as usize).collect()
    }
}

/// A test batch whose rows are JSON strings in the format of [`Batch::next_json`].
#[derive(Debug, Clone, Default)]
pub struct JsonBatch {
    /// The result of [`Batch::info`].
    pub info: Info,
    /// Indexes of the views for which [`Batch::is_resync`] is true.
    pub resync_of: Vec<usize>,
    /// The position and category of each row that the sink rejected.
    pub rejected: Vec<(u64, String)>,
    texts: Vec<String>,
    next: usize,
}

impl JsonBatch {
    /// Creates a batch in which each pull returns one of `texts`.
    pub fn new<T: Into<String>>(texts: impl IntoIterator<Item = T>) -> Self {
        JsonBatch {
            texts: texts.into_iter().map(Into::into).collect(),
            ..JsonBatch::default()
        }
    }
}

impl Batch for JsonBatch {
    fn info(&self) -> Info {
        self.info.clone()
    }

    fn is_resync(&self, view: usize) -> bool {
        self.resync_of.contains(&view)
    }

    /// Always fails, because a `JsonBatch` has no columnar chunks.
    fn next(&mut self, _: u32) -> Result<Option<Chunk>, PullError> {
        let message = "a JsonBatch has no columns: test with a ChunkBatch";
        Err(PullError::Limit(message.into()))
    }

    fn next_json(&mut self, _: u32) -> Result<Option<String>, PullError> {
        let text = self.texts.get(self.next).cloned();
        self.next += 1;
        Ok(text)
    }

    fn rewind(&mut self) {
        self.next = 0;
    }

    fn reject(&mut self, row: u64, category: &str, _: &str) -> Result<(), PullError> {
        self.rejected.push((row, category.into()));
        Ok(())
    }
}

/// A test batch whose rows are columnar [`Chunk`]s.
#[derive(Debug, Clone, Default)]
pub struct ChunkBatch {
    /// The result of [`Batch::info`].
    pub info: Info,
    /// Indexes of the views for which [`Batch::is_resync`] is true.
    pub resync_of: Vec<usize>,
    /// The chunks of the batch. Each pull returns one chunk, regardless of `max_bytes`.
    pub chunks: Vec<Chunk>,
    /// The rows that the sink rejected.
    pub rejected: Vec<Rejected>,
    /// The server's messages for rejected rows, by position.
    pub server_messages: std::collections::BTreeMap<u64, String>,
    next: usize,
}

/// A row that a sink rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejected {
    /// The row's position in the batch.
    pub row: u64,
    /// The category that the sink gave for the rejection.
    pub category: String,
    /// The message that the sink gave, which must not contain row values.
    pub message: String,
}

impl ChunkBatch {
    /// Creates a batch in which each pull returns one of `chunks`.
    pub fn new(info: Info, chunks: impl IntoIterator<Item = Chunk>) -> Self {
        ChunkBatch {
            info,
            chunks: chunks.into_iter().collect(),
            ..ChunkBatch::default()
        }
    }
}

impl Batch for ChunkBatch {
    fn info(&self) -> Info {
        self.info.clone()
    }

    fn is_resync(&self, view: usize) -> bool {
        self.resync_of.contains(&view)
    }

    fn next(&mut self, _: u32) -> Result<Option<Chunk>, PullError> {
        let chunk = self.chunks.get(self.next).cloned();
        self.next += 1;
        Ok(chunk)
    }

    /// Always fails, because a `ChunkBatch` has no JSON rows.
    fn next_json(&mut self, _: u32) -> Result<Option<String>, PullError> {
        let message = "a ChunkBatch has no JSON rows: test with a JsonBatch";
        Err(PullError::Limit(message.into()))
    }

    fn rewind(&mut self) {
        self.next = 0;
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError> {
        self.rejected.push(Rejected {
            row,
            category: category.into(),
            message: message.into(),
        });
        Ok(())
    }

    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: &str,
    ) -> Result<(), PullError> {
        self.server_messages.insert(row, server_message.into());
        self.reject(row, category, message)
    }
}

/// Returns the text of a log line as the host shows it: the message, followed by any remedy.
pub fn logged_text(message: &str, fields: &[(&str, &str)]) -> String {
    let remedy = fields
        .iter()
        .find(|(name, _)| *name == crate::wording::REMEDY);
    let mut failure = crate::Failure::new("", message);
    failure.remedy = remedy.map(|(_, remedy)| (*remedy).into());
    failure.text()
}
