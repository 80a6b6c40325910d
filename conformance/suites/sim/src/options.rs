//! Makes the worker's configuration from a profile. Only this module depends on the driver's
//! options.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::catalog::ObjectRef;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::{Notice, SessionConfig, ViewConfig};
use mz_sink_core::types::Envelope;
use mz_sink_core::types::Guarantee;
use mz_sink_driver::{DeadLetters, Options, Progress, SpillFiles};
use tokio::sync::watch;

use crate::profile::{Kind, Profile};
use crate::world::{Layout, view_name};

/// Names the first `count` views of the model, with their keys.
pub(crate) fn views(count: usize) -> Vec<ViewConfig> {
    let views = (0..count).map(|view| ViewConfig {
        object: format!("db.s.{}", view_name(view)),
        name: None,
        key: Layout(view)
            .key()
            .iter()
            .map(|name| name.to_string())
            .collect(),
    });
    views.collect()
}

/// Makes the configuration of the session.
pub(crate) fn session(profile: &Profile, sink_id: &str) -> SessionConfig {
    SessionConfig {
        guarantee: match profile.kind {
            Kind::AtLeastOnce => Guarantee::AtLeastOnce,
            Kind::Convergent => Guarantee::Convergent,
            Kind::Transactional => Guarantee::Transactional,
        },
        netted: profile.netted,
        allow_short_retention: true,
        identity: profile.identity,
        on_key_violation: profile.on_key_violation,
        on_failure: profile.on_failure,
        commit_interval: profile.commit_interval,
        idle_commit_interval: profile.idle_commit_interval,
        max_commit_bytes: profile.max_commit_bytes,
        memory_bytes: profile.memory_bytes,
        spill_bytes: 1 << 30,
        retry: profile.retry.clone(),
        stop_within: Duration::from_secs(1),
        ..SessionConfig::new(
            sink_id.into(),
            "sha256:model".into(),
            views(profile.views),
            if profile.pairs_rows {
                Envelope::Diff
            } else {
                profile.envelope
            },
        )
    }
}

/// Resolves the settings as the host does.
pub(crate) fn spec(profile: &Profile, config: &SessionConfig) -> SinkSpec {
    let objects = config.views.iter().map(|view| view.object.clone());
    let schema = &profile.spec.schema;
    let mode = if profile.is_leased() {
        DeliveryMode::Leased {
            shares_target: schema.shares_target(),
        }
    } else {
        DeliveryMode::of(config.guarantee)
    };
    SinkSpec {
        mode,
        objects: objects.map(ObjectRef::Named).collect(),
        retry_attempts: config.retry.attempts,
        pairs_rows: profile.pairs_rows,
        ..profile.spec.clone()
    }
}

pub(crate) fn options(
    session: SessionConfig,
    seed: u64,
    dead_letters: Arc<dyn DeadLetters>,
    tell: Box<dyn FnMut(&Notice) + Send>,
    shutdown: watch::Receiver<bool>,
) -> Options {
    Options {
        session,
        seed,
        spill: Arc::new(SpillFiles::open(std::env::temp_dir()).expect("a folder for files")),
        dead_letters,
        progress: Arc::new(Progress::default()),
        tell,
        shutdown,
        sink_threads: None,
    }
}
