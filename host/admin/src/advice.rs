//! Chooses the one problem that a sink's status shows, and the next step that fits its state.

use mz_sink_core::message::{Audience, Form, Message, Part};
use mz_sink_health::{Activity, StuckReason};

use crate::diagnostic::Diagnostic;
use crate::status::Status;

const WHILE_RETRYING: &str = "wait for the next retry, and fix the cause if the error persists";

impl Status {
    /// Whether its worker is retrying an error, and the sink is not stuck yet.
    #[doc(hidden)]
    pub fn is_retrying(&self) -> bool {
        let working = [Activity::Starting, Activity::Snapshot, Activity::Running];
        self.failures > 0
            && self.stuck.is_none()
            && working.map(Activity::name).contains(&&*self.state)
    }

    /// Why the sink is stuck, or else its last error, from their text alone.
    #[doc(hidden)]
    pub fn diagnostic(&self) -> Option<Diagnostic> {
        let error = self.last_error.as_ref();
        let message = error.map(|error| Message::parse_error(&error.code, &error.text));
        let name = format!("{}/{}", self.tenant, self.sink);
        self.diagnose(message.as_ref(), Audience::of_named(Form::File, &name))
    }

    /// Why the sink is stuck, or else its last error, whose message is `last`.
    pub(crate) fn diagnose(
        &self,
        last: Option<&Message>,
        mut audience: Audience,
    ) -> Option<Diagnostic> {
        let is_stuck_for = |reason: StuckReason| {
            self.stuck
                .as_ref()
                .is_some_and(|it| it.code == reason.code())
        };
        audience.restarts = is_stuck_for(StuckReason::Failing);
        let error = self.last_error.as_ref().zip(last);
        let error = error.map(|(error, message)| Diagnostic::new(&error.code, message, &audience));
        let Some(stuck) = &self.stuck else {
            let mut error = error?;
            if self.is_retrying() {
                error.help.get_or_insert_with(|| WHILE_RETRYING.into());
            }
            return Some(error);
        };
        let reason = Diagnostic::parse(&stuck.code, &stuck.text);
        // For the other reasons, the last error is about something that is over.
        let is_cause = |error: &Diagnostic| {
            self.state == Activity::Failed.name() || audience.restarts || stuck.code == error.code
        };
        let Some(mut error) = error.filter(is_cause) else {
            return Some(reason);
        };
        let mut remedy = last.into_iter().flat_map(Message::remedy);
        if let Some(help) = &mut error.help
            && is_stuck_for(StuckReason::Failed)
            && !remedy.any(|part| matches!(part, Part::Restart(_)))
        {
            *help = format!(
                "{}. If the sink then stays failed, restart it",
                help.trim_end_matches('.')
            );
        }
        error.help = error.help.or(reason.help);
        Some(error)
    }
}
