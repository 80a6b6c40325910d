//! Resolves the operator's settings and a component's declaration into a [`SinkSpec`].

use mz_sink_config::Config;
use mz_sink_core::admission;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::other_rows::OtherRows;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::{OnFailure, OnHistoryLoss};
use mz_sink_core::typed::ValueForm;
use mz_sink_core::types::Guarantee;
use mz_sink_message::Message;
use mz_sink_sandbox::Inspection;

use crate::failure::Failure;
use crate::previous_rows;

#[cfg(test)]
mod tests;

/// A smaller snapshot fits into the default buffer, and is not worth a hold and a second count.
const STREAM_ABOVE: u64 = 32 << 20;

/// Returns the description of the sink that `config` makes of a component.
pub fn resolve(config: &Config, inspection: &Inspection) -> SinkSpec {
    let declaration = &inspection.declaration;
    let mode = mode(config, inspection);
    SinkSpec {
        mode,
        objects: config.source.objects(),
        allowed_objects: config.allowed_objects(),
        on_history_loss: config.source.on_history_loss,
        on_view_error: config.source.on_view_error(),
        schema: schema_policy(config, inspection, mode),
        hold_limit: config.source.hold_limit(),
        retry_attempts: config.retry.attempts,
        key_check: config.source.key_check(),
        keeps_duplicated_keys: true,
        stream_above: Some(STREAM_ABOVE),
        memory_budget: Some(config.memory_budget()),
        runner: config.runner(),
        marks_key_violations: declaration.key_violations.holds(&config.sink),
        never_deletes: declaration.never_deletes,
        pairs_rows: previous_rows::pairs_rows(config, inspection),
        restarts_snapshots: false,
        stores_state: declaration.stores_state.holds(&config.sink),
        omits_first_snapshots: declaration.omits_first_snapshots.holds(&config.sink)
            && mode.sends_events(),
        is_volatile: declaration.volatile.holds(&config.sink) && !mode.sends_events(),
    }
}

/// Refuses to skip changes if the target keeps a history, whose versions would then end too late.
pub(crate) fn check_histories(config: &Config, inspection: &Inspection) -> Result<(), Failure> {
    let spec = resolve(config, inspection);
    let (setting, skipped) = if !spec.schema.has_histories() {
        return Ok(());
    } else if config.retry.on_failure == OnFailure::Skip {
        ("retry.on_failure", "a batch")
    } else if spec.on_history_loss == Some(OnHistoryLoss::SkipToNow) {
        ("source.on_history_loss", "a gap")
    } else {
        return Ok(());
    };
    let problem = format!("a history needs every change, so its sink cannot skip {skipped}");
    let problem = Message::new(problem).advise("remove this setting");
    Err(config.wrong(setting, problem).into())
}

/// Returns whether a sink relies on the host's lease, because its target has no compare-and-set.
pub fn is_leased(inspection: &Inspection) -> bool {
    inspection.guarantee == Guarantee::Convergent && inspection.declaration.is_leased
}

/// Returns whether a sink must keep the other rows of its target, whatever the settings say.
pub fn never_deletes(inspection: &Inspection) -> bool {
    is_leased(inspection) && inspection.declaration.never_deletes
}

pub(crate) fn mode(config: &Config, inspection: &Inspection) -> DeliveryMode {
    match inspection.guarantee {
        Guarantee::Transactional => DeliveryMode::Transactional,
        Guarantee::Convergent if is_leased(inspection) => DeliveryMode::Leased {
            shares_target: never_deletes(inspection)
                || config.other_rows() == Some(OtherRows::Keep),
        },
        Guarantee::Convergent => DeliveryMode::Convergent,
        Guarantee::AtLeastOnce => DeliveryMode::Events {
            tracks_progress: inspection.declaration.tracks_progress,
        },
    }
}

/// Builds the schema policy, which decides how the sink handles changes to its views and settings.
fn schema_policy(config: &Config, inspection: &Inspection, mode: DeliveryMode) -> SchemaPolicy {
    let on_change = config.source.on_schema_change();
    let mut policy = SchemaPolicy::declared(on_change, &inspection.declaration, &config.sink);
    admission::bind_component(
        &mut policy,
        &inspection.name,
        inspection.guarantee,
        mode.is_leased(),
    );
    if let DeliveryMode::Leased { shares_target } = mode {
        policy.settings.bind_to_target(config.target_addresses());
        policy.other_rows = shares_target
            .then_some(OtherRows::Keep)
            .or(config.other_rows());
        // A shared target is never cleared: a snapshot arrives as puts and deletes, which any sink
        // can apply.
        policy.sink_follows |= shares_target;
    }
    // Record the previous-rows setting in the checkpoint, so that it cannot change between two
    // deliveries of one change. A paired update and a plain insert of its new row have the same
    // idempotency key.
    if previous_rows::pairs_rows(config, inspection) {
        policy
            .settings
            .bind_flag(&previous_rows::setting(inspection));
    }
    policy.set_value_form(value_form(config, inspection));
    policy
}

pub(crate) fn value_form(config: &Config, inspection: &Inspection) -> ValueForm {
    let declaration = &inspection.declaration;
    let is_declared = declaration.typed_values.holds(&config.sink);
    // Declared columns imply typed values, because the SDKs generate their row types for that form.
    let is_implied = is_declared && matches!(declaration.columns, Ok(Some(_)));
    ValueForm::resolve(
        config.typed_values().or(is_implied.then_some(true)),
        is_declared,
    )
}
