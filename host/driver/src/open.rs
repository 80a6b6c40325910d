//! Opens a sink for a command, beside its worker.

use mz_sink_core::admission::{Admission, Lookup, admit_command};
use mz_sink_core::batch::SinkError;
use mz_sink_core::catalog::{CatalogError, ResolvedObject, column_type, split_name};
use mz_sink_core::checkpoint::{Checkpoint, ViewIdentity};
use mz_sink_core::owner::{Origin, Owner};
use mz_sink_core::session::{SessionConfig, SessionError, ViewConfig};
use mz_sink_core::statements;
use mz_sink_core::types::{Column, ColumnType, View};

use crate::look_up::{self, run};
use crate::sink::Sink;
use crate::source::Source;
use crate::writer::Writer;

/// An open sink whose rows the command may read and write.
pub(crate) struct Opened {
    pub(crate) admission: Admission,
    pub(crate) objects: Vec<ResolvedObject>,
    pub(crate) views: Vec<View>,
    /// The text of the checkpoint.
    pub(crate) stored: String,
    pub(crate) found: Checkpoint,
    /// When the checkpoint was read.
    pub(crate) at: tokio::time::Instant,
}

/// The objects of the configuration as they are now, and the text that the target has.
pub(crate) struct Seen {
    pub(crate) environment: Option<String>,
    pub(crate) objects: Vec<ResolvedObject>,
    /// Why there are no objects. The views are then those that the sink has written.
    pub(crate) missing: Option<CatalogError>,
    pub(crate) views: Vec<View>,
    /// The text of the checkpoint. It may be damaged.
    pub(crate) stored: Option<String>,
}

impl Seen {
    pub(crate) fn require_objects(&self) -> Result<(), SessionError> {
        self.missing
            .clone()
            .map_or(Ok(()), |error| Err(error.into()))
    }

    /// The checkpoint, unless it is missing or damaged.
    pub(crate) fn checkpoint(&self, config: &SessionConfig) -> Option<Checkpoint> {
        Checkpoint::parse(self.stored.as_ref()?, &config.sink_id).ok()
    }

    /// Refuses a checkpoint of another environment. A damaged one is left to the caller.
    pub(crate) fn check_environment(&self, config: &SessionConfig) -> Result<(), CatalogError> {
        let found = self.checkpoint(config);
        found.map_or(Ok(()), |it| {
            it.check_environment(self.environment.as_deref())
        })
    }

    /// Reads the checkpoint again, because opening can take longer than the time between two commits.
    /// A sink whose target is damaged fails here, and must still accept commands.
    pub(crate) async fn refresh(
        &mut self,
        writer: &mut Writer<'_, impl Sink>,
    ) -> Result<(), SessionError> {
        let owner = self.stored.as_deref().and_then(Owner::of);
        match writer.checkpoint().await {
            Ok(stored) => self.stored = stored,
            // The instance is gone.
            Err(SinkError::Trapped(_) | SinkError::Limit(_)) => {
                let stored = writer.reopen().await;
                self.stored = stored.map_err(|error| SessionError::of_sink("open", error))?;
            }
            Err(_) => {}
        }
        follow_owner(writer, owner, &mut self.stored).await
    }
}

/// Selects the state again if a worker has moved the sink, so that a command does not restore `owner`.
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

/// Opens the sink, even if its views are gone. Of the checkpoint, only the environment is checked.
pub(crate) async fn see(
    source: &mut impl Source,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Seen, SessionError> {
    use CatalogError::{DeclaredColumns, NoKey, NoKeyColumn, Unknown, UnknownInput};
    let seen = match see_any_environment(source, writer, config).await {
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
            Seen {
                environment: writer.origin.environment.clone(),
                objects: Vec::new(),
                missing: Some(error),
                stored: open_with_state(writer, &views).await?,
                views,
            }
        }
        seen => seen?,
    };
    seen.check_environment(config)?;
    Ok(seen)
}

/// Looks the objects up and opens the sink.
pub(crate) async fn see_any_environment(
    source: &mut impl Source,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Seen, SessionError> {
    let names = writer.object_names(config)?;
    let (objects, views) = look_up::views(source, &names, config).await?;
    for found in &objects {
        // An index hides the object's retention. Without retention, a worker's holds cover both.
        if found.resumable_for() >= config.commit_lag() {
            found.object.check_index()?;
        }
    }
    writer.origin = Origin::of(&objects);
    Ok(Seen {
        environment: writer.origin.environment.clone(),
        objects,
        missing: None,
        stored: open_with_state(writer, &views).await?,
        views,
    })
}

async fn open_with_state(
    writer: &mut Writer<'_, impl Sink>,
    views: &[View],
) -> Result<Option<String>, SessionError> {
    let stored = writer.open(views).await;
    let mut stored = stored.map_err(|error| SessionError::of_sink("open", error))?;
    let found = writer.find_state(&mut stored).await;
    found.map_err(|error| error.during("checkpoint"))?;
    Ok(stored)
}

/// The views that a sink has written, from its state or else from its checkpoint.
async fn written_views(
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Option<Vec<View>> {
    let recorded = writer.recorded_views();
    if !recorded.is_empty() {
        return Some(recorded);
    }
    // A sink may create what it is opened with, so it gets invented views only as a last resort.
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

/// What the configuration says of a view, which is enough to read the checkpoint.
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

/// Opens the sink and admits the command. `None` if there is no checkpoint yet.
pub(crate) async fn open(
    source: &mut impl Source,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Option<Opened>, SessionError> {
    let seen = see_any_environment(source, writer, config).await?;
    admit(seen, writer, config).await
}

/// The second half of [`open`], which reads the checkpoint again.
pub(crate) async fn admit(
    seen: Seen,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
) -> Result<Option<Opened>, SessionError> {
    let policy = writer.policy();
    let admit = |stored: &str| {
        let found = Checkpoint::parse(stored, &config.sink_id)?;
        let objects = seen.objects.iter().map(|found| &found.object);
        let lookup = Lookup {
            environment: seen.environment.as_deref(),
            views: objects.zip(seen.views.clone()).collect(),
        };
        Ok::<_, SessionError>((admit_command(&found, lookup, &policy, config)?, found))
    };
    let Some(stored) = &seen.stored else {
        return Ok(None);
    };
    // The policy may leave out new columns.
    let views: Vec<_> = admit(stored)?
        .0
        .views
        .into_iter()
        .map(|it| it.view)
        .collect();
    writer.switch_views(&views).await?;
    let owner = Owner::of(stored);
    // This fails if rows cannot be written on from there.
    let stored = writer.checkpoint().await;
    let mut stored = stored.map_err(|error| SessionError::of_sink("checkpoint", error))?;
    follow_owner(writer, owner, &mut stored).await?;
    let Some(stored) = stored else {
        return Ok(None);
    };
    // A write compares this checkpoint, so this is the one to be admitted to.
    let (admission, found) = admit(&stored)?;
    Ok(Some(Opened {
        at: tokio::time::Instant::now(),
        objects: seen.objects,
        admission,
        found,
        views,
        stored,
    }))
}
