//! Reads a target back: through the sink, with a command of its author, or from an emulator.

use std::collections::BTreeMap;
use std::sync::Arc;

use mz_sink_core::batch::{BatchRows, Failure, SinkError};
use mz_sink_core::types::{Frontier, View};
use mz_sink_driver::{Page, ReadBack, Retire, Sink};
use mz_sink_runtime::Sandboxed;
use serde_json::value::RawValue;

use crate::emulation::Server;
use crate::hooks;

/// Who reads the target.
pub(crate) enum Reader {
    /// The sink if it can, and otherwise one of these servers.
    Sink(Arc<Vec<Server>>),
    /// This program.
    Command {
        command: Vec<String>,
        is_typed: bool,
    },
}

/// A sink whose target can be read.
pub struct ReadableSink {
    sink: Sandboxed,
    reader: Reader,
    /// The names of the views.
    views: Vec<String>,
}

impl ReadableSink {
    pub(crate) fn new(sink: Sandboxed, reader: Reader) -> Self {
        Self {
            sink,
            reader,
            views: Vec::new(),
        }
    }
}

impl Sink for ReadableSink {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        self.views = views.iter().map(|view| view.name.clone()).collect();
        self.sink.open(views).await
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        self.sink.checkpoint().await
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        self.sink.write(rows, expected, next).await
    }

    async fn maintain(&mut self, committed: Frontier) -> Result<(), SinkError> {
        self.sink.maintain(committed).await
    }

    fn hooks(&self) -> mz_sink_driver::Hooks {
        self.sink.hooks()
    }

    async fn close(&mut self) {
        self.sink.close().await;
    }
}

impl Retire for ReadableSink {
    async fn belongings(&mut self) -> Result<Option<Vec<String>>, SinkError> {
        self.sink.belongings().await
    }

    async fn retire(&mut self, expected: &str, keep_data: bool) -> Result<bool, SinkError> {
        self.sink.retire(expected, keep_data).await
    }
}

impl ReadBack for ReadableSink {
    async fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        let name = self.views.get(view as usize).cloned().unwrap_or_default();
        let whole = |rows| Some(Page { rows, next: None });
        match &self.reader {
            Reader::Command { command, is_typed } => {
                Ok(whole(output(command, &name, *is_typed).await?))
            }
            Reader::Sink(servers) => match self.sink.rows(view, after, max).await? {
                Some(page) => Ok(Some(page)),
                None => Ok(servers
                    .iter()
                    .find_map(|server| server.rows(&name))
                    .and_then(whole)),
            },
        }
    }
}

/// The JSON lines that a program prints, as an array.
async fn output(command: &[String], view: &str, is_typed: bool) -> Result<String, SinkError> {
    let command: Vec<_> = command
        .iter()
        .map(|word| word.replace("{{view}}", view))
        .collect();
    let failed = |problem: &str| {
        SinkError::Permanent(Failure {
            code: "test-read".into(),
            message: format!("test.read: {problem}").into(),
            retry_after_ms: None,
        })
    };
    let text = hooks::run(&command, Vec::new()).await;
    let text = text.map_err(|error| failed(&error))?;
    let rows = text.lines().filter(|line| !line.trim().is_empty());
    let rows: Result<Vec<_>, _> = rows.map(|row| exact(row, is_typed)).collect();
    rows.map(|rows| format!("[{}]", rows.join(",")))
        .map_err(|_| failed("it printed a line that is not a JSON object"))
}

/// Quotes the numbers of a row, so that they are not rounded. Typed numbers never are, and may be `jsonb`.
fn exact(line: &str, is_typed: bool) -> serde_json::Result<String> {
    let row: BTreeMap<String, &RawValue> = serde_json::from_str(line)?;
    let is_number = |text: &str| text.starts_with(|c: char| c == '-' || c.is_ascii_digit());
    let values = row.into_iter().map(|(name, value)| {
        let value = match value.get() {
            number if is_number(number) && !is_typed => format!("\"{number}\""),
            other => other.to_owned(),
        };
        format!("{}:{value}", serde_json::Value::from(name))
    });
    Ok(format!("{{{}}}", values.collect::<Vec<_>>().join(",")))
}
