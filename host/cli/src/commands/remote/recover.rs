//! Requests about one sink on a server.

use mz_sink_admin::recovery::DeadLetterSummary;
use mz_sink_admin::{Problem, Status, TokenInfo};
use mz_sink_runtime::Failure;
use mz_sink_runtime::last_failure::LastFailure;
use reqwest::{Method, RequestBuilder};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::advice::Selector;
use super::client::{Process, part, refusal};
use super::{ProcessArguments, here};
use crate::commands::runtime::block_on;
use crate::output::one_line;

/// A sink on a server.
pub struct ServedSink {
    pub(super) process: Process,
    pub(super) token: TokenInfo,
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
        Self::named(server, wanted)?.map_or_else(|| Self::listed(server, wanted), Ok)
    }

    /// Resolves a name without a lookup. Returns `None` if an operator has left out the tenant.
    pub(super) fn named(server: &ProcessArguments, wanted: &str) -> Result<Option<Self>, Failure> {
        let process = server.single()?;
        let token: TokenInfo = block_on(process.get("/api/v1/token"))?;
        let own = token.tenant.clone();
        let name = match (wanted.split_once('/'), own.as_deref()) {
            (Some((tenant, _)), Some(own)) if tenant != own => {
                let text = format!("the token belongs to the tenant {}", one_line(own));
                return Err(Failure::failed("other-tenant", text));
            }
            (Some(name), _) => name,
            (None, Some(own)) => (
                own,
                wanted.strip_prefix(&format!("{own}.")).unwrap_or(wanted),
            ),
            (None, None) => return Ok(None),
        };
        Ok(Some(Self::new(server, process, token, name)))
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
        Self::listed(&here(), wanted)
    }

    /// Looks a name up among the sinks that the processes list.
    fn listed(server: &ProcessArguments, wanted: &str) -> Result<Self, Failure> {
        let (process, status) = block_on(server.find(wanted))?.swap_remove(0);
        let token = block_on(process.get("/api/v1/token"))?;
        let name = (&*status.tenant, &*status.sink);
        Ok(Self::new(server, process, token, name))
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
        self.status().is_ok_and(|status| status.sink_id == sink_id) && super::is_running(sink_id)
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

    /// Returns the sink's status.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or does not run the sink.
    pub fn status(&self) -> Result<Status, Failure> {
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
    /// As [`Self::get`].
    pub fn dead_letters(&self) -> Result<Vec<DeadLetterSummary>, Failure> {
        block_on(self.get("/dead-letters"))
    }

    /// Reads one of the sink's routes, for as long as the server's executor takes.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or refuses, or the command fails.
    pub async fn get<T: DeserializeOwned>(&self, route: &str) -> Result<T, Failure> {
        self.execute(self.request(Method::GET, route)).await
    }

    /// Like [`Self::get`], for a command with a request body.
    pub async fn post<T: DeserializeOwned>(&self, route: &str, body: Value) -> Result<T, Failure> {
        let request = self.request(Method::POST, route).json(&body);
        self.execute(request).await
    }

    /// Starts a request for `route`, which is appended to the sink's path.
    pub(super) fn request(&self, method: Method, route: &str) -> RequestBuilder {
        self.process.request(method, &(self.path.clone() + route))
    }

    async fn execute<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, Failure> {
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
