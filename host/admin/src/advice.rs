//! Chooses the one problem that a sink's status shows, and the next step that fits its state.

use mz_sink_health::{Activity, StuckReason};
use mz_sink_message::{Audience, Message, Part};
use serde::{Deserialize, Serialize};

use crate::health::Evidence;
use crate::status::{Status, stuck_message};

const WHILE_RETRYING: &str = "wait for the next retry, and fix the cause if the error persists";

/// The texts of a status as data, so that a client can complete their commands.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StatusParts {
    /// The code of `diagnostic`.
    pub code: String,
    /// Why the sink is stuck, or else its last error, with the next step.
    pub diagnostic: Option<Message>,
    /// The last error.
    pub last_error: Option<Message>,
    /// The result of the last comparison.
    pub last_verification: Option<Message>,
    /// The evidence of the sink's health.
    pub evidence: Evidence,
}

impl Status {
    /// `last` is the message of the last error, and `audience` words its settings. The caller
    /// adds the evidence.
    pub(crate) fn parts(&self, last: Option<&Message>, mut audience: Audience) -> StatusParts {
        audience.restarts = self.stuck_reason() == Some(StuckReason::Failing);
        let last_error = last.map(|message| message.with_settings_for(&audience));
        let (code, diagnostic) = self.diagnose(last_error.clone()).unzip();
        StatusParts {
            code: code.unwrap_or_default().into(),
            diagnostic,
            last_error,
            last_verification: None,
            evidence: Evidence::default(),
        }
    }

    fn stuck_reason(&self) -> Option<StuckReason> {
        let code = &self.stuck.as_ref()?.code;
        StuckReason::ALL
            .into_iter()
            .find(|reason| reason.code() == code)
    }

    /// The code and the message of the reason why the sink is stuck, or else of its last error.
    fn diagnose(&self, last: Option<Message>) -> Option<(&str, Message)> {
        let error = self.last_error.as_ref().map(|error| &*error.code).zip(last);
        let Some(stuck) = &self.stuck else {
            let (code, mut message) = error?;
            if self.is_retrying && message.remedy().is_empty() {
                message = message.advise(WHILE_RETRYING);
            }
            return Some((code, message));
        };
        let reason = self.stuck_reason();
        let of_reason = reason.map_or_else(|| Message::new(&stuck.text), stuck_message);
        // For the other reasons, the last error is about something that is over.
        let has_failed =
            self.state == Activity::Failed.name() || reason == Some(StuckReason::Failing);
        let Some((code, mut message)) = error.filter(|(code, _)| has_failed || stuck.code == *code)
        else {
            return Some((&stuck.code, of_reason));
        };
        let remedy = message.remedy();
        if reason == Some(StuckReason::Failed)
            && !remedy.is_empty()
            && !remedy.iter().any(|part| matches!(part, Part::Restart(_)))
        {
            message = message.advise("If the sink then stays failed, restart it");
        }
        Some((code, message.or_remedy_of(of_reason)))
    }
}
