//! Decides whether a command's flags would turn an existing sink into another one.
//!
//! Many commands derive the same sink id, so a changed flag does not show that the operator wants
//! to change that sink. An edit of a file does, and so does a flag that names the id.

use mz_sink_config::provenance::CommandLine;
use mz_sink_core::owner::{Claimed, Routing};
use mz_sink_message::names::quoted;

use super::differ;
use crate::state::facts::{Facts, Stored};
use crate::state::record::Record;
use crate::state::routing::{OBJECT, QUERY, filters_rows};

/// Stands for every setting that can change the list of views.
const VIEWS: &str = "source.views";

/// The settings that a new view can require: its snapshot may be unwanted, and a webhook refuses a
/// view whose deletes it cannot address.
const FOR_NEW_VIEWS: [&str; 3] = ["sink.delete", "sink.deletes", "sink.snapshot"];

impl Facts {
    pub(super) fn is_derived(&self) -> bool {
        self.sink.command_line == Some(CommandLine::Derived)
    }

    /// Returns the routing to record in the checkpoint. `serve` takes no flags, so it needs none.
    pub(in crate::state) fn routing(&self) -> Option<Routing> {
        (!self.sink.is_served).then(|| self.sink.routes.current.clone())
    }

    /// Returns whether a flag has supplied the setting with this full name.
    fn is_from_flag(&self, setting: &str) -> bool {
        let keys = match &self.sink.command_line {
            None => return false,
            Some(CommandLine::Derived) => return true,
            Some(CommandLine::Edits(keys)) => keys,
        };
        keys.iter().any(|key| {
            let key = Vec::from_iter(key.iter().map(String::as_str));
            match key[..] {
                ["source"]
                | ["source", "object" | "query" | "name" | "views"]
                | ["source", "views", _]
                | ["source", "views", _, "object" | "name"] => {
                    [VIEWS, OBJECT, QUERY].contains(&setting)
                }
                ["sink"] => setting.starts_with("sink."),
                ["sink", name, ..] => setting.split('.').take(2).eq(["sink", name]),
                _ => false,
            }
        })
    }

    fn adds_views(&self, claimed: &Claimed) -> bool {
        let mut views = self.sink.routes.current.views.keys();
        views.any(|view| !claimed.views.contains(view))
    }

    /// Returns whether the sink has new views, and routes all others as before.
    pub(super) fn only_adds_views(&self) -> bool {
        self.claimed().is_some_and(|claimed| {
            let is_unchanged = |recorded| {
                let routes = &self.sink.routes;
                routes.changed_settings(recorded, &claimed.views).is_empty()
            };
            self.adds_views(claimed) && claimed.routing.as_ref().is_some_and(is_unchanged)
        })
    }

    /// Describes how the flags differ from the checkpoint, or returns `None` if they do not.
    pub(super) fn command_line_change(&self, has_new_receiver: bool) -> Option<String> {
        let claimed = self.claimed()?;
        let dropped = self.dropped_views(claimed);
        if !dropped.is_empty() && self.is_from_flag(VIEWS) {
            let noun = if dropped.len() == 1 { "view" } else { "views" };
            return Some(format!("drops the {noun} {}", quoted(dropped)));
        }
        let mut changed = match &claimed.routing {
            Some(recorded) => {
                Vec::from_iter(self.sink.routes.changed_settings(recorded, &claimed.views))
            }
            None => self.changes_without_routing(claimed, has_new_receiver),
        };
        // Until the first commit, an operator may correct a destination that does not work. The
        // snapshot then starts again, whereas it would continue with another filter.
        changed.retain(|setting| claimed.has_committed || filters_rows(setting));
        if self.adds_views(claimed) {
            changed.retain(|setting| !FOR_NEW_VIEWS.contains(&setting.as_str()));
        }
        changed.retain(|setting| self.is_from_flag(setting));
        (!changed.is_empty()).then(|| format!("changes {}", changed.join(" and ")))
    }

    fn dropped_views<'a>(&self, claimed: &'a Claimed) -> Vec<&'a str> {
        // `resnapshot` removes a view from the routing before a worker has deleted its rows.
        let is_routed = |view: &&String| {
            let recorded = claimed.routing.as_ref();
            recorded.is_none_or(|recorded| recorded.views.contains_key(*view))
        };
        let current = &self.sink.routes.current.views;
        let routed = claimed.views.iter().filter(is_routed);
        let dropped = routed.filter(|view| !current.contains_key(*view));
        dropped.map(String::as_str).collect()
    }

    /// Returns the changes that show in a checkpoint of 0.1.9 or older, which has no routing.
    fn changes_without_routing(&self, claimed: &Claimed, has_new_receiver: bool) -> Vec<String> {
        let query = claimed.binding.and_then(|binding| binding.query);
        let mut changed = Vec::new();
        if differ(query.map(|query| query.text), self.sink.query) {
            changed.push(QUERY.into());
        }
        if has_new_receiver && !self.adds_views(claimed) {
            changed.push("the receiver".into());
        }
        changed
    }

    /// If this is the first start of a derived sink, returns the records of the sinks that differ
    /// from it only in the query of a URL or in their first view, from which their ids are derived.
    pub(in crate::state) fn same_but_for_id(&self) -> impl Iterator<Item = &Record> {
        let sink = &self.sink;
        let is_first_start =
            self.is_derived() && self.checkpoint == Stored::Missing && self.records.is_empty();
        self.neighbors.iter().filter(move |other| {
            // The record of a sink that was continued after a rotation already has the new query.
            let has_other_query = differ(other.location, Some(sink.location))
                || stem(&other.sink_id) == stem(&sink.id);
            let has_same_views = other.objects.first() == sink.objects.first()
                && other
                    .objects
                    .iter()
                    .all(|object| sink.objects.contains(object));
            let has_rotated_token = has_other_query && has_same_views;
            let later_views = other.objects.get(1..).unwrap_or_default();
            let has_other_first_view = sink.sends_events
                && other.location == Some(sink.location)
                && stem(&other.sink_id).is_some()
                && sink
                    .objects
                    .first()
                    .is_some_and(|first| later_views.contains(first));
            is_first_start
                && (has_rotated_token || has_other_first_view)
                && other.base_location == Some(sink.base_location)
                && Some(&other.component) == sink.component.as_ref()
                && !self.is_other_environment(other.environment.as_ref())
        })
    }
}

/// Returns a derived sink id without the digest at its end, or `None` for an id without one.
fn stem(sink_id: &str) -> Option<&str> {
    let (stem, digest) = sink_id.rsplit_once('-')?;
    (digest.len() == 8 && digest.chars().all(|digit| digit.is_ascii_hexdigit())).then_some(stem)
}
