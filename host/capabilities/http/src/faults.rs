//! Sends a request as an interposer wants it.

use std::sync::Arc;

use tracing::Span;

use super::exchange::Shared;
use super::rate::RateLimiters;
use super::request::PreparedRequest;
use super::{HttpError, Response};
use mz_sink_sandbox::RequestOutcome;
use mz_sink_sandbox::budget::{Budget, Held};
use mz_sink_sandbox::interpose::{CallOutcome, FaultAction, Interposer, Pause};

/// The guest's error message for a lost response.
const RESET: &str = "connection reset by peer";

/// A request that is ready to be sent.
pub(super) struct PendingRequest {
    pub(super) shared: Arc<Shared>,
    pub(super) ready: PreparedRequest,
    pub(super) limiters: RateLimiters,
    pub(super) budget: Budget,
}

impl PendingRequest {
    pub(super) async fn send(&mut self) -> Result<Response, HttpError> {
        let Self {
            shared,
            ready,
            limiters,
            budget,
        } = self;
        let result = shared.exchange(ready, limiters, budget).await;
        budget.usage().traffic.record(outcome(&result));
        if let Ok(response) = &result {
            Span::current().record("status", response.status);
        }
        result
    }

    /// Sends it, or does not.
    pub(super) async fn through(
        mut self,
        interposer: Arc<dyn Interposer>,
        (number, action): (u64, Pause<FaultAction>),
    ) -> Result<Response, HttpError> {
        let reset = || Err(HttpError::MaybeSent(RESET.into()));
        let answer = match action.await {
            FaultAction::Passes => self.send().await,
            FaultAction::Refused => Err(HttpError::NotSent("connection refused".into())),
            FaultAction::Lost => reset(),
            FaultAction::AnswerLost => {
                drop(self.send().await);
                reset()
            }
            FaultAction::Late(pause) => {
                tokio::spawn(async move {
                    let guard = pause.await;
                    drop(self.send().await);
                    drop(guard);
                });
                reset()
            }
            FaultAction::Twice => {
                drop(self.send().await);
                self.send().await
            }
            FaultAction::Status(status) => self.answer(status, interposer.response_body(number)),
        };
        let ending = match &answer {
            Ok(response) => CallOutcome::Status(response.status),
            Err(HttpError::NotSent(text) | HttpError::MaybeSent(text)) => CallOutcome::Failed(text),
            Err(_) => CallOutcome::Refused,
        };
        interposer.after(number, ending).await;
        answer
    }

    fn answer(
        &self,
        status: u16,
        body: Option<(&[(&str, &str)], String)>,
    ) -> Result<Response, HttpError> {
        let mut headers = vec![("retry-after".to_owned(), "0".to_owned())];
        let mut held = Held::empty(&self.budget);
        if let Some((own, body)) = body {
            headers.extend(own.iter().map(|&(name, value)| (name.into(), value.into())));
            held.extend(body.as_bytes())?;
        }
        Ok(Response {
            status,
            headers: Held::new(self.budget.take(128)?, headers),
            body: held,
        })
    }
}

fn outcome(result: &Result<Response, HttpError>) -> RequestOutcome {
    match result {
        Ok(response) => match response.status {
            ..400 => RequestOutcome::Accepted,
            400..500 => RequestOutcome::Rejected,
            500.. => RequestOutcome::ServerError,
        },
        // A limit that was met before the request was sent counts as refused.
        Err(HttpError::MaybeSent(_) | HttpError::Limit(_)) => RequestOutcome::NoAnswer,
        Err(_) => RequestOutcome::NotSent,
    }
}
