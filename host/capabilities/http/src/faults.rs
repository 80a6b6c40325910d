//! Injects an interposer's faults into requests.

use std::sync::Arc;

use super::queue::PendingRequest;
use super::{HttpError, Response};
use mz_sink_sandbox::budget::Held;
use mz_sink_sandbox::interpose::{CallOutcome, FaultAction, Interposer, Pause};

/// The guest's error message for a lost response.
const RESET: &str = "connection reset by peer";

impl PendingRequest {
    /// Sends, drops, delays or duplicates the request, as `action` says.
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
        let failure;
        let ending = match &answer {
            Ok(response) => CallOutcome::Status(response.status),
            Err(HttpError::NotSent(text) | HttpError::MaybeSent(text)) => {
                failure = text.to_string();
                CallOutcome::Failed(&failure)
            }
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
