//! The configuration and the processes of one sink id.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use e2e::Host;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::row::{KEY, Row, VALUE};
use super::targets::Target;

#[derive(Clone)]
pub struct Sink {
    pub id: String,
    /// Distinguishes the files of configurations that share an id.
    pub label: String,
    pub folder: PathBuf,
    pub materialize_url: String,
    pub view: &'static str,
    pub follows: bool,
    /// Whether rows above the size limit are rejected.
    pub rejects_bad_rows: bool,
    /// Whether the setting that affects the written rows has its other value.
    pub has_changed_setting: bool,
    /// Whether it may replace what is already at its place.
    pub replaces: bool,
}

impl Sink {
    /// The same settings for a new sink id.
    pub fn with_id(&self, id: String) -> Self {
        Self {
            label: id.clone(),
            id,
            replaces: false,
            ..self.clone()
        }
    }

    pub fn file(&self, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", self.label))
    }

    /// Starts a command with the current settings.
    pub fn spawn(&self, target: &impl Target, command: &str) -> Result<Host> {
        let (config, exported) = (self.file("toml"), self.folder.join("exported"));
        fs::write(&config, self.config(target))?;
        let mut arguments: Vec<&OsStr> = command.split(' ').map(AsRef::as_ref).collect();
        arguments.extend(["--config".as_ref(), config.as_os_str()]);
        if command.starts_with("checkpoint import") {
            arguments.extend(["--from".as_ref(), exported.as_os_str()]);
        }
        Host::start_with(&arguments, &self.folder)
    }

    fn config(&self, target: &impl Target) -> String {
        let Self {
            id,
            label,
            materialize_url,
            view,
            ..
        } = self;
        let key = if target.traits().is_keyed {
            format!("source.key = ['{KEY}']\nsource.key_check = 'trust'")
        } else {
            "source.envelope = 'diff'".to_owned()
        };
        let on_schema_change = if self.follows { "follow" } else { "stop" };
        let replace = target.traits().replace_setting.filter(|_| self.replaces);
        let replace = replace.map(|setting| format!("sink.{setting} = 'replace'"));
        format!(
            "sink_id = '{id}'
materialize.url = '{materialize_url}'
source.object = '{view}'
source.on_schema_change = '{on_schema_change}'
{key}
commit.idle_interval = '200ms'
retry = {{ min_backoff = '20ms', max_backoff = '300ms' }}
dead_letter.path = '{label}.letters'
{}
{}
",
            target.config(self),
            replace.unwrap_or_default(),
        )
    }

    /// The rows of the dead letters, without their third column.
    pub fn dead_letters(&self) -> Result<Vec<Row>> {
        let text = match fs::read_to_string(self.file("letters")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let row = |line| {
            let letter: Value = serde_json::from_str(line)?;
            let row = Row::from_json(&letter["text"], VALUE)?;
            Ok(Row { extra: None, ..row })
        };
        // A worker can be in the middle of appending the last line.
        let lines = text.split_inclusive('\n');
        lines.filter(|line| line.ends_with('\n')).map(row).collect()
    }

    /// What a worker reports about itself; `Null` while it does not listen.
    pub async fn status(&self, worker: &Host) -> Value {
        let socket = format!("mz-wasm-sink/{}.sock", worker.id());
        let request = async {
            let mut stream = UnixStream::connect(self.folder.join(socket)).await?;
            let head = "GET /api/v1/sinks HTTP/1.0\r\nhost: localhost\r\n\r\n";
            stream.write_all(head.as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            let (_, body) = response.split_once("\r\n\r\n").context("no body")?;
            anyhow::Ok(serde_json::from_str::<[Value; 1]>(body)?)
        };
        request.await.map_or(Value::Null, |[status]| status)
    }
}
