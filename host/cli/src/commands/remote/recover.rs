//! The requests of `status`, `dlq`, `verify` and `resnapshot` to a server.

use mz_sink_admin::recovery::{Command, DeadLetterSummary};
use mz_sink_admin::{Problem, Status, TokenInfo};
use mz_sink_runtime::Failure;
use mz_sink_runtime::last_failure::LastFailure;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::advice::Selector;
use super::client::{Process, part, refusal};
use super::{ProcessArguments, WorkerReport, here};
use crate::commands::runtime::block_on;
use crate::output::one_line;

/// A sink on a server.
pub struct ServedSink {
    process: Process,
    token: TokenInfo,
    path: String,
    /// How a command line selects it.
    pub selector: Selector,
}

impl ServedSink {
    /// Resolves a name. A tenant's sinks are not looked up, because a pod lists only its own.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable, or the sink belongs to another tenant.
    pub fn connect(server: &ProcessArguments, wanted: &str) -> Result<Self, Failure> {
        block_on(async {
            let process = server.single()?;
            let token: TokenInfo = process.get("/api/v1/token").await?;
            let (tenant, sink) = match (wanted.split_once('/'), token.tenant.as_deref()) {
                (Some((tenant, _)), Some(own)) if tenant != own => {
                    let text = format!("the token belongs to the tenant {}", one_line(own));
                    return Err(Failure::failed("other-tenant", text));
                }
                (Some((tenant, sink)), _) => (tenant.to_owned(), sink.to_owned()),
                (None, Some(own)) => {
                    let sink = wanted.strip_prefix(&format!("{own}.")).unwrap_or(wanted);
                    (own.to_owned(), sink.to_owned())
                }
                (None, None) => {
                    let (_, status) = server.find(wanted).await?.swap_remove(0);
                    (status.tenant, status.sink)
                }
            };
            Ok(Self::new(server, process, token, (&tenant, &sink)))
        })
    }

    /// The sink, if the server has it.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or refuses the token.
    pub fn find(server: &ProcessArguments, wanted: &str) -> Result<Option<Self>, Failure> {
        let found = Self::connect(server, wanted).and_then(|sink| {
            // Only the pod that runs a sink has its status.
            let status = sink.status().map(drop);
            status.or_else(|error| sink.dead_letters().map(drop).map_err(|_| error))?;
            Ok(sink)
        });
        match found {
            Err(error) if ["unknown-sink", "other-tenant"].contains(&error.code()) => Ok(None),
            found => found.map(Some),
        }
    }

    /// A sink of this user on this machine, in the process that writes it. The others follow that one.
    ///
    /// # Errors
    /// Returns an error if no process runs it.
    pub fn running(wanted: &str) -> Result<Self, Failure> {
        block_on(async {
            let (process, status) = here().find(wanted).await?.swap_remove(0);
            let token = process.get("/api/v1/token").await?;
            let name = (&*status.tenant, &*status.sink);
            Ok(Self::new(&here(), process, token, name))
        })
    }

    fn new(
        server: &ProcessArguments,
        process: Process,
        token: TokenInfo,
        (tenant, sink): (&str, &str),
    ) -> Self {
        Self {
            path: format!("/api/v1/sinks/{}/{}", part(tenant), part(sink)),
            selector: server.selector(&format!("{tenant}/{sink}")),
            process,
            token,
        }
    }

    /// Its name and its process, for messages.
    pub fn describe(&self) -> String {
        self.process.describe(&self.selector.name)
    }

    /// Whether it has this id, and a process on this machine runs it.
    pub fn runs_here(&self, sink_id: &str) -> bool {
        self.status().is_ok_and(|it| it.sink_id == sink_id) && super::is_running(sink_id)
    }

    /// Fails before a confirmation prompt, instead of after it.
    ///
    /// # Errors
    /// Returns an error if the token may only list dead letters.
    pub fn require_recovery(&self) -> Result<(), Failure> {
        if self.token.tenant.is_some() && !self.token.can_recover {
            return Err(refusal(&Problem::cannot_recover()));
        }
        Ok(())
    }

    /// What its worker reports.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or does not run it.
    pub fn status(&self) -> Result<Status, Failure> {
        Ok(self.report()?.status)
    }

    /// The sink's whole status.
    ///
    /// # Errors
    /// As [`Self::status`].
    pub fn report(&self) -> Result<WorkerReport, Failure> {
        block_on(self.process.get(&self.path)).map_err(|failure| {
            if failure.code() != "unknown-sink" {
                return failure;
            }
            let Selector { name, options } = &self.selector;
            Failure::usage("unknown-sink", format!("this server does not run {name}"))
                .advise(format!("`mz-wasm-sink sinks{options}` lists what it runs"))
        })
    }

    /// Its last failure.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable, or the token may not read row values.
    pub fn last_failure(&self) -> Result<Option<LastFailure>, Failure> {
        let path = format!("{}/failure", self.path);
        block_on(self.process.get(&path))
    }

    /// Lists the dead letters.
    ///
    /// # Errors
    /// As [`Self::execute`].
    pub fn dead_letters(&self) -> Result<Vec<DeadLetterSummary>, Failure> {
        block_on(self.execute(Command::ListDeadLetters))
    }

    /// Has the server's executor run a command, for as long as it takes.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or refuses, or the command fails.
    pub async fn execute<T: DeserializeOwned>(&self, command: Command) -> Result<T, Failure> {
        let request = |method, route: &str| {
            let path = format!("{}/{route}", self.path);
            self.process.request(method, &path)
        };
        let post = |route, body| request(Method::POST, route).json(&body);
        let request = match command {
            Command::ListDeadLetters => request(Method::GET, "dead-letters"),
            Command::ShowDeadLetter(id) => {
                request(Method::GET, &format!("dead-letters/{}", part(&id)))
            }
            Command::Replay { ids, dry_run } => post(
                "dead-letters/replay",
                json!({ "ids": ids, "dry_run": dry_run }),
            ),
            Command::Discard(ids) => post("dead-letters/discard", json!({ "ids": ids })),
            Command::Resnapshot(views) => post("resnapshot", json!({ "views": views })),
            Command::AcceptEnvironment => post("resnapshot", json!({ "accept_environment": true })),
            Command::Verify(options) => post("verify", json!(options)),
            Command::Repair(options) => post("repair", json!(options)),
        };
        let response = self.process.json(request).await;
        response.map_err(|failure| match failure.code() {
            "unknown-sink" => {
                let text = format!("there is no sink {}", self.selector.name);
                Failure::usage("unknown-sink", text)
            }
            _ => self.selector.qualify(failure),
        })
    }
}
