//! Decides where a command runs, and says which sink it acts on.

mod execute;

use std::io::{IsTerminal, stderr, stdin, stdout};
use std::path::Path;

use mz_sink_runtime::last_run::LastRun;
use mz_sink_runtime::{ComponentPlace, Config, Failure};
use mz_sink_supervisor::executor::Executor;
use mz_sink_supervisor::locate::LocatedSink;

use crate::commands::confirm::prompt;
use crate::commands::remote::{self, ProcessArguments, ServedSink};
use crate::output::tell;

/// What a command is about to do.
#[derive(Clone, Copy)]
pub struct Intent {
    /// Its name, such as `dlq replay`.
    pub command: &'static str,
    /// Whether it only prints data, which a script may read together with standard error.
    pub is_query: bool,
    /// Whether it must not prompt.
    pub yes: bool,
}

impl Intent {
    /// Of a command that prints data.
    pub fn query(command: &'static str) -> Self {
        Self {
            command,
            is_query: true,
            yes: false,
        }
    }

    /// Of any other command.
    pub fn action(command: &'static str, yes: bool) -> Self {
        Self {
            command,
            is_query: false,
            yes,
        }
    }

    fn may_prompt(self) -> bool {
        !self.yes && stdin().is_terminal() && (!self.is_query || stdout().is_terminal())
    }

    /// Says what the command acts on. A query whose arguments leave no doubt says it only to a person.
    pub fn announce(self, subject: &str) {
        let has_server = ProcessArguments::from_environment().is_given();
        if !self.is_query || stderr().is_terminal() || has_server {
            tell(&format!("acting on {subject}"));
        }
    }
}

/// A sink on this machine.
struct LocalSink {
    description: String,
    sink_id: String,
    /// The names that a server would have for it, the most likely first.
    names: Vec<String>,
    /// Whether the sink has run on this machine, so that a query probably means it.
    has_run: bool,
}

impl LocalSink {
    fn new(component: Option<&ComponentPlace>, config: &Config) -> Self {
        let file = config.path();
        let sink_id = config.sink_id.clone();
        let (origin, deployed) = if file.is_file() {
            let origin = format!("as {} configures it", file.display());
            (origin, remote::deploy::default_name(file, component))
        } else {
            ("as the flags configure it".into(), None)
        };
        let mut names: Vec<_> = deployed.into_iter().chain([sink_id.clone()]).collect();
        names.dedup();
        Self {
            description: format!("the sink {sink_id} on this machine, {origin}"),
            sink_id,
            names,
            has_run: LastRun::of(config).is_some(),
        }
    }

    /// The sink of the same name at MZ_WASM_SINK_URL, unless it is this one.
    fn namesake(&self, server: &ProcessArguments, intent: Intent) -> Option<ServedSink> {
        if !server.is_given() {
            return None;
        }
        let mut found = self
            .names
            .iter()
            .map(|tenant| ServedSink::find(server, tenant));
        let warning = match found.find_map(Result::transpose) {
            Some(Ok(found)) => return Some(found).filter(|sink| !sink.runs_here(&self.sink_id)),
            Some(Err(error)) => format!("cannot check whether it has this sink too: {error}"),
            // `deploy --name` may have given it any name.
            None => {
                "`mz-wasm-sink sinks` lists the sinks there: pass a name and --server URL".into()
            }
        };
        if !(intent.is_query && self.has_run) {
            tell(&format!(
                "warning: this command does not use MZ_WASM_SINK_URL; {warning}"
            ));
        }
        None
    }

    /// Returns the namesake if the user chooses it.
    fn disambiguate(
        &self,
        server: &ProcessArguments,
        intent: Intent,
    ) -> Result<Option<ServedSink>, Failure> {
        let Some(served) = self.namesake(server, intent) else {
            return Ok(None);
        };
        let remote = served.describe();
        if !intent.may_prompt() {
            let command = served.selector.audience().command_line(intent.command, "");
            tell(&format!(
                "warning: this command does not act on {remote}; for that one, run `{command}`"
            ));
            return Ok(None);
        }
        Ok((!choose_local(&self.description, &remote)?).then_some(served))
    }
}

/// Asks which of two sinks of one name is meant, and returns whether it is the local one.
///
/// # Errors
/// Returns an error if the user chooses neither.
pub fn choose_local(local: &str, remote: &str) -> Result<bool, Failure> {
    tell(&format!("  [l]ocal:  {local}"));
    tell(&format!("  [s]erver: {remote}"));
    match prompt("which sink do you mean? [l/s]")?.as_deref() {
        Some("l" | "L" | "local") => Ok(true),
        Some("s" | "S" | "server") => Ok(false),
        _ => Err(Failure::usage("arguments", "no sink was chosen")
            .advise("pass --server, or unset MZ_WASM_SINK_URL")),
    }
}

/// Returns the sink of the same name on the server if the user means that one, and otherwise says that
/// the command acts on this one. Must not be called inside a runtime.
///
/// # Errors
/// Returns an error if the user chooses neither.
pub fn choose_namesake(
    component: Option<&ComponentPlace>,
    config: &Config,
    server: &ProcessArguments,
    intent: Intent,
) -> Result<Option<ServedSink>, Failure> {
    let local = LocalSink::new(component, config);
    let chosen = local.disambiguate(server, intent)?;
    if chosen.is_none() {
        intent.announce(&local.description);
    }
    Ok(chosen)
}

/// Says which sink a command that only runs locally acts on. Must not be called inside a runtime.
pub fn announce_local(component: &ComponentPlace, config: &Config, intent: Intent) {
    let local = LocalSink::new(Some(component), config);
    if let Some(served) = local.namesake(&ProcessArguments::from_environment(), intent) {
        tell(&format!(
            "warning: this command does not act on {}; only that server's operator can run `{}` for it",
            served.describe(),
            intent.command
        ));
    }
    intent.announce(&local.description);
}

/// Where the commands for a sink are executed.
pub enum Target {
    /// In this process.
    Local(Box<Executor>),
    /// In the process that runs the sink.
    Remote(Box<ServedSink>),
}

impl Target {
    /// A sink on a server. This and the other constructors must not be called inside a runtime.
    pub fn remote(sink: ServedSink, intent: Intent) -> Self {
        intent.announce(&sink.describe());
        Self::Remote(sink.into())
    }

    /// A sink on this machine, or its namesake on the server if the user chooses that.
    ///
    /// # Errors
    /// Returns an error if the user chooses neither.
    pub fn local(
        sink: LocatedSink,
        server: &ProcessArguments,
        intent: Intent,
    ) -> Result<Self, Failure> {
        let component = sink.component().ok();
        let chosen = choose_namesake(component.as_ref(), &sink.config, server, intent)?;
        Ok(match chosen {
            Some(served) => Self::remote(served, intent),
            None => Self::Local(Executor::new(sink).into()),
        })
    }

    /// As [`Self::local`], but through the process that runs the sink.
    ///
    /// # Errors
    /// As [`Self::local`], or if that process has ended.
    pub fn running(name: &str, server: &ProcessArguments, intent: Intent) -> Result<Self, Failure> {
        let sink = ServedSink::running(name)?;
        let local = LocalSink {
            description: sink.describe(),
            sink_id: sink.status()?.sink_id,
            names: vec![name.to_owned()],
            has_run: true,
        };
        let chosen = local.disambiguate(server, intent)?;
        Ok(Self::remote(chosen.unwrap_or(sink), intent))
    }

    /// The dead letters in a file.
    pub fn dead_letter_file(path: &Path, intent: Intent) -> Self {
        intent.announce(&format!("the dead letters in {}", path.display()));
        Self::Local(Executor::of_dead_letter_file(path.into()).into())
    }

    /// Fails before a confirmation prompt, instead of after it.
    ///
    /// # Errors
    /// Returns an error if the token may only list dead letters.
    pub fn require_recovery(&self) -> Result<(), Failure> {
        match self {
            Self::Local(_) => Ok(()),
            Self::Remote(sink) => sink.require_recovery(),
        }
    }

    /// As [`Executor::admit_update`]. A server has only its own files, so it needs no check.
    ///
    /// # Errors
    /// Returns the error that a replay or a discard would have.
    pub async fn admit_update(&mut self) -> Result<(), Failure> {
        match self {
            Self::Local(executor) => executor.admit_update().await,
            Self::Remote(_) => Ok(()),
        }
    }

    /// Completes the commands that an error advises, if the sink is on a server.
    pub fn advise(&self, failure: Failure) -> Failure {
        match self {
            Self::Local(_) => failure,
            Self::Remote(sink) => sink.selector.qualify(failure),
        }
    }
}
