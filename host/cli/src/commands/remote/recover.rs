//! The requests of `status`, `dlq`, `verify` and `resnapshot` to a server.

use mz_sink_admin::recovery::DeadLetterSummary;
use mz_sink_admin::{Problem, Status, TokenInfo};
use mz_sink_runtime::Failure;
use reqwest::{Method, RequestBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ProcessArguments;
use super::client::{Process, part, refusal};
use crate::commands::runtime::block_on;
use crate::output::one_line;

/// A sink on a server.
pub struct ServedSink {
    process: Process,
    token: TokenInfo,
    path: String,
    /// `TENANT/NAME`.
    pub name: String,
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
            Ok(Self {
                path: format!("/api/v1/sinks/{}/{}", part(&tenant), part(&sink)),
                name: one_line(&format!("{tenant}/{sink}")),
                process,
                token,
            })
        })
    }

    /// Fails before a confirmation prompt, instead of after it.
    ///
    /// # Errors
    /// Returns an error if the token may only list dead letters.
    pub fn require_recovery(&self) -> Result<(), Failure> {
        if self.token.tenant.is_some() && !self.token.can_recover {
            return Err(refusal(Problem::cannot_recover().into()));
        }
        Ok(())
    }

    /// What its worker reports.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub fn status(&self) -> Result<Status, Failure> {
        block_on(self.process.get(&self.path)).map_err(|failure| {
            if failure.code() != "unknown-sink" {
                return failure;
            }
            let text = format!(
                "this server does not run {}; `sinks` lists what it runs, and `kubectl get sinks` \
                 what other pods do",
                self.name
            );
            Failure::usage("unknown-sink", text)
        })
    }

    /// Lists the dead letters.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub fn dead_letters(&self) -> Result<Vec<DeadLetterSummary>, Failure> {
        self.get("dead-letters")
    }

    /// Reads from a route below the sink.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or refuses, or the command fails.
    pub fn get<T: DeserializeOwned>(&self, route: &str) -> Result<T, Failure> {
        block_on(self.send(self.request(Method::GET, route)))
    }

    /// Runs a command, for as long as it takes.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn post<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        self.send(self.request(Method::POST, route).json(body))
            .await
    }

    fn request(&self, method: Method, route: &str) -> RequestBuilder {
        let path = format!("{}/{route}", self.path);
        self.process.request(method, &path)
    }

    async fn send<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, Failure> {
        self.process
            .json(request)
            .await
            .map_err(|failure| match failure.code() {
                "unknown-sink" => {
                    Failure::usage("unknown-sink", format!("there is no sink {}", self.name))
                }
                _ => failure,
            })
    }
}
