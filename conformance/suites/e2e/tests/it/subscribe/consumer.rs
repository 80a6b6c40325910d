//! One interface to the consumers of all languages. Each takes a batch only when the test asks for it.

use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use mz_sink_subscribe::{Batch, Error, Subscribe};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use super::root;

/// Yields what the programs in `consumers/` print. Dropping it kills the consumer.
pub type Consumer = BoxStream<'static, Value>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Rust,
    Python,
    TypeScript,
}

impl Language {
    /// `sources` are views, or one SELECT.
    pub fn subscribe(self, url: &str, sources: &[&str], token: Option<&str>) -> Consumer {
        self.subscribe_by(&[], url, sources, token)
    }

    pub fn subscribe_by(
        self,
        key: &[&str],
        url: &str,
        sources: &[&str],
        token: Option<&str>,
    ) -> Consumer {
        let query = Some(sources[0]).filter(|source| source.starts_with("SELECT"));
        let (program, script) = match self {
            Self::Python => ("python3", "consumer.py"),
            Self::TypeScript => ("node", "consumer.mjs"),
            Self::Rust => {
                let request =
                    query.map_or_else(|| Subscribe::views(sources.to_vec()), Subscribe::query);
                return match request
                    .idle_interval(Duration::from_millis(100))
                    .key(key.to_vec())
                    .resume(token)
                    .start(url)
                {
                    Ok(batches) => batches.map(echo).boxed(),
                    Err(error) => stream::iter([echo(Err(error))]).boxed(),
                };
            }
        };
        let views = query.is_none().then_some(sources);
        let mut child = interpreter(program, url)
            .arg(root().join("conformance/suites/e2e/consumers").join(script))
            .arg(json!({ "views": views, "query": query, "key": key, "resume": token }).to_string())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        stream::unfold(
            (child, lines, false),
            |(mut child, mut lines, is_waiting)| async move {
                if is_waiting {
                    child.stdin.as_mut()?.write_all(b"\n").await.unwrap();
                }
                let line = lines.next_line().await.unwrap()?;
                Some((serde_json::from_str(&line).unwrap(), (child, lines, true)))
            },
        )
        .boxed()
    }
}

pub fn interpreter(program: &str, url: &str) -> Command {
    let mut command = Command::new(program);
    command
        .env("MATERIALIZE_URL", url)
        .env("MZ_WASM_SINK_PROGRAM", e2e::program().unwrap())
        .env("PYTHONPATH", root().join("host/packages/python"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("RUST_LOG", "error")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    command
}

fn echo(batch: Result<Batch, Error>) -> Value {
    let batch = batch.and_then(|batch| {
        batch
            .changes()
            .try_for_each(|change| change.row::<Value>().map(drop))?;
        Ok(batch)
    });
    let batch = match batch {
        Ok(batch) => batch,
        Err(error) => return json!({ "error": error.code() }),
    };
    let changes = batch.changes().map(|change| {
        json!({ "view": change.view(), "diff": change.diff(), "row": quote_numbers(change.row().unwrap()) })
    });
    json!({
        "first": batch.is_first(),
        "replace": batch.replace().collect::<Value>(),
        "frontier": batch.frontier().map(|frontier| frontier.to_string()),
        "token": batch.token(),
        "changes": changes.collect::<Value>(),
    })
}

fn quote_numbers(value: Value) -> Value {
    match value {
        Value::Number(number) => number.to_string().into(),
        Value::Array(items) => items.into_iter().map(quote_numbers).collect(),
        Value::Object(members) => members
            .into_iter()
            .map(|(name, member)| (name, quote_numbers(member)))
            .collect(),
        other => other,
    }
}
