//! Removes what a run has put into a real target.

use mz_sink_core::steer::Operator;
use mz_sink_core::types::Guarantee;
use mz_sink_driver::{Retire as _, Sink as _};

use super::Run;
use crate::finding::Leftover;
use crate::target::Target;

impl<T: Target> Run<'_, T> {
    /// Returns what is still in the target, if anything.
    pub(super) async fn clean_up(&mut self, has_failed: bool) -> Option<Leftover> {
        if let Some(worker) = self.worker.take() {
            worker.kill().await;
        }
        self.stale.clear();
        // A disposable server needs no cleanup, and an unclaimed place holds somebody else's rows.
        if self.target.is_new(&self.place) || !self.is_claimed {
            return None;
        }
        // Other sinks remove a view when it leaves their checkpoint.
        if self.target.is_leased() {
            self.config.views.append(&mut self.removed_views);
        }
        let is_retired = self.retire(has_failed).await;
        let views = self.views().await.unwrap_or_default();
        let is_cleaned = self.target.clean(&self.place, &views).await;
        // The short form retires with `clear`, which need not drop what it has emptied.
        if is_retired
            && !is_cleaned
            && self.target.is_leased()
            && !self.target.facts().removes_target
            && let Some(view) = views.first()
        {
            let prefix = view.name.split_inclusive('x').next().unwrap_or(&view.name);
            self.notes.push(format!(
                "the test cleaned up through the sink, whose `clear` may only empty a table. If so, \
                 every run has left its tables behind, with names that begin with `{prefix}`; give \
                 the sink a function that removes its target, or set `test.clean` to a command that \
                 drops them"
            ));
        }
        // Events cannot be taken back.
        if is_retired || is_cleaned || self.target.facts().guarantee == Guarantee::AtLeastOnce {
            return None;
        }
        self.record
            .note("-- the data written by this run remains in the target");
        let views = self.config.views.iter().chain(&self.removed_views);
        Some(Leftover {
            sink_id: self.config.sink_id.clone(),
            views: views.filter_map(|view| view.name.clone()).collect(),
        })
    }

    async fn retire(&mut self, has_failed: bool) -> bool {
        // As under `retire`, a target that is configured as shared is never cleared.
        if self.target.schema_policy().shares_target() {
            return false;
        }
        if !self.target.can_retire() {
            return false;
        }
        let Some(mut sink) = self.instance(None).ok() else {
            return false;
        };
        // `retire` keeps the data if the checkpoint says that the target is shared, or if no worker has
        // claimed it. This target belongs to the run.
        if self.scenario.is_shared || (has_failed && self.target.is_leased()) {
            let Ok(views) = self.views().await else {
                return false;
            };
            let sink = &mut sink.sink;
            let retired = async {
                sink.open(&views).await?;
                sink.retire("", false).await
            };
            return matches!(self.unless_stuck(retired).await, Ok(Ok(true)));
        }
        let mut feed = self.world.feed();
        let operator = Operator {
            command: 7,
            beyond: 1 << 32,
        };
        let retired = mz_sink_driver::retire(&mut feed, &mut sink, &self.config, operator, false);
        matches!(self.unless_stuck(retired).await, Ok(Ok(true)))
    }
}
