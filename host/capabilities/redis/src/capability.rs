//! Connects the Redis client to the sandbox.

use std::collections::BTreeMap;
use std::sync::Arc;

use mz_sink_config::Config;
use mz_sink_message::{Finding, Message, setting};
use mz_sink_sandbox::{Capability, SetupError, StoreData};
use wasmtime::component::Linker;

use crate::bindings::wire;
use crate::check;
use crate::config::{self, Endpoint};
use crate::host::{RedisHost, Sessions};

/// The Redis connections that are granted to one sink.
#[derive(Clone, Default)]
pub struct RedisClient {
    pub(crate) endpoints: BTreeMap<String, Arc<Endpoint>>,
}

impl Capability for RedisClient {
    const NAME: &str = "redis";
    const DESCRIPTION: &str = "use the Redis connections that you configure";

    fn not_granted() -> Message {
        Message::new("the component needs Redis, but no connection is configured").advise_with(
            "add [{}] with its url",
            [setting("capabilities.redis.main")],
        )
    }

    fn not_imported() -> Message {
        Message::new("a Redis connection is configured, but the component does not use it")
            .advise_with("remove [{}]", [setting("capabilities.redis")])
    }

    type State = Sessions;

    fn configure(config: &Config) -> Result<Self, SetupError> {
        Ok(Self {
            endpoints: config::endpoints(config)?,
        })
    }

    fn deny_all() -> Self {
        Self::default()
    }

    fn add_to_linker<T: StoreData>(linker: &mut Linker<T>) -> wasmtime::Result<()> {
        wire::add_to_linker::<T, RedisHost<'static>>(linker, |data| {
            let (client, sessions, host) = data.capability::<Self>();
            RedisHost {
                endpoints: &client.endpoints,
                sessions,
                host,
            }
        })
    }

    fn new_state(&self) -> Sessions {
        Sessions::default()
    }

    /// Connections have no state that a guest could leave behind, so they stay open, unless a pipeline
    /// was not finished.
    fn end_call(&self, sessions: &mut Sessions) {
        sessions.abort_started();
    }

    fn max_request_bytes(&self) -> usize {
        let limits = self
            .endpoints
            .values()
            .map(|endpoint| endpoint.max_request());
        limits.max().unwrap_or(0)
    }

    fn granted(config: &Config) -> Vec<String> {
        config::names(config)
    }

    async fn preflight(config: &Config) -> Vec<Finding> {
        check::servers(config).await
    }

    fn findings(&self) -> Vec<Finding> {
        self.endpoints
            .values()
            .filter_map(|endpoint| check::acl(endpoint))
            .collect()
    }
}
