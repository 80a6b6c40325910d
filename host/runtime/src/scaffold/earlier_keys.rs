//! Keeps the key of a view with at most one row, if the sink has started with one of its columns.
//!
//! A derived configuration names every key, so the worker cannot tell that the key was inferred.

use mz_sink_protocol::catalog::EarlierKey;
use mz_sink_protocol::checkpoint::Checkpoint;
use mz_sink_sandbox::Inspection;

use super::Request;
use super::names::PROBE_TIMEOUT;
use super::source::{SourceObject, View};

impl Request<'_> {
    /// Returns `views` with the keys that the sink keeps. `given` has the values of `--key` for each
    /// view. Returns `None` if the sink keeps none, or if its checkpoint cannot be read. That is
    /// safe, because the worker refuses a changed key.
    pub(super) async fn with_earlier_keys(
        &self,
        views: &[View],
        sources: &[SourceObject],
        given: &[Vec<String>],
        inspection: Option<&Inspection>,
    ) -> Option<Vec<View>> {
        let with = |earlier: EarlierKey<'_>, names: &[String]| {
            let (mut views, mut has_earlier) = (views.to_vec(), false);
            for at in (0..views.len()).filter(|at| given[*at].is_empty()) {
                let name = names.get(at).map_or("", String::as_str);
                if let Some(key) = earlier.of(&sources[at].resolved, name) {
                    (views[at].key, has_earlier) = (key, true);
                }
            }
            has_earlier.then_some(views)
        };
        // The settings of such a sink may name its key, so it must be opened with that key.
        let assumed = with(EarlierKey::Assumed, &[])?;
        let scaffold = self.scaffold(assumed, inspection).ok()?;
        let config = self.configure(&scaffold, inspection, false).ok()?.1.config;
        let names = config.source.views().into_iter().zip(views);
        let names = names.map(|(own, view)| own.name.unwrap_or_else(|| view.full_name[2].clone()));
        let (names, id) = (Vec::from_iter(names), config.sink_id.clone());
        let read = tokio::time::timeout(PROBE_TIMEOUT, self.read_checkpoint(config));
        let stored = Checkpoint::parse(&read.await.ok()??, &id).ok()?;
        with(EarlierKey::Recorded(&stored.views), &names)
    }
}
