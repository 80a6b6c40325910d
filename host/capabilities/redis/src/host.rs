//! The host functions of `materialize:sink/redis`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use mz_sink_sandbox::HostState;
use mz_sink_sandbox::budget::{Budget, Held, Permit};
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposer};
use redis::Value;
use tokio::task::JoinSet;
use wasmtime::component::HasData;

use crate::bindings::wire::{self, RedisError};
use crate::config::Endpoint;
use crate::reply;
use crate::request::{Request, argument};
use crate::session::Session;

/// A connection's buffers never shrink, and are not charged between calls. So it is closed after a
/// request or reply of more bytes.
const MAX_RETAINED: usize = 8 << 20;

const MAX_ACL_RULES: usize = 256;
const MAX_ACL_RULE_BYTES: usize = 512;

/// The open sessions of an instance, by connection name.
#[derive(Default)]
pub struct Sessions(HashMap<String, Slot>);

impl Sessions {
    pub(crate) fn abort_started(&mut self) {
        for slot in self.0.values_mut() {
            (slot.running, slot.finished) = Default::default();
        }
    }
}

#[derive(Default)]
struct Slot {
    session: Option<Session>,
    /// The started pipeline, which has the session until it ends. Dropping this aborts it.
    running: JoinSet<(Option<Session>, Replies)>,
    /// Its replies.
    finished: Option<Replies>,
}

impl Slot {
    async fn wait(&mut self) {
        if let Some(joined) = self.running.join_next().await {
            let lost = || {
                (
                    None,
                    Err(RedisError::OutcomeUnknown("the request was aborted".into())),
                )
            };
            let (session, replies) = joined.unwrap_or_else(|_| lost());
            (self.session, self.finished) = (session, Some(replies));
        }
    }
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

type Replies = Result<Held<Vec<Value>>, RedisError>;

/// One connection of one instance.
struct Link<'a> {
    endpoint: Arc<Endpoint>,
    budget: Budget,
    session: &'a mut Option<Session>,
}

impl Link<'_> {
    /// The caller puts it back if it is still usable, so a failed or cancelled call closes it.
    async fn take_session(&mut self) -> Result<Session, RedisError> {
        match self.session.take().filter(|session| !session.is_closed()) {
            Some(session) => Ok(session),
            None => Session::connect(&self.endpoint, &self.budget)
                .await
                .map_err(RedisError::NotSent),
        }
    }

    async fn run(&mut self, request: &Request) -> Replies {
        let mut session = self.take_session().await?;
        let before = self.budget.held();
        let replies = session.run(request).await?;
        let largest = request.bytes.max(self.budget.held().saturating_sub(before));
        if largest <= MAX_RETAINED && !replies.iter().any(reply::is_demoted) {
            *self.session = Some(session);
        }
        Ok(replies)
    }

    async fn is_sharded(&mut self) -> Result<bool, RedisError> {
        let session = self.take_session().await?;
        let is_sharded = session.is_sharded(&self.endpoint).await;
        let is_sharded = is_sharded.map_err(RedisError::NotSent)?;
        *self.session = Some(session);
        Ok(is_sharded)
    }

    /// Runs the request, or fails it as the test kit says.
    async fn run_with_faults(&mut self, request: Request, interposer: &dyn Interposer) -> Replies {
        let commands = || request.commands.cmd_iter();
        let name = commands()
            .next()
            .and_then(|command| argument(command, 0))
            .unwrap_or_default();
        let operation = format!(
            "{} ({} in all)",
            String::from_utf8_lossy(name),
            commands().count()
        );
        let arguments = commands().flat_map(|command| {
            command.args_iter().filter_map(|argument| match argument {
                redis::Arg::Simple(bytes) => Some(bytes),
                _ => None,
            })
        });
        let body = arguments.collect::<Vec<_>>().join(&b'\n');
        let (number, action) = interposer.before(Call::Other {
            capability: "redis",
            operation: &operation,
            body: &body,
        });
        let closed = || "the connection was closed".to_owned();
        let result = match action.await {
            FaultAction::Passes => self.run(&request).await,
            FaultAction::Refused => Err(RedisError::NotSent(closed())),
            FaultAction::Lost => Err(RedisError::OutcomeUnknown(closed())),
            FaultAction::AnswerLost => self
                .run(&request)
                .await
                .and(Err(RedisError::OutcomeUnknown(closed()))),
            FaultAction::Twice => {
                drop(self.run(&request).await);
                self.run(&request).await
            }
            FaultAction::Late(pause) => {
                let (endpoint, budget) = (self.endpoint.clone(), self.budget.clone());
                tokio::spawn(async move {
                    let _arrived = pause.await;
                    drop(
                        Link {
                            endpoint,
                            budget,
                            session: &mut None,
                        }
                        .run(&request)
                        .await,
                    );
                });
                Err(RedisError::OutcomeUnknown(closed()))
            }
            FaultAction::Status(_) => {
                let loading = redis::parse_redis_value(
                    b"-LOADING Redis is loading the dataset in memory\r\n",
                );
                Ok(Held::new(
                    self.budget.nothing(),
                    vec![loading.unwrap_or_default(); request.commands.len()],
                ))
            }
        };
        let outcome = match &result {
            Ok(replies) => replies
                .iter()
                .find_map(reply::code)
                .map_or(CallOutcome::Done, CallOutcome::Failed),
            Err(RedisError::OutcomeUnknown(_)) => CallOutcome::Failed("outcome unknown"),
            Err(_) => CallOutcome::Failed("not sent"),
        };
        interposer.after(number, outcome).await;
        result
    }
}

impl RedisHost<'_> {
    async fn link(&mut self, name: &str) -> Result<Link<'_>, RedisError> {
        let Some(endpoint) = self.endpoints.get(name) else {
            let name: String = name.escape_debug().take(64).collect();
            let message = format!(
                "there is no Redis connection `{name}`; add [capabilities.redis.{name}] with its url"
            );
            return Err(RedisError::Denied(message));
        };
        let slot = self.sessions.0.entry(name.into()).or_default();
        slot.wait().await;
        Ok(Link {
            endpoint: endpoint.clone(),
            budget: self.host.budget().clone(),
            session: &mut slot.session,
        })
    }

    async fn start(&mut self, name: &str, commands: Vec<wire::Command>) -> Result<(), RedisError> {
        let (interposer, is_empty) = (self.host.interposer(), commands.is_empty());
        let mut link = self.link(name).await?;
        let request = Request::new(commands, false, &link.endpoint, &link.budget)?;
        let finished = match interposer {
            _ if is_empty => Some(Ok(Held::new(link.budget.nothing(), Vec::new()))),
            // The test kit needs calls in a repeatable order.
            Some(interposer) => Some(link.run_with_faults(request, &*interposer).await),
            None => {
                let (endpoint, budget, mut session) =
                    (link.endpoint, link.budget, link.session.take());
                let slot = self.sessions.0.entry(name.into()).or_default();
                slot.running.spawn(async move {
                    let mut link = Link {
                        endpoint,
                        budget,
                        session: &mut session,
                    };
                    let replies = link.run(&request).await;
                    (session, replies)
                });
                // Otherwise the task would wait for this thread, which the guest is about to occupy.
                tokio::task::yield_now().await;
                None
            }
        };
        self.sessions.0.entry(name.into()).or_default().finished = finished;
        Ok(())
    }

    async fn finish(&mut self, name: &str) -> Result<Vec<wire::Value>, RedisError> {
        self.link(name).await?;
        let finished = self
            .sessions
            .0
            .get_mut(name)
            .and_then(|slot| slot.finished.take());
        let replies =
            finished.unwrap_or_else(|| Err(RedisError::Invalid("no pipeline was started".into())));
        let (replies, permit) = replies
            .map_err(|error| self.named(name, error))?
            .into_parts();
        Ok(self.hand_over(replies, permit))
    }

    fn hand_over(&mut self, replies: Vec<Value>, permit: Permit) -> Vec<wire::Value> {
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
        let replies = match interposer {
            Some(interposer) => link.run_with_faults(request, &*interposer).await,
            None => link.run(&request).await,
        };
        let (mut replies, permit) = replies
            .map_err(|error| self.named(name, error))?
            .into_parts();
        if is_transaction {
            if reply::code(&replies[0]) == Some("NOPERM") {
                let message = "the user may not run MULTI, so the commands ran without a transaction; add +multi +exec to its ACL";
                return Err(self.named(name, RedisError::OutcomeUnknown(message.into())));
            }
            replies = reply::of_transaction(replies);
        }
        Ok(self.hand_over(replies, permit))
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
                .explain(format!("`{name}` connects to {addresses}"));
        }
        error
            .message_mut()
            .insert_str(0, &format!("Redis connection `{name}`: "));
        error
    }
}

type HostResult<T> = wasmtime::Result<Result<T, RedisError>>;

impl wire::Host for RedisHost<'_> {
    async fn pipeline(
        &mut self,
        connection: String,
        commands: Vec<wire::Command>,
    ) -> HostResult<Vec<wire::Value>> {
        Ok(self.run(&connection, commands, false).await)
    }

    async fn start_pipeline(
        &mut self,
        connection: String,
        commands: Vec<wire::Command>,
    ) -> HostResult<()> {
        Ok(self.start(&connection, commands).await)
    }

    async fn finish_pipeline(&mut self, connection: String) -> HostResult<Vec<wire::Value>> {
        Ok(self.finish(&connection).await)
    }

    async fn transaction(
        &mut self,
        connection: String,
        commands: Vec<wire::Command>,
    ) -> HostResult<Vec<wire::Value>> {
        Ok(self.run(&connection, commands, true).await)
    }

    async fn is_cluster(&mut self, connection: String) -> HostResult<bool> {
        let is_cluster = async {
            let mut link = self.link(&connection).await?;
            let is_sharded = link.is_sharded().await;
            is_sharded.map_err(|error| self.named(&connection, error))
        };
        Ok(is_cluster.await)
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
