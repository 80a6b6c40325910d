//! Detects that another object has taken a view's name, or that a table has gained a column. The
//! subscription itself would silently continue with the old object or columns.

use std::sync::Arc;

use super::{Phase, Reader};
use crate::catalog::{Names, ResolvedObject};
use crate::recovery::Runner;
use crate::session::{Command, Context, Notice, WatchedNames};

impl Reader {
    pub(super) fn watch_names(&mut self, cx: &mut Context) {
        let objects = self.objects.iter().flat_map(ResolvedObject::named);
        // Watch for added columns only on tables that are read directly or through a configured
        // query. A view's columns are fixed when it is created, but a query's `*` is expanded at
        // each catalog lookup.
        let alterable = self
            .objects
            .iter()
            .filter(|found| found.kind == "TABLE" || found.object.is_query());
        let tables = alterable
            .flat_map(ResolvedObject::named)
            .filter(|object| !object.is_computed());
        let names = WatchedNames {
            names: objects.map(|object| object.full_name.clone()).collect(),
            tables: tables
                .map(|table| (table.id.clone(), table.columns.len()))
                .collect(),
        };
        if self.context.watches_names && names != self.lookups.watched_names {
            self.lookups.watched_names = names.clone();
            self.lookups.unchecked_names = None;
            cx.push(Command::WatchNames(names));
        }
    }

    pub(in crate::session) fn set_names(&mut self, names: Arc<Names>) {
        self.lookups.unchecked_names = Some(names);
    }

    /// Restarts with a new lookup if the latest name update shows that an object has lost its name.
    pub(in crate::session) fn check_names(&mut self, cx: &mut Context) {
        if matches!(self.phase, Phase::Resolving(_) | Phase::Stopped) {
            return;
        }
        if let Some(names) = self.lookups.unchecked_names.take()
            && self.is_renamed(&names)
        {
            self.look_up_again(cx);
        }
    }

    /// Returns whether the session waits for replacement objects with the same names once its
    /// objects can no longer change. If false, the session finishes at that point.
    pub(in crate::session) fn awaits_replacement(&self) -> bool {
        let follows_replacements =
            self.spec.runner == Runner::Supervisor || self.spec.follows(&self.config);
        let has_end = self.config.up_to.is_some() || self.context.is_once;
        follows_replacements && self.context.watches_names && !has_end
    }

    /// Starts waiting for replacement objects. Releases the connections and history holds, but
    /// keeps watching the object names.
    pub(in crate::session) fn await_replacement(&mut self, cx: &mut Context) {
        self.disconnect(cx);
        self.retries.recovered();
        if std::mem::take(&mut self.lookups.is_holding) {
            cx.push(Command::HoldHistory(Vec::new()));
        }
        cx.tell(Notice::AwaitingReplacement);
        self.phase = Phase::AwaitingReplacement;
    }

    pub(in crate::session) fn is_awaiting_replacement(&self) -> bool {
        matches!(self.phase, Phase::AwaitingReplacement)
    }

    pub(super) fn is_renamed(&self, names: &Names) -> bool {
        // An omitted snapshot is not interrupted for another view, because a lookup follows it anyway.
        let is_read =
            |view: usize| self.omitted_at.is_empty() || self.omitted_at.contains_key(&view);
        let views = self.objects.iter().enumerate();
        let mut objects = views
            .filter(|(view, _)| is_read(*view))
            .flat_map(|(_, found)| found.named());
        objects.any(|object| names.get(&object.id) != Some(&object.full_name))
    }
}
