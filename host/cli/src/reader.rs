//! Words the commands in log lines and reports. Pasted without the arguments of this process, they would
//! act on the sink in the working directory.

use std::sync::OnceLock;

use mz_sink_message::redact::HIDDEN;
use mz_sink_message::{Audience, Form, Message, Part, shell_word};

use crate::output::one_line;

static AUDIENCE: OnceLock<Audience> = OnceLock::new();
static LOG_AUDIENCE: OnceLock<Audience> = OnceLock::new();
static SINK_ID: OnceLock<String> = OnceLock::new();

/// Sets the readers of this process's reports and of its log.
pub fn set(of_reports: Audience, of_log: Audience) {
    for (slot, audience) in [(&AUDIENCE, of_reports), (&LOG_AUDIENCE, of_log)] {
        // Only the final error is followed by the notes that explain flags.
        slot.get_or_init(|| Audience {
            form: Form::File,
            ..audience
        });
    }
}

/// Notes the id that flags have given the sink. Commands such as `resume` take the id, and not the flags.
pub fn set_sink_id(sink_id: &str) {
    SINK_ID.get_or_init(|| sink_id.into());
}

/// Makes `audience` select the running sink by the id of [`set_sink_id`], if there is one.
pub fn with_sink_id(mut audience: Audience) -> Audience {
    if let Some(sink_id) = SINK_ID.get() {
        audience.running = format!(" {}", shell_word(&format!("run/{sink_id}")));
    }
    audience
}

/// The reader of the reports that this process prints.
pub fn audience() -> Audience {
    with_sink_id(AUDIENCE.get().cloned().unwrap_or_default())
}

/// The reader of this process's log.
pub fn log_audience() -> Audience {
    with_sink_id(LOG_AUDIENCE.get().cloned().unwrap_or_default())
}

/// A message as one escaped line for `audience`.
pub fn line(message: &Message, audience: &Audience) -> String {
    with_hidden_note(&message.text(audience), message, audience)
}

/// Escapes `text`, which shows the end of `message`, and adds a note if a command hides a value.
pub fn with_hidden_note(text: &str, message: &Message, audience: &Audience) -> String {
    let hides_value = message.parts().any(|part| {
        matches!(part, Part::Command { name, .. } if audience.command_line(name, "").contains(HIDDEN))
    });
    let line = one_line(text);
    if hides_value {
        format!("{line} (replace {HIDDEN} by what you passed)")
    } else {
        line
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_message::command;

    use super::*;

    #[test]
    fn only_a_line_with_a_hidden_value_explains_it() {
        let audience = Audience {
            sink: " webhook --to HIDDEN".into(),
            ..Audience::default()
        };
        let plain = Message::new("it\nfailed");
        assert_eq!(line(&plain, &audience), "it failed");
        assert_eq!(
            line(&plain.advise_with("run {}", [command("check")]), &audience),
            "it failed; run `mz-wasm-sink check webhook --to HIDDEN` (replace HIDDEN by what you passed)"
        );
    }
}
