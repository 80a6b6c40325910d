//! The host functions of `materialize:sink/redis`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use mz_sink_message::{Message, setting};
use mz_sink_sandbox::HostState;
use mz_sink_sandbox::budget::{Held, Permit};
use redis::Value;
use wasmtime::component::HasData;

use crate::bindings::wire;
use crate::config::Endpoint;
use crate::error::RedisError;
use crate::link::Link;
use crate::queue::Queue;
use crate::reply;
use crate::request::{self, Request};
use crate::session::Session;

const MAX_ACL_RULES: usize = 256;
const MAX_ACL_RULE_BYTES: usize = 512;

/// The open sessions of an instance, by connection name.
#[derive(Default)]
pub struct Sessions(HashMap<String, Slot>);

impl Sessions {
    pub(crate) fn abort_started(&mut self) {
        for slot in self.0.values_mut() {
            slot.queue = Queue::default();
        }
    }
}

#[derive(Default)]
struct Slot {
    session: Option<Session>,
    queue: Queue,
}

/// What the host functions borrow from an instance.
pub(crate) struct RedisHost<'a> {
    pub(crate) endpoints: &'a BTreeMap<String, Arc<Endpoint>>,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) host: &'a mut HostState,
}

impl HasData for RedisHost<'static> {
    type Data<'a> = RedisHost<'a>;
}

impl RedisHost<'_> {
    fn slot(&mut self, name: &str) -> Result<(Link<'_>, &mut Queue), RedisError> {
        let Some(endpoint) = self.endpoints.get(name) else {
            let name: String = name.escape_debug().take(64).collect();
            let message = Message::new(format!("there is no Redis connection `{name}`"))
                .advise_with(
                    "add [{}] with its url",
                    [setting(&format!("capabilities.redis.{name}"))],
                );
            return Err(RedisError::Denied(message));
        };
        let slot = self.sessions.0.entry(name.into()).or_default();
        let link = Link {
            endpoint: endpoint.clone(),
            budget: self.host.budget().clone(),
            session: &mut slot.session,
        };
        Ok((link, &mut slot.queue))
    }

    /// Waits until no pipeline is running on the connection.
    async fn link(&mut self, name: &str) -> Result<Link<'_>, RedisError> {
        let (link, queue) = self.slot(name)?;
        queue.drain(link.session).await;
        Ok(link)
    }

    async fn start(&mut self, name: &str, commands: Vec<wire::Command>) -> Result<(), RedisError> {
        let (link, queue) = self.slot(name)?;
        std::mem::take(queue).drain(link.session).await;
        self.queue(name, commands).await
    }

    async fn queue(&mut self, name: &str, commands: Vec<wire::Command>) -> Result<(), RedisError> {
        let interposer = self.host.interposer();
        let is_empty = commands.is_empty();
        let (mut link, queue) = self.slot(name)?;
        queue.check_capacity()?;
        queue
            .make_room(request::size(&commands), &link.budget)
            .await;
        let request = Request::new(commands, false, &link.endpoint, &link.budget)?;
        link.budget.usage().traffic.record_mutation();
        let result = match interposer {
            _ if queue.has_failed() => {
                Err(RedisError::NotSent("an earlier pipeline failed".into()))
            }
            _ if is_empty => Ok(Held::new(link.budget.nothing(), Vec::new())),
            // The test kit needs calls in a repeatable order.
            Some(interposer) => link.run_with_faults(request, &*interposer).await,
            None => {
                queue.send(link, request);
                // Otherwise the worker would wait for this thread, which the guest is about to occupy.
                tokio::task::yield_now().await;
                return Ok(());
            }
        };
        queue.push(result, &link.budget).await;
        Ok(())
    }

    async fn finish(&mut self, name: &str) -> Result<Vec<wire::Value>, RedisError> {
        let (link, queue) = self.slot(name)?;
        let replies = queue.pop().await;
        if queue.is_empty() {
            queue.drain(link.session).await;
        }
        let (replies, permit) = replies
            .map_err(|error| self.named(name, error))?
            .into_parts();
        Ok(self.hand_over(name, replies, permit))
    }

    fn hand_over(&mut self, name: &str, replies: Vec<Value>, permit: Permit) -> Vec<wire::Value> {
        let responses = self.host.reporter().responses();
        match reply::first_error(name, &replies) {
            Some(response) => responses.failed(None, response),
            None => responses.set_handled(),
        }
        let mut values = Vec::with_capacity(replies.len());
        for reply in replies {
            reply::flatten(reply, &mut values);
        }
        self.host.hand_over(Held::new(permit, values))
    }

    async fn run(
        &mut self,
        name: &str,
        commands: Vec<wire::Command>,
        is_transaction: bool,
    ) -> Result<Vec<wire::Value>, RedisError> {
        // The previous replies have been copied to the guest.
        self.host
            .hand_over(Held::new(self.host.budget().nothing(), ()));
        let interposer = self.host.interposer();
        let mut link = self.link(name).await?;
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let request = Request::new(commands, is_transaction, &link.endpoint, &link.budget)?;
        link.budget.usage().traffic.record_mutation();
        let replies = match interposer {
            Some(interposer) => link.run_with_faults(request, &*interposer).await,
            None => link.run(&request).await,
        };
        let (mut replies, permit) = replies
            .map_err(|error| self.named(name, error))?
            .into_parts();
        if is_transaction {
            if reply::code(&replies[0]) == Some("NOPERM") {
                let message = Message::new(
                    "the user may not run MULTI, so the commands ran without a transaction",
                )
                .advise("add +multi +exec to its ACL");
                return Err(self.named(name, RedisError::OutcomeUnknown(message)));
            }
            replies = reply::of_transaction(replies);
        }
        Ok(self.hand_over(name, replies, permit))
    }

    /// Names the connection for the guest, and its address for the operator.
    fn named(&self, name: &str, mut error: RedisError) -> RedisError {
        if matches!(
            error,
            RedisError::NotSent(_) | RedisError::OutcomeUnknown(_)
        ) && let Some(endpoint) = self.endpoints.get(name)
            && let Some(addresses) = endpoint.observed().addresses()
        {
            self.host
                .reporter()
                .explain(format!("`{name}` connects to {addresses}").into());
        }
        let message = error.message_mut();
        *message = message
            .clone()
            .after(format!("Redis connection `{name}`: "));
        error
    }

    fn reply<T>(&self, result: Result<T, RedisError>) -> HostResult<T> {
        Ok(result.map_err(|error| error.pass_on(&self.host.reporter())))
    }
}

type HostResult<T> = wasmtime::Result<Result<T, wire::RedisError>>;

impl wire::Host for RedisHost<'_> {
    async fn pipeline(
        &mut self,
        connection: String,
        commands: Vec<wire::Command>,
    ) -> HostResult<Vec<wire::Value>> {
        let result = self.run(&connection, commands, false).await;
        self.reply(result)
    }

    async fn start_pipeline(
        &mut self,
        connection: String,
        commands: Vec<wire::Command>,
    ) -> HostResult<()> {
        let result = self.start(&connection, commands).await;
        self.reply(result)
    }

    async fn queue_pipeline(
        &mut self,
        connection: String,
        commands: Vec<wire::Command>,
    ) -> HostResult<()> {
        let result = self.queue(&connection, commands).await;
        self.reply(result)
    }

    async fn finish_pipeline(&mut self, connection: String) -> HostResult<Vec<wire::Value>> {
        let result = self.finish(&connection).await;
        self.reply(result)
    }

    async fn transaction(
        &mut self,
        connection: String,
        commands: Vec<wire::Command>,
    ) -> HostResult<Vec<wire::Value>> {
        let result = self.run(&connection, commands, true).await;
        self.reply(result)
    }

    async fn is_cluster(&mut self, connection: String) -> HostResult<bool> {
        let is_cluster = async {
            let mut link = self.link(&connection).await?;
            let is_sharded = link.is_sharded().await;
            is_sharded.map_err(|error| self.named(&connection, error))
        };
        let result = is_cluster.await;
        self.reply(result)
    }

    fn declare_acl(&mut self, connection: String, mut rules: Vec<String>) -> wasmtime::Result<()> {
        // Operators paste these, so a guest must not be able to add a password or a second command.
        let is_plain = |rule: &str| {
            rule.bytes()
                .all(|byte| byte.is_ascii_graphic() && !b"'\"".contains(&byte))
        };
        rules.retain(|rule| {
            rule.starts_with(['~', '%', '&', '+'])
                && rule.len() <= MAX_ACL_RULE_BYTES
                && is_plain(rule)
        });
        rules.truncate(MAX_ACL_RULES);
        rules.shrink_to_fit();
        if let Some(endpoint) = self.endpoints.get(&connection) {
            endpoint.observed().acl = rules;
        }
        Ok(())
    }
}
