//! Runs requests on an instance's session, which it opens when needed and closes after a failure.

use std::sync::Arc;

use mz_sink_message::Message;
use mz_sink_sandbox::budget::{Budget, Held};
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposer};
use redis::Value;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::config::Endpoint;
use crate::error::RedisError;
use crate::node::Replies;
use crate::reply;
use crate::request::{Request, argument};
use crate::session::Session;

/// A connection's buffers never shrink, and are not charged between calls. So it is closed after a
/// request or reply of more bytes.
const MAX_RETAINED: usize = 8 << 20;

/// One connection of one instance.
pub(crate) struct Link<'a> {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) budget: Budget,
    pub(crate) session: &'a mut Option<Session>,
}

impl Link<'_> {
    /// Takes the session, or connects. The caller puts the session back if it is still usable, so a
    /// failed or cancelled call closes it.
    async fn take_session(&mut self) -> Result<Session, RedisError> {
        match self.session.take().filter(|session| !session.is_closed()) {
            Some(session) => Ok(session),
            None => Session::connect(&self.endpoint, &self.budget)
                .await
                .map_err(RedisError::NotSent),
        }
    }

    pub(crate) async fn run(&mut self, request: &Request) -> Replies {
        let mut session = self.take_session().await?;
        let replies = session.run(request).await?;
        *self.session = keeps_session(request, &replies).then_some(session);
        Ok(replies)
    }

    /// Runs requests in order until the channel is closed or one fails.
    pub(crate) async fn run_all(
        &mut self,
        mut requests: UnboundedReceiver<Request>,
        deliver: impl Fn(Held<Vec<Value>>),
    ) -> Result<(), RedisError> {
        while let Some(first) = requests.recv().await {
            let mut session = self.take_session().await?;
            let mut is_kept = true;
            let mut each = |request: Request, replies: Held<Vec<Value>>| {
                is_kept &= keeps_session(&request, &replies);
                drop(request);
                deliver(replies);
                is_kept
            };
            if let Session::Primary(node) = &session {
                node.run_overlapped(first, &mut requests, each).await?;
            } else {
                // In a cluster, a later request could overtake a redirected command.
                let replies = session.run(&first).await?;
                each(first, replies);
            }
            *self.session = is_kept.then_some(session);
        }
        Ok(())
    }

    pub(crate) async fn is_sharded(&mut self) -> Result<bool, RedisError> {
        let session = self.take_session().await?;
        let is_sharded = session.is_sharded(&self.endpoint).await;
        let is_sharded = is_sharded.map_err(RedisError::NotSent)?;
        *self.session = Some(session);
        Ok(is_sharded)
    }

    /// Runs the request, or fails it as the test kit says.
    pub(crate) async fn run_with_faults(
        &mut self,
        request: Request,
        interposer: &dyn Interposer,
    ) -> Replies {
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
        let closed = || Message::new("the connection was closed");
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
                let endpoint = self.endpoint.clone();
                let budget = self.budget.clone();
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

fn keeps_session(request: &Request, replies: &Held<Vec<Value>>) -> bool {
    request.bytes.max(replies.charged()) <= MAX_RETAINED && !replies.iter().any(reply::is_demoted)
}
