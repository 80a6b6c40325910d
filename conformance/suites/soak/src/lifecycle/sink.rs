//! The configuration and the processes of one sink id.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use e2e::Host;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::plan::Edit;
use super::row::{KEY, Row, VALUE};
use super::source::SECOND_VIEW;
use super::targets::Target;

/// The folder with the default state of the second machine.
const SECOND_MACHINE: &str = "second-machine";

const KEY_VIOLATION: &str = "key-violation";

/// The message of the line that ends a key violation.
const RESOLVED: &str = "the key is unique again";

/// How a sink is deployed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// With `run`, and the default locations of the ledger and the dead letters.
    #[default]
    Run,
    RunWithPaths,
    /// As a tenant of `serve`, who sends commands with a token.
    Serve,
}

#[derive(Clone, Default)]
pub struct Sink {
    /// `TENANT.NAME` under `serve`.
    pub id: String,
    /// Distinguishes the files of configurations that share an id.
    pub label: String,
    pub mode: Mode,
    /// Whether flags have derived its id.
    pub is_derived: bool,
    pub is_on_second_machine: bool,
    /// The default files of dead letters that a staging copy has created.
    pub staging_files: Vec<PathBuf>,
    pub folder: PathBuf,
    pub materialize_url: String,
    /// The first view, and the one whose rows [`Target::rows`] returns.
    pub view: &'static str,
    pub has_second_view: bool,
    /// The ledger's file under [`Mode::RunWithPaths`].
    pub ledger: String,
    pub follows: bool,
    pub watches_key: bool,
    pub skips_gaps: bool,
    /// Whether it compares and repairs its target all the time.
    pub verifies: bool,
    /// Whether rows above the size limit are rejected.
    pub rejects_bad_rows: bool,
    /// Whether a webhook needs many rounds of requests for a batch, so that kills fall between them.
    pub has_small_requests: bool,
    /// Whether it may replace what is already at its place.
    pub replaces: bool,
    /// How it differs from the initial configuration.
    pub edits: Vec<Edit>,
}

impl Sink {
    /// The same settings for a new sink id. The tenant matters only under `serve`.
    pub fn named(&self, tenant: &str, name: &str) -> Self {
        let id = if self.is_served() {
            format!("{tenant}.{name}")
        } else {
            name.to_owned()
        };
        Self {
            id,
            label: name.to_owned(),
            ledger: format!("{name}.ledger"),
            replaces: false,
            is_derived: false,
            ..self.clone()
        }
    }

    /// The same sink with an edit, or without it if it has it already.
    pub fn toggled(&self, edit: Edit) -> Self {
        let mut sink = self.clone();
        sink.edits.retain(|other| *other != edit);
        sink.edits.extend((!self.has(edit)).then_some(edit));
        sink
    }

    pub fn has(&self, edit: Edit) -> bool {
        self.edits.contains(&edit)
    }

    pub fn is_served(&self) -> bool {
        self.mode == Mode::Serve
    }

    /// The name of [`Self::view`] without its schema.
    pub fn view_name(&self) -> &str {
        self.view
            .split_once('.')
            .map_or(self.view, |(_, name)| name)
    }

    /// Its name at a receiver of events. A derived id depends on that name.
    pub fn receiver(&self) -> &str {
        if self.is_derived { "hook" } else { &self.id }
    }

    pub fn file(&self, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", self.label))
    }

    /// Where the host keeps the checkpoint, if the target does not.
    pub fn checkpoint_file(&self) -> PathBuf {
        if self.is_served() {
            self.served_state().join("checkpoint")
        } else {
            self.folder.join(format!("{}.checkpoint", self.id))
        }
    }

    /// Writes the current settings, and starts a command that reads them.
    pub fn spawn(&self, target: &impl Target, command: &str) -> Result<Host> {
        let config = self.file("toml");
        let directory = self.directory();
        let exported = self.folder.join("exported");
        let name = self.served_name();
        let mut arguments: Vec<&OsStr> = command.split(' ').map(AsRef::as_ref).collect();
        let flags = self.flags(target, command);
        if let Some(flags) = &flags {
            arguments.extend(flags.iter().map(OsStr::new));
        } else if self.is_served() {
            self.write_directory(target)?;
            if command == "run" {
                arguments = vec!["serve".as_ref()];
            } else {
                arguments.extend(["--sink", &name].map(OsStr::new));
            }
            arguments.extend(["--config-dir".as_ref(), directory.as_os_str()]);
        } else {
            self.install_component(target, &self.folder)?;
            self.update(&config, &self.config(target))?;
            arguments.extend(["--config".as_ref(), config.as_os_str()]);
        }
        if command.starts_with("checkpoint import") {
            arguments.extend(["--from".as_ref(), exported.as_os_str()]);
        }
        let state = self.folder.join(SECOND_MACHINE);
        let state = state.to_string_lossy();
        let mut variables = Vec::new();
        variables.extend(
            flags
                .is_some()
                .then_some(("MATERIALIZE_URL", &*self.materialize_url)),
        );
        variables.extend(
            self.is_on_second_machine
                .then_some(("XDG_STATE_HOME", &*state)),
        );
        Host::start_from(&self.folder, &arguments, &self.folder, &variables)
    }

    pub fn install_component(&self, target: &impl Target, folder: &Path) -> Result<()> {
        if let Some((name, bytes)) = target.component_file(self)?
            && !folder.join(name).exists()
        {
            fs::write(folder.join(name), bytes)?;
        }
        Ok(())
    }

    /// All settings, as one dotted key in each line.
    pub fn config(&self, target: &impl Target) -> String {
        let traits = target.traits();
        let on_schema_change = if self.follows { "follow" } else { "stop" };
        let mut lines = vec![
            format!("sink_id = '{}'", self.id),
            format!("materialize.url = '{}'", self.materialize_url),
            format!("source.on_schema_change = '{on_schema_change}'"),
            "commit.idle_interval = '200ms'".into(),
            "retry.min_backoff = '20ms'\nretry.max_backoff = '300ms'".into(),
            target.config(self),
        ];
        let key = traits.is_keyed.then(|| format!("key = ['{KEY}']"));
        let setting = match key {
            None => "source.envelope = 'diff'",
            Some(_) if self.watches_key => "source.key_check = 'watch'",
            Some(_) => "source.key_check = 'trust'",
        };
        lines.push(setting.into());
        let view = |name| -> Vec<_> {
            let object = format!("object = 'materialize.{name}'");
            [object].into_iter().chain(key.clone()).collect()
        };
        if self.has_second_view {
            let [first, second] = [self.view, SECOND_VIEW].map(|name| view(name).join(", "));
            lines.push(format!("source.views = [{{ {first} }}, {{ {second} }}]"));
        } else {
            lines.extend(
                view(self.view)
                    .iter()
                    .map(|setting| format!("source.{setting}")),
            );
        }
        if self.skips_gaps {
            lines.push("source.on_history_loss = 'skip-to-now'\nsource.hold_limit = '15m'".into());
        }
        if self.verifies {
            lines.push("verify.interval = '100ms'\nverify.repair = true".into());
        }
        if self.mode == Mode::RunWithPaths {
            lines.push(format!("dead_letter.path = '{}.letters'", self.label));
            lines.push(format!("ledger.store = 'file:{}'", self.ledger));
        }
        let replace = if self.replaces {
            traits.replace_setting
        } else {
            None
        };
        lines.extend(replace.map(|setting| format!("sink.{setting} = 'replace'")));
        lines.join("\n")
    }

    /// The file of the dead letters; `None` if the host chooses it.
    pub fn dead_letter_file(&self) -> Option<PathBuf> {
        match self.mode {
            Mode::Run => None,
            Mode::RunWithPaths => Some(self.file("letters")),
            Mode::Serve => Some(self.served_state().join("dead-letters.jsonl")),
        }
    }

    /// The files of dead letters that the first machine has for this id, and whose names the host chose.
    pub fn default_dead_letter_files(&self) -> Result<Vec<PathBuf>> {
        let mut files = e2e::release::files(&self.folder)?;
        files.retain(|file| !file.starts_with(SECOND_MACHINE));
        files.retain(|file| {
            let name = file.to_string_lossy();
            let partition = name.strip_prefix(&format!("{}.letters.", self.label));
            (name.contains(&self.id) && name.ends_with("dead-letters.jsonl"))
                || partition
                    .is_some_and(|partition| partition.chars().all(|c| c.is_ascii_hexdigit()))
        });
        Ok(files.iter().map(|file| self.folder.join(file)).collect())
    }

    /// The file that was written last. After a move, the old address keeps a copy.
    fn latest_dead_letter_file(&self) -> Result<Option<PathBuf>> {
        let named = self.dead_letter_file();
        let paths = self.default_dead_letter_files()?.into_iter();
        let paths =
            paths.filter(|path| named.is_some() != path.to_string_lossy().ends_with(".jsonl"));
        let paths = paths.chain(named.clone());
        let paths = paths.filter(|path| !self.staging_files.contains(path));
        Ok(paths.max_by_key(|path| {
            path.metadata()
                .and_then(|metadata| metadata.modified())
                .ok()
        }))
    }

    /// The dead letters as they are stored, whether or not the host finds them. Leaves out the key
    /// violations that a later line marks as resolved.
    pub fn dead_letter_lines(&self) -> Result<Vec<Value>> {
        let file = match self.mode {
            // Another environment has its own file.
            Mode::Serve => {
                let files = fs::read_dir(self.served_state())
                    .into_iter()
                    .flatten()
                    .flatten();
                let files = files.map(|file| file.path());
                files
                    .filter(|file| {
                        let name = file.to_string_lossy();
                        let suffix = name.rsplit_once("dead-letters.jsonl").map(|parts| parts.1);
                        suffix.is_some_and(|suffix| {
                            suffix.chars().all(|c| c == '.' || c.is_ascii_hexdigit())
                        })
                    })
                    .max_by_key(|path| {
                        path.metadata()
                            .and_then(|metadata| metadata.modified())
                            .ok()
                    })
            }
            Mode::Run | Mode::RunWithPaths => self.latest_dead_letter_file()?,
        };
        let text = match file.map(fs::read_to_string).transpose() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            text => text?.unwrap_or_default(),
        };
        // A worker can be in the middle of appending the last line.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        let letters: Vec<Value> = lines.map(serde_json::from_str).collect::<Result<_, _>>()?;
        let is_resolved = |letter: &Value| {
            let resolves = |other: &Value| {
                other["message"] == RESOLVED
                    && other["key"] == letter["key"]
                    && time(other) >= time(letter)
            };
            letter["category"] == KEY_VIOLATION && letters.iter().any(resolves)
        };
        let open = letters.iter().filter(|letter| !is_resolved(letter));
        Ok(open.cloned().collect())
    }

    /// The keys that have a dead letter because they were duplicated.
    pub fn violated_keys(&self) -> Result<Vec<i64>> {
        let letters = self.dead_letter_lines()?.into_iter();
        letters
            .filter(|letter| letter["category"] == KEY_VIOLATION)
            .map(|letter| Ok(Row::from_json(&letter["text"], VALUE)?.key))
            .collect()
    }

    /// The rows of the dead letters that count, without their third column.
    pub fn dead_letters(&self) -> Result<Vec<Row>> {
        let mut rows = BTreeMap::new();
        let letters = self.dead_letter_lines()?;
        for letter in &letters {
            // A snapshot supersedes what earlier ones have rejected for the same key. Rows without a key
            // all have the same one.
            let is_later = |other: &Value| {
                other["snapshot"] == true
                    && other["key"] == letter["key"]
                    && time(other) > time(letter)
            };
            if letter["snapshot"] == true && letters.iter().any(is_later) {
                continue;
            }
            let row = Row::from_json(&letter["text"], VALUE)?.without_extra();
            rows.insert(letter["id"].to_string(), row);
        }
        Ok(rows.into_values().collect())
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

/// The timestamp of a dead letter's change.
fn time(letter: &Value) -> Option<u64> {
    letter["change"]["ts"].as_u64()
}
