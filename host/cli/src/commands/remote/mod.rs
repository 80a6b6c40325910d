//! The commands that look at running processes and steer their sinks.

pub mod act;
mod advice;
mod client;
pub mod deploy;
pub mod list;
pub mod logs;
pub mod pause;
mod recover;

pub use client::part;
pub use recover::ServedSink;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use mz_sink_admin::Status;
use mz_sink_message::shell_word;
use mz_sink_runtime::{ComponentPlace, Failure};
use mz_sink_supervisor::locate;

use crate::commands::runtime::block_on;
use crate::output;
use advice::Selector;
use client::Process;

const URL_VARIABLE: &str = "MZ_WASM_SINK_URL";
const TOKEN_VARIABLE: &str = "MZ_WASM_SINK_TOKEN";
const CA_FILE_VARIABLE: &str = "MZ_WASM_SINK_CA_FILE";

/// The state of a sink that another process writes.
const STANDING_BY: &str = "standing-by";

/// The sinks of one process, or the reason why it has not listed them.
type Reports = Result<Vec<Status>, Failure>;

/// Which processes are asked.
#[derive(Default, Args)]
pub struct ProcessArguments {
    /// The address of a process, such as http://127.0.0.1:6880. Default: all of your user's
    /// processes on this machine.
    #[arg(long, visible_alias = "server", env = URL_VARIABLE)]
    url: Option<String>,
    /// The environment variable that holds the token for this address.
    #[arg(
        long,
        value_name = "VARIABLE",
        default_value = TOKEN_VARIABLE,
        requires = "url"
    )]
    token_env: String,
    /// A PEM file with the certificate or CA to trust for an https:// address.
    #[arg(long, value_name = "FILE", env = CA_FILE_VARIABLE)]
    ca_file: Option<PathBuf>,
    /// The socket of a process, if it is not in the default location. Overrides the address.
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
}

impl ProcessArguments {
    /// For a command that has none of these options.
    pub fn from_environment() -> Self {
        Self {
            url: std::env::var(URL_VARIABLE)
                .ok()
                .filter(|value| !value.is_empty()),
            token_env: TOKEN_VARIABLE.into(),
            ca_file: std::env::var_os(CA_FILE_VARIABLE).map(PathBuf::from),
            socket: None,
        }
    }

    /// How another command line selects the sink `name` of these processes.
    fn selector(&self, name: &str) -> Selector {
        let path = |path: &Option<PathBuf>| Some(path.as_ref()?.display().to_string());
        let address = self.address().map(String::from);
        let token_env = address.as_ref().map(|_| self.token_env.clone());
        let options = [
            ("--server", address),
            (
                "--token-env",
                token_env.filter(|token_env| token_env != TOKEN_VARIABLE),
            ),
            ("--ca-file", path(&self.ca_file)),
            ("--socket", path(&self.socket)),
        ];
        let options = options
            .into_iter()
            .filter_map(|(option, value)| Some(format!(" {option} {}", shell_word(&value?))));
        Selector {
            name: output::one_line(name),
            options: options.collect(),
        }
    }

    fn address(&self) -> Option<&str> {
        let url = self.url.as_deref().filter(|url| !url.is_empty());
        if self.socket.is_none() { url } else { None }
    }

    /// Whether a server is given, by an option or by the environment. An empty variable gives none.
    pub fn is_given(&self) -> bool {
        self.address().is_some() || self.socket.is_some()
    }

    /// Whether a server is given by an option. clap's derive API does not keep a value's source.
    pub fn is_explicit(&self) -> bool {
        let is_option = |argument: std::ffi::OsString| {
            let argument = argument.to_string_lossy();
            matches!(argument.split('=').next(), Some("--url" | "--server"))
        };
        self.socket.is_some() || std::env::args_os().any(is_option)
    }

    /// The only process, for a request that may change a sink or return its rows.
    fn single(&self) -> Result<Process, Failure> {
        if self.is_plaintext() {
            let text = "refusing to send the token over an unencrypted connection";
            return Err(Failure::usage("tls-required", text)
                .advise("use an https:// address, which requires `tls` in serve.toml"));
        }
        let Ok([process]) = <[Process; 1]>::try_from(self.processes()?) else {
            return Err(Failure::usage("arguments", "no process was specified")
                .advise("pass --server URL or --socket PATH"));
        };
        Ok(process)
    }

    /// Whether a token would leave this machine without TLS.
    fn is_plaintext(&self) -> bool {
        let url = self.address().and_then(|url| reqwest::Url::parse(url).ok());
        url.is_some_and(|url| {
            let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
            let is_loopback = host
                .parse()
                .map_or(host == "localhost", |ip: IpAddr| ip.is_loopback());
            url.scheme() == "http" && !is_loopback
        })
    }

    /// All processes that are meant.
    fn processes(&self) -> Result<Vec<Process>, Failure> {
        if let Some(url) = self.address() {
            let token = std::env::var(&self.token_env).ok();
            let token = token.map(|token| mz_sink_files::without_bom(&token).to_owned());
            if token.is_some() && self.is_plaintext() {
                output::tell("warning: the token is sent unencrypted; use https://");
            }
            return Ok(vec![Process::at(url, token, self.ca_file.as_deref())?]);
        }
        let sockets = match &self.socket {
            Some(path) => vec![path.clone()],
            None => mz_sink_admin::sockets()
                .map_err(|error| Failure::failed("socket", error.message()))?,
        };
        sockets.iter().map(|path| Process::on(path)).collect()
    }

    /// Asks all processes for their sinks at once, so that one that does not respond delays no other.
    async fn reports(&self) -> Result<Vec<(Process, Reports)>, Failure> {
        let ask = async |process: Process| (process.clone(), process.get("/api/v1/sinks").await);
        Ok(futures::future::join_all(self.processes()?.into_iter().map(ask)).await)
    }

    /// All sinks, each with its process, and the error of a local process that does not respond.
    async fn sinks(&self) -> Result<(Vec<(Process, Status)>, Option<Failure>), Failure> {
        let mut sinks = Vec::new();
        let mut unresponsive = None;
        for (process, response) in self.reports().await? {
            match response {
                Ok(found) => sinks.extend(found.into_iter().map(|sink| (process.clone(), sink))),
                Err(failure) if self.is_given() => return Err(failure),
                // A process that has just ended no longer has a socket.
                Err(_) if !self.processes()?.iter().any(|other| other.is(&process)) => {}
                Err(failure) => {
                    let failure = failure.map_message(|message| {
                        let advice =
                            "its sinks are not listed; if it is frozen, continue it or restart it";
                        message.without_remedy().advise(advice)
                    });
                    if let Some(earlier) = unresponsive.replace(failure) {
                        output::tell(earlier.text());
                    }
                }
            }
        }
        Ok((sinks, unresponsive))
    }

    /// The sink that is meant, in each process that has it: only one writes, and others stand by. The
    /// tenant can be left out if there is only one sink of this name.
    async fn find(&self, wanted: &str) -> Result<Vec<(Process, Status)>, Failure> {
        let is_meant = |status: &Status| {
            wanted == name(status) || wanted == status.sink || wanted == status.sink_id
        };
        let (sinks, unresponsive) = self.sinks().await?;
        let statuses = sinks.into_iter();
        let mut found = Vec::from_iter(statuses.filter(|(_, status)| is_meant(status)));
        found.sort_by_key(|(_, status)| status.state == STANDING_BY);
        let Some((_, first)) = found.first() else {
            return Err(unresponsive.unwrap_or_else(|| {
                let wanted = mz_sink_message::names::quoted_if_bare(wanted);
                Failure::usage("unknown-sink", format!("no sink {wanted} is running"))
                    .advise("`mz-wasm-sink sinks` lists the running sinks")
            }));
        };
        if let Some(error) = unresponsive {
            output::tell(error.text());
        }
        if found.iter().any(|(_, status)| name(status) != name(first)) {
            return Err(
                Failure::usage("arguments", format!("several sinks are named {wanted}"))
                    .advise("use TENANT/NAME"),
            );
        }
        Ok(found)
    }
}

/// The processes of this user on this machine.
fn here() -> ProcessArguments {
    ProcessArguments::default()
}

/// The report of the process on this machine that runs a sink, if there is one. `socket` is its
/// `admin.socket`. Under `run`, a copy with another `target` can have the same id.
pub async fn worker_report(sink_id: &str, target: &str, socket: Option<PathBuf>) -> Option<Status> {
    let place = ProcessArguments { socket, ..here() };
    let reports = place.reports().await.ok()?.into_iter();
    let sinks = reports.flat_map(|(_, sinks)| sinks.unwrap_or_default());
    let own = sinks.filter(|report| {
        let status = report;
        let has_target = report.target.as_ref().is_none_or(|other| other == target);
        status.sink_id == sink_id && (has_target || status.tenant != "run")
    });
    // A worker that was fenced may not have noticed yet.
    own.max_by_key(|report| (report.state != STANDING_BY, report.epoch))
}

/// Whether a process on this machine has a sink with this id.
pub async fn has_worker(sink_id: &str) -> bool {
    let (sinks, _) = here().sinks().await.unwrap_or_default();
    sinks.iter().any(|(_, report)| report.sink_id == sink_id)
}

/// Whether a process on this machine runs a sink of this name.
pub fn is_running(name: &str) -> bool {
    block_on(here().find(name)).is_ok()
}

/// The name that an argument stands for: itself, or the sink id in the files that it names.
fn resolve_name(argument: Option<&str>, config: Option<&Path>) -> Result<String, Failure> {
    let is_file = |name: &str| {
        (name.ends_with(".toml") || name.ends_with(".wasm")) && Path::new(name).is_file()
    };
    match argument {
        Some(name) if config.is_none() && !is_file(name) => Ok(name.into()),
        _ => {
            let file = argument.map(|name| ComponentPlace::File(name.into()));
            // With its tenant, so that a sink of `serve` with the same name is not affected.
            Ok(format!(
                "run/{}",
                locate::in_files(file.as_ref(), config)?.config.sink_id
            ))
        }
    }
}

/// The full name of a sink.
fn name(status: &Status) -> String {
    format!("{}/{}", status.tenant, status.sink)
}
