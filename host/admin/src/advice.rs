//! Chooses the one problem that a sink's status shows, and the next step that fits its state.

use mz_sink_health::{Activity, StuckReason};

use crate::diagnostic::Diagnostic;
use crate::status::Status;

/// Errors are worded for `run`, which exits. This advice is wrong for a sink that restarts by itself.
const MANUAL_RESTARTS: [&str; 2] = ["fix the cause, and restart", "start the sink again"];

/// The commands that advice mentions, and that take the name of a supervised sink.
const SINK_COMMANDS: [&str; 10] = [
    "check",
    "checkpoint accept-component",
    "checkpoint export",
    "checkpoint import",
    "checkpoint reset",
    "dlq discard",
    "dlq list",
    "pause",
    "resnapshot",
    "retire",
];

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

    /// Why the sink is stuck, or else its last error.
    #[doc(hidden)]
    pub fn diagnostic(&self) -> Option<Diagnostic> {
        let error = self.last_error.as_ref();
        let error = error.map(|error| Diagnostic::parse(&error.code, &error.text));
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
            self.state == Activity::Failed.name()
                || stuck.code == StuckReason::Failing.code()
                || stuck.code == error.code
        };
        let Some(mut error) = error.filter(is_cause) else {
            return Some(reason);
        };
        let help = error.help.take();
        let help = help.map(|help| self.adapt(&help, &stuck.code));
        error.help = help.filter(|help| !help.is_empty()).or(reason.help);
        Some(error)
    }

    /// Adapts an error's advice to a supervised sink that is stuck for `reason`.
    fn adapt(&self, help: &str, reason: &str) -> String {
        let mut help = with_sink_name(help, &format!("{}/{}", self.tenant, self.sink));
        if reason == StuckReason::Failing.code() {
            let wrong = MANUAL_RESTARTS.iter().filter_map(|it| help.find(it)).min();
            let kept = &help[..wrong.unwrap_or(help.len())];
            return kept.trim_end_matches([' ', ':', ';', '.']).into();
        }
        if reason == StuckReason::Failed.code() && !help.contains("start") {
            help = help.trim_end_matches('.').to_owned();
            help += ". If the sink then stays failed, restart it";
        }
        help
    }
}

fn with_sink_name(help: &str, name: &str) -> String {
    let mut help = help.to_owned();
    for command in SINK_COMMANDS {
        let start = format!("`mz-wasm-sink {command}");
        for rest in ["`", " --"] {
            help = help.replace(&format!("{start}{rest}"), &format!("{start} {name}{rest}"));
        }
    }
    help
}

#[cfg(test)]
mod tests {
    use super::with_sink_name;

    #[test]
    fn suggested_commands_name_the_sink_once() {
        for (command, named) in [
            ("checkpoint reset", "checkpoint reset acme/a"),
            ("retire", "retire acme/a"),
            ("resnapshot --view v", "resnapshot acme/a --view v"),
            ("resnapshot acme/a", "resnapshot acme/a"),
            ("sinks", "sinks"),
        ] {
            let help = with_sink_name(&format!("run `mz-wasm-sink {command}`"), "acme/a");
            assert_eq!(help, format!("run `mz-wasm-sink {named}`"));
        }
    }
}
