//! Opens a sink beside its worker, with the columns that its checkpoint has.

use mz_sink_core::batch::SinkError;
use mz_sink_core::catalog::{CatalogError, IdentityPolicy, Reconciled, ResolvedObject};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::types::{Envelope, View};

use crate::look_up::{connect, look_up_all, prove_keys};
use crate::sink::Sink;
use crate::source::Source;

/// An open sink that has committed.
pub(crate) struct Opened {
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
    pub(crate) objects: Vec<ResolvedObject>,
    pub(crate) views: Vec<View>,
    /// The text of the checkpoint. It may be damaged.
    pub(crate) stored: Option<String>,
}

impl Seen {
    /// The id of the environment that the objects are in.
    pub(crate) fn environment(&self) -> Option<&str> {
        self.objects.first()?.environment.as_deref()
    }

    /// Refuses a checkpoint of another environment. A damaged one is left to the caller.
    pub(crate) fn check_environment(&self, config: &SessionConfig) -> Result<(), CatalogError> {
        let stored = self.stored.as_deref();
        match stored.map(|text| Checkpoint::parse(text, &config.sink_id)) {
            Some(Ok(found)) => found.check_environment(self.environment()),
            _ => Ok(()),
        }
    }

    /// Reads the checkpoint again, because opening can take longer than the time between two commits.
    /// A sink whose target is damaged fails here, and must still accept commands.
    pub(crate) async fn refresh(&mut self, sink: &mut impl Sink) -> Result<(), SessionError> {
        match sink.checkpoint().await {
            Ok(stored) => self.stored = stored,
            // The instance is gone.
            Err(SinkError::Trapped(_) | SinkError::Limit(_)) => {
                let stored = sink.open(&self.views).await;
                self.stored = stored.map_err(|error| SessionError::of_sink("open", error))?;
            }
            Err(_) => {}
        }
        Ok(())
    }
}

/// Looks the objects up and opens the sink. Of the checkpoint, only the environment is checked.
pub(crate) async fn see(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
) -> Result<Seen, SessionError> {
    let seen = see_any_environment(source, sink, config).await?;
    seen.check_environment(config)?;
    Ok(seen)
}

pub(crate) async fn see_any_environment(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
) -> Result<Seen, SessionError> {
    let cluster = connect(source, config.cluster.as_deref()).await?;
    let mut objects = Vec::new();
    let mut views = Vec::new();
    let results = look_up_all(source, &config.object_names()?, &cluster).await?;
    for (view, result) in config.views.iter().zip(results) {
        let mut found = result?;
        // An index hides the object's retention. Without retention, a worker's holds cover both.
        if found.resumable_for() >= config.commit_lag() {
            found.object.check_index()?;
        }
        if config.envelope == Envelope::Upsert && view.key.is_empty() {
            prove_keys(source, &mut found).await?;
        }
        views.push(found.view(view.name.as_deref(), &view.key, config.envelope)?);
        objects.push(found);
    }
    let stored = sink.open(&views).await;
    Ok(Seen {
        stored: stored.map_err(|error| SessionError::of_sink("open", error))?,
        objects,
        views,
    })
}

/// The same for a sink that has committed something for these objects, and can write rows on from
/// there. `None` if it has no checkpoint yet.
pub(crate) async fn open(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
) -> Result<Option<Opened>, SessionError> {
    let Seen {
        objects,
        mut views,
        stored,
    } = see(source, sink, config).await?;
    let Some(stored) = stored else {
        return Ok(None);
    };
    let found = Checkpoint::parse(&stored, &config.sink_id)?;
    if found.views.len() != views.len() {
        let names = |all: Vec<&str>| all.join(", ");
        return Err(CatalogError::OtherViews {
            then: names(found.views.iter().map(|v| v.name.as_str()).collect()),
            now: names(views.iter().map(|v| v.name.as_str()).collect()),
        }
        .into());
    }
    let policy = IdentityPolicy {
        // Only a run may take a new snapshot.
        refollow: false,
        ..config.identity
    };
    let mut seen = Vec::new();
    for ((ResolvedObject { object, .. }, view), then) in
        objects.iter().zip(views.clone()).zip(&found.views)
    {
        let then = found
            .views
            .iter()
            .find(|v| v.name == view.name)
            .unwrap_or(then);
        let Reconciled { view, .. } = object.reconcile(then, view, config.envelope, policy)?;
        seen.push(view);
    }
    if seen != views {
        // The sink was opened with new columns that the policy leaves out, so it is opened again.
        let again = sink.open(&seen).await;
        again.map_err(|error| SessionError::of_sink("open", error))?;
        views = seen;
    }
    // This fails if rows cannot be written on from there.
    let stored = sink.checkpoint().await;
    let stored = stored.map_err(|error| SessionError::of_sink("checkpoint", error))?;
    let Some(stored) = stored else {
        return Ok(None);
    };
    Ok(Some(Opened {
        at: tokio::time::Instant::now(),
        found: Checkpoint::parse(&stored, &config.sink_id)?,
        objects,
        views,
        stored,
    }))
}
