//! Keeps the key with which a sink has started on a view with at most one row.
//!
//! Only a worker knows that key, and whether the sink accepts the constant one, so a derived
//! configuration leaves it out. The exception is the diff envelope, under which a worker infers no key.

use mz_sink_config::Config;
use mz_sink_core::catalog::EarlierKey;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::types::Envelope;
use mz_sink_sandbox::Inspection;

use super::Request;
use super::source::{SourceObject, View};
use crate::{Failure, previous_rows};

impl Request<'_> {
    /// Returns `views` with the keys that the configuration names. `given` has the values of `--key` for
    /// each view, and `config` is the provisional configuration.
    pub(super) async fn with_earlier_keys(
        &self,
        views: Vec<View>,
        sources: &[SourceObject],
        given: &[Vec<String>],
        config: &Config,
        inspection: Option<&Inspection>,
    ) -> Result<Vec<View>, Failure> {
        let infers_constant =
            |at: &usize| given[*at].is_empty() && sources[*at].resolved.has_at_most_one_row();
        let constant = Vec::from_iter((0..views.len()).filter(infers_constant));
        let with = |key: &dyn Fn(usize) -> Option<Vec<String>>| {
            let mut views = views.clone();
            for at in &constant {
                if let Some(key) = key(*at) {
                    views[*at].key = key;
                }
            }
            views
        };
        let envelope = inspection.map(|inspection| previous_rows::envelope(config, inspection));
        let is_diff = envelope.or(config.source.envelope) == Some(Envelope::Diff);
        // The `postgres` sink gets no key under the diff envelope.
        let is_postgres = self.builtin().is_some_and(|sink| sink.name == "postgres");
        if constant.is_empty() || !is_diff || is_postgres {
            return Ok(with(&|_| Some(Vec::new())));
        }
        // The settings of such a sink may name its key, so it must be opened with that key.
        let assumed = with(&|at| EarlierKey::Assumed.of(&sources[at].resolved, ""));
        if self.builtin().is_none() {
            // Opening a custom sink may create its target for that key, so the key can never change.
            return Ok(assumed);
        }
        let scaffold = self.scaffold(assumed, inspection)?;
        let config = self.configure(&scaffold, inspection, false)?.1.config;
        let names = config.source.views().into_iter().zip(&views);
        let names = names.map(|(own, view)| own.name.unwrap_or_else(|| view.full_name[2].clone()));
        let names = Vec::from_iter(names);
        let id = config.sink_id.clone();
        let stored = self.read_checkpoint(config).await?;
        // The worker reports a damaged checkpoint.
        let stored = stored.and_then(|text| Checkpoint::parse(&text, &id).ok());
        let recorded = stored.map(|stored| stored.views).unwrap_or_default();
        Ok(with(&|at| {
            EarlierKey::Recorded(&recorded).of(&sources[at].resolved, &names[at])
        }))
    }
}
