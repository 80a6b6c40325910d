//! Opens a sink for an operator's command, while a worker may be running.

use mz_sink_core::admission::{Admission, Lookup, admit_command};
use mz_sink_core::batch::SinkError;
use mz_sink_core::catalog::{CatalogError, EarlierKey, ResolvedObject, column_type, split_name};
use mz_sink_core::checkpoint::{Checkpoint, ViewIdentity};
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::owner::{Origin, Owner};
use mz_sink_core::session::{SessionConfig, SessionError, ViewConfig};
use mz_sink_core::statements;
use mz_sink_core::types::{Column, ColumnType, View};
use mz_sink_replay::read::Committed;

use crate::look_up::{self, run};
use crate::sink::Sink;
use crate::source::Source;
use crate::writer::Writer;

/// A sink that was opened and admitted for an operator's command, which may now read and write its
/// rows.
pub(crate) struct Opened {
    pub(crate) admission: Admission,
    pub(crate) objects: Vec<ResolvedObject>,
    pub(crate) views: Vec<View>,
    /// The stored checkpoint in encoded form. `found` is the parsed form.
    pub(crate) stored: String,
    pub(crate) found: Checkpoint,
    /// When the checkpoint was read.
    pub(crate) at: tokio::time::Instant,
}

impl Opened {
    pub(crate) fn committed(&self) -> Committed<'_> {
        Committed {
            checkpoint: &self.found,
            objects: &self.objects,
            views: &self.views,
        }
    }
}

/// The result of looking up the configured objects and opening the sink, before any admission
/// check.
pub(crate) struct Inspection {
    pub(crate) environment: Option<String>,
    pub(crate) objects: Vec<ResolvedObject>,
    /// The lookup error, if the objects could not be resolved. `objects` is then empty, and `views`
    /// are the views that the sink last wrote.
    pub(crate) missing: Option<CatalogError>,
    pub(crate) views: Vec<View>,
    /// The stored checkpoint in encoded form, which may be damaged.
    pub(crate) stored: Option<String>,
}

impl Inspection {
    /// Parses the stored checkpoint. Returns `None` if it is missing or damaged.
    pub(crate) fn checkpoint(&self, config: &SessionConfig) -> Option<Checkpoint> {
        Checkpoint::parse(self.stored.as_ref()?, &config.sink_id).ok()
    }

    /// Checks that an operator's command may write to the sink while its checkpoint is `stored`.
    pub(crate) fn admit(
        &self,
        stored: &str,
        policy: &SchemaPolicy,
        config: &SessionConfig,
    ) -> Result<Opened, SessionError> {
        let found = Checkpoint::parse(stored, &config.sink_id)?;
        let objects = self.objects.iter().map(|found| &found.object);
        let lookup = Lookup {
            environment: self.environment.as_deref(),
            views: objects.zip(self.views.clone()).collect(),
        };
        let admission = admit_command(&found, lookup, policy, config)?;
        Ok(Opened {
            at: tokio::time::Instant::now(),
            objects: self.objects.clone(),
            // Use the admitted views, because the schema policy may omit newly added columns.
            views: Vec::from_iter(admission.views.iter().map(|admitted| admitted.view.clone())),
            admission,
            found,
            stored: stored.into(),
        })
    }
}

/// Reads the checkpoint `stored` again, because a running worker may have committed since. Most read
/// errors are ignored, because a sink with a damaged target must still accept commands.
pub(crate) async fn refresh(
    writer: &mut Writer<'_, impl Sink>,
    stored: &mut Option<String>,
) -> Result<(), SessionError> {
    let owner = stored.as_deref().and_then(Owner::of);
    match writer.checkpoint().await {
        Ok(latest) => *stored = latest,
        // These errors destroy the sink's instance, so open a new one.
        Err(SinkError::Trapped(_) | SinkError::Limit(_)) => {
            let latest = writer.reopen().await;
            *stored = latest.map_err(|error| SessionError::of_sink("open", error))?;
        }
        Err(_) => {}
    }
    follow_owner(writer, owner, stored).await
}

/// Selects the sink's ledger and dead letters again if the owner in the checkpoint `stored` is no
/// longer `owner`. Otherwise an operator's command would write the outdated owner back.
async fn follow_owner(
    writer: &mut Writer<'_, impl Sink>,
    owner: Option<Owner>,
    stored: &mut Option<String>,
) -> Result<(), SessionError> {
    if stored.as_deref().and_then(Owner::of) != owner {
        let found = writer.find_state(stored).await;
        found.map_err(|error| error.during("checkpoint"))?;
    }
    Ok(())
}

/// Opens the sink, even if its objects no longer exist in Materialize. Checks the checkpoint's
/// environment, but nothing else in it.
pub(crate) async fn inspect(
    source: &mut impl Source,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Inspection, SessionError> {
    use CatalogError::{DeclaredColumns, NoKey, NoKeyColumn, Unknown, UnknownInput};
    let inspection = match inspect_any_environment(source, writer, config).await {
        Err(SessionError::Catalog(
            error @ (Unknown(_)
            | UnknownInput(_)
            | NoKey { .. }
            | NoKeyColumn { .. }
            | DeclaredColumns { .. }),
        )) => {
            let views = written_views(writer, config).await.ok_or(error.clone())?;
            let environment = run(source, statements::ENVIRONMENT).await?.rows.concat();
            writer.origin = Origin {
                environment: environment.into_iter().flatten().next(),
                ..Origin::default()
            };
            let opened = writer.open(&views).await;
            Inspection {
                environment: writer.origin.environment.clone(),
                objects: Vec::new(),
                missing: Some(error),
                stored: with_state(writer, opened).await?,
                views,
            }
        }
        inspection => inspection?,
    };
    // A damaged checkpoint passes, and is left for the caller to handle.
    if let Some(found) = inspection.checkpoint(config) {
        found.check_environment(inspection.environment.as_deref())?;
    }
    Ok(inspection)
}

/// Looks up the objects and opens the sink, without checking the checkpoint's environment.
pub(crate) async fn inspect_any_environment(
    source: &mut impl Source,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Inspection, SessionError> {
    let names = writer.object_names(config)?;
    let (objects, mut views) = look_up::views(source, &names, config).await?;
    for found in &objects {
        // An index hides the object's retained history, so refuse an indexed object if the sink
        // relies on retention. Other sinks rely on a worker's history holds, which also cover the
        // index.
        if found.resumable_for() >= config.commit_lag() {
            found.object.check_index()?;
        }
    }
    writer.origin = Origin::of(&objects);
    let opened = open_with_keys(writer, &objects, config, &mut views).await;
    Ok(Inspection {
        environment: writer.origin.environment.clone(),
        objects,
        missing: None,
        stored: with_state(writer, opened).await?,
        views,
    })
}

/// Opens a sink with the configured `views` of `objects`, and returns the stored checkpoint. If the
/// sink keeps an [`EarlierKey`], `views` has that key afterwards.
///
/// # Errors
/// Returns the sink's error.
pub async fn open_keeping_keys(
    sink: &mut impl Sink,
    objects: &[ResolvedObject],
    config: &SessionConfig,
    views: &mut Vec<View>,
) -> Result<Option<String>, SinkError> {
    open_with_keys(&mut Writer::new(sink, None), objects, config, views).await
}

async fn open_with_keys(
    writer: &mut Writer<'_, impl Sink>,
    objects: &[ResolvedObject],
    config: &SessionConfig,
    views: &mut Vec<View>,
) -> Result<Option<String>, SinkError> {
    let configured = views.clone();
    let mut others = EarlierKey::alternatives(&writer.recorded_views(), objects, config, views);
    let first = writer.open(views).await;
    let mut opened = first.clone();
    while matches!(opened, Err(SinkError::Permanent(_)))
        && let Some(other) = others.pop_front()
    {
        *views = other;
        opened = writer.open(views).await;
    }
    let stored = opened.or(first)?;
    let parse = |stored| Checkpoint::parse(stored, &config.sink_id).ok();
    if let Some(found) = stored.as_deref().and_then(parse) {
        let kept = EarlierKey::Recorded(&found.views).apply(objects, config, &configured);
        if kept != *views {
            *views = kept;
            return writer.open(views).await;
        }
    }
    Ok(stored)
}

/// Selects the ledger and dead letters of a sink that was `opened`, and returns its checkpoint.
async fn with_state(
    writer: &mut Writer<'_, impl Sink>,
    opened: Result<Option<String>, SinkError>,
) -> Result<Option<String>, SessionError> {
    let mut stored = opened.map_err(|error| SessionError::of_sink("open", error))?;
    let found = writer.find_state(&mut stored).await;
    found.map_err(|error| error.during("checkpoint"))?;
    Ok(stored)
}

/// Returns the views that the sink last wrote. Uses the views that the host has recorded, and falls
/// back to those in the checkpoint.
async fn written_views(
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Option<Vec<View>> {
    let recorded = writer.recorded_views();
    if !recorded.is_empty() {
        return Some(recorded);
    }
    // Open the sink without views first. Placeholder views are the last resort, because `open` may
    // create tables for them.
    let mut stored = writer.open(&[]).await;
    if stored.is_err() && writer.has_checkpoint_store() {
        stored = writer.checkpoint().await;
    }
    if stored.is_err() {
        let views: Option<Vec<_>> = config.views.iter().map(key_only).collect();
        stored = writer.open(&views?).await;
    }
    let view = |then: &ViewIdentity| {
        let columns = then.columns.iter().map(|(name, ty)| Column {
            name: name.clone(),
            ty: column_type(ty, -1),
            nullable: !then.key.contains(name),
        });
        View::with_key(&then.name, columns.collect(), &then.key)
    };
    let found = Checkpoint::parse(&stored.ok()??, &config.sink_id).ok()?;
    found.views.iter().map(view).collect()
}

/// Builds a placeholder view with only key columns, which is enough to open the sink and read its
/// checkpoint.
fn key_only(view: &ViewConfig) -> Option<View> {
    let name = view
        .name
        .clone()
        .or_else(|| split_name(&view.object)?.pop())?;
    let key = if view.key.is_empty() {
        &["key".into()]
    } else {
        &view.key[..]
    };
    let columns = key.iter().map(|name| Column {
        name: name.clone(),
        ty: ColumnType::Text,
        nullable: false,
    });
    View::with_key(&name, columns.collect(), key)
}

/// Opens the sink, and checks that an operator's command may write to it. Returns `None` if there
/// is no checkpoint yet.
pub(crate) async fn open(
    source: &mut impl Source,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Option<Opened>, SessionError> {
    let inspection = inspect_any_environment(source, writer, config).await?;
    admit(&inspection, writer, config).await
}

/// Reads the checkpoint again, and checks that an operator's command may write to the opened sink.
/// Returns `None` if there is no checkpoint.
pub(crate) async fn admit(
    inspection: &Inspection,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Option<Opened>, SessionError> {
    let Some(stored) = &inspection.stored else {
        return Ok(None);
    };
    let views = inspection.admit(stored, &writer.policy, config)?.views;
    writer.switch_views(&views).await?;
    let owner = Owner::of(stored);
    // Unlike `open`, this call fails if the sink cannot continue writing from its checkpoint.
    let stored = writer.checkpoint().await;
    let mut stored = stored.map_err(|error| SessionError::of_sink("checkpoint", error))?;
    follow_owner(writer, owner, &mut stored).await?;
    let Some(stored) = stored else {
        return Ok(None);
    };
    // Repeat the admission check, because the command's write will expect the checkpoint that was
    // just read.
    let opened = inspection.admit(&stored, &writer.policy, config)?;
    Ok(Some(Opened { views, ..opened }))
}
