//! Selects and opens the store for a sink's checkpoint.

use std::sync::Arc;

use mz_sink_checkpoints::{Checkpoints, FileCheckpoint, PostgresCheckpoint};
use mz_sink_config::{CheckpointStore, Config};
use mz_sink_core::other_rows::{self, OtherRows};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_driver::{Checkpointed, Keeper, LeaseTerms};
use mz_sink_message::Message;
use mz_sink_sandbox::Inspection;

use crate::deployment::connect_options;
use crate::failure::Failure;
use crate::spec::{is_leased, never_deletes};
use crate::{load, previous_rows};

/// Rejects a `target.other_rows` setting that this sink cannot honour.
pub(crate) fn check_other_rows(config: &Config, inspection: &Inspection) -> Result<(), Failure> {
    let problem = match config.other_rows() {
        Some(_) if !is_leased(inspection) => {
            Message::new("applies only to leased sinks, and this sink is not leased")
                .advise("remove it")
        }
        Some(OtherRows::Keep)
            if previous_rows::envelope(config, inspection) != Envelope::Upsert =>
        {
            Message::new("\"keep\" needs a key to recognise the sink's rows")
                .advise("use the upsert envelope")
        }
        Some(OtherRows::Refuse | OtherRows::Replace) if never_deletes(inspection) => {
            Message::new("must be \"keep\", because this sink never deletes").advise("remove it")
        }
        _ => return Ok(()),
    };
    Err(config.wrong(other_rows::SETTING, problem).into())
}

/// Combines a sink with its checkpoint store. The checkpoint is stored either by the sink itself or
/// in `checkpoint.store`.
///
/// # Errors
/// Returns an error if `checkpoint.store` is unusable, missing for a leased sink, or not needed.
pub fn attach<S>(
    sink: S,
    config: &Config,
    inspection: &Inspection,
) -> Result<Checkpointed<S, Checkpoints>, Failure> {
    let wrong = |text: Message| Failure::from(config.wrong("checkpoint.store", text));
    let idle_interval = config.commit.idle_interval.max(config.commit.interval);
    if is_leased(inspection) {
        let place = config.checkpoint.store.as_ref().ok_or_else(|| {
            wrong(
                Message::new("is missing, and this sink cannot store a checkpoint in its target")
                    .advise("set it, for example to \"materialize:public.sink_checkpoints\""),
            )
        })?;
        let sink = Checkpointed::leased(sink, open(config, place)?, LeaseTerms::default());
        return Ok(sink.renew_every(idle_interval));
    }
    let is_offered = config.checkpoint.is_offered;
    let keeper = match (&config.checkpoint.store, inspection.guarantee) {
        (Some(place), Guarantee::AtLeastOnce) if is_offered => {
            Keeper::HostIfNeeded(open(config, place)?)
        }
        (Some(place), Guarantee::AtLeastOnce) => Keeper::Host(open(config, place)?),
        (None, Guarantee::AtLeastOnce) => Keeper::SinkToBeSeen,
        (Some(_), _) if !is_offered => {
            return Err(wrong(
                Message::new(
                    "is for sinks that store no checkpoint, but this one stores its own in the \
                     target",
                )
                .advise(
                    "remove it (a keyed sink without one has \"mz:leased\": true in its \
                     configuration schema)",
                ),
            ));
        }
        _ => Keeper::Sink,
    };
    Ok(Checkpointed::new(sink, keeper).renew_every(idle_interval))
}

pub(crate) fn open(config: &Config, place: &CheckpointStore) -> Result<Checkpoints, Failure> {
    let wrong = |text: Message| Failure::from(config.wrong("checkpoint.store", text));
    if let Some(table) = place.materialize_table() {
        let sink_id = config.sink_id.clone();
        let cluster = config.materialize.cluster.clone();
        let config = config.clone();
        let connect =
            Arc::new(move || connect_options(&config).map_err(|error| error.message().clone()));
        let store = PostgresCheckpoint::in_materialize(sink_id, &table, cluster, connect);
        return Ok(Checkpoints::Postgres(Box::new(store)));
    }
    Ok(match place {
        CheckpointStore::File(path) => {
            let file = FileCheckpoint::new(path.clone());
            file.check().map_err(wrong)?;
            Checkpoints::File(file)
        }
        CheckpointStore::Postgres(name) => {
            let connect = load::store_connection(config, "checkpoint.store", name)?;
            let sink_id = config.sink_id.clone();
            let store = PostgresCheckpoint::new(sink_id, name.clone(), connect);
            Checkpoints::Postgres(Box::new(store))
        }
    })
}

/// Describes the checkpoint's location for messages.
pub fn location(config: &Config, inspection: &Inspection) -> String {
    match &config.checkpoint.store {
        Some(place) if inspection.guarantee == Guarantee::AtLeastOnce || is_leased(inspection) => {
            place.to_string()
        }
        _ => "in the target".into(),
    }
}
