//! Determines whether a sink receives each change with its previous row, and checks that its source
//! can provide that.

use mz_sink_config::Config;
use mz_sink_core::declaration::{Condition, PREVIOUS_ROWS};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_message::{Message, assign};
use mz_sink_sandbox::Inspection;

use crate::failure::Failure;

/// Returns whether the sink asks for previous rows in this configuration.
pub fn pairs_rows(config: &Config, inspection: &Inspection) -> bool {
    inspection.declaration.previous_rows.holds(&config.sink)
}

/// Returns the name of the sink setting that enables previous rows.
pub(crate) fn setting(inspection: &Inspection) -> String {
    let name = match &inspection.declaration.previous_rows {
        Condition::When(settings) => settings.keys().min(),
        Condition::Never | Condition::Always => None,
    };
    name.map_or(PREVIOUS_ROWS.into(), |name| {
        format!("sink.{}", name.escape_debug())
    })
}

/// Returns the envelope to subscribe with. Previous rows need the diff envelope.
pub fn envelope(config: &Config, inspection: &Inspection) -> Envelope {
    if pairs_rows(config, inspection) {
        Envelope::Diff
    } else {
        config.source.envelope.unwrap_or(inspection.envelope)
    }
}

/// Returns an error if the sink asks for previous rows, but the sink or its source does not support
/// them.
pub(crate) fn check(config: &Config, inspection: &Inspection) -> Result<(), Failure> {
    if !pairs_rows(config, inspection) {
        return Ok(());
    }
    if inspection.guarantee != Guarantee::AtLeastOnce || inspection.netted {
        let message = format!("only an event sink that is not netted can declare {PREVIOUS_ROWS}");
        return Err(Failure::usage("component", message));
    }
    let views = config.source.views();
    let lacks_key = views.iter().any(|view| view.key.is_empty());
    let (setting, problem) = match (config.source.envelope, lacks_key) {
        (Some(Envelope::Upsert), _) => (
            "source.envelope",
            Message::new("the upsert envelope has no previous rows").advise("remove this setting"),
        ),
        // The diff envelope infers no key, so every update would silently become two events.
        (None, true) => (
            "source.key",
            Message::new("previous rows are paired by key").advise_with(
                "set the key of every view, or set {} to get only inserts and deletes",
                [assign("source.envelope", "\"diff\"")],
            ),
        ),
        _ => return Ok(()),
    };
    Err(config.wrong(setting, problem).into())
}
