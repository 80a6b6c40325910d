//! Ignores configuration that may be partially written.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use mz_sink_config::SourceView;
use mz_sink_config::tenants::{Listing, SinkName, TenantSink};
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::state;

use crate::config_errors::Diagnostic;

/// The interval between the two reads that must agree before a change is applied.
pub const SETTLE: Duration = Duration::from_millis(200);

/// How long a file must be unchanged before an edit that removes a view is applied.
pub const SETTLE_REMOVAL: Duration = Duration::from_secs(10);

/// Fingerprints of the previous listing.
#[derive(Default)]
pub struct Debouncer {
    /// For each sink, a fingerprint of everything that affects it.
    sinks: BTreeMap<SinkName, u64>,
    grants: BTreeMap<String, Option<u64>>,
    errors: BTreeSet<Diagnostic>,
}

/// How a listing differs from the previous one.
#[derive(Debug, PartialEq, Eq)]
pub struct Stability {
    /// Sinks that are being added, changed or removed.
    pub unstable: BTreeSet<SinkName>,
    /// Tenants that are being added, changed or removed.
    pub unstable_tenants: BTreeSet<String>,
    /// Errors present in both listings.
    pub errors: BTreeSet<Diagnostic>,
    /// Whether the source should be read again soon.
    pub is_unstable: bool,
}

impl Debouncer {
    /// Compares a listing with the previous one.
    pub fn compare(&mut self, listing: &Listing) -> Stability {
        let mut errors: BTreeSet<_> = listing.problems.iter().map(Diagnostic::from).collect();
        let grants = listing.grants();
        let mut sinks = BTreeMap::new();
        for (name, sink) in &listing.sinks {
            let seen = match sink {
                Ok(sink) => sink.written,
                Err(error) => {
                    let diagnostic = Diagnostic::from(error);
                    let is_of_tenant = grants.get(&name.tenant) == Some(&None);
                    let mut hasher = DefaultHasher::new();
                    error.to_string().hash(&mut hasher);
                    // Report a tenant's error once, not for each of its sinks.
                    if !is_of_tenant {
                        errors.insert(diagnostic);
                    }
                    hasher.finish()
                }
            };
            sinks.insert(name.clone(), seen);
        }
        let both = self.sinks.keys().chain(sinks.keys());
        let unstable = both.filter(|name| self.sinks.get(name) != sinks.get(name));
        let unstable: BTreeSet<_> = unstable.cloned().collect();
        let both = self.grants.keys().chain(grants.keys());
        let unstable_tenants = both.filter(|name| self.grants.get(*name) != grants.get(*name));
        let unstable_tenants: BTreeSet<_> = unstable_tenants.cloned().collect();
        let known = Stability {
            is_unstable: !unstable.is_empty()
                || !unstable_tenants.is_empty()
                || errors != self.errors,
            unstable,
            unstable_tenants,
            errors: errors.intersection(&self.errors).cloned().collect(),
        };
        *self = Self {
            sinks,
            grants,
            errors,
        };
        known
    }
}

/// Delays the edits that remove a view. A file that a script is still writing can be valid without
/// its last views, and applying it would delete their rows.
pub struct RemovalDelay {
    delay: Duration,
    edits: BTreeMap<SinkName, Edit>,
}

/// The latest version of a sink's files.
struct Edit {
    /// The fingerprint of the files, or `None` while they are changing, invalid or disabled.
    written: Option<u64>,
    /// The names of the views in the last version that was applied.
    applied_views: BTreeSet<String>,
    /// When this version was first read, while it waits.
    waits_since: Option<Instant>,
}

impl RemovalDelay {
    /// Creates a delay that knows no sinks yet.
    pub fn new(delay: Duration) -> Self {
        Self {
            delay,
            edits: BTreeMap::new(),
        }
    }

    /// Marks the sinks as unstable whose edit has to wait.
    pub fn hold_back(&mut self, listing: &Listing, now: Instant, stability: &mut Stability) {
        self.edits
            .retain(|name, _| listing.sinks.contains_key(name));
        for (name, sink) in &listing.sinks {
            match sink {
                Ok(sink) if sink.enabled && !stability.unstable.contains(name) => {
                    if self.must_wait(name, sink, now) {
                        stability.unstable.insert(name.clone());
                        stability.is_unstable = true;
                    }
                }
                // The file has changed, so the same removal must wait from the start.
                _ => {
                    if let Some(edit) = self.edits.get_mut(name) {
                        edit.written = None;
                    }
                }
            }
        }
    }

    fn must_wait(&mut self, name: &SinkName, sink: &TenantSink, now: Instant) -> bool {
        // The process may have started, or the file reappeared, in the middle of a rewrite.
        let edit = self.edits.entry(name.clone()).or_insert_with(|| Edit {
            written: None,
            applied_views: state::recorded_views(&sink.config).into_iter().collect(),
            waits_since: None,
        });
        if edit.written != Some(sink.written) {
            edit.written = Some(sink.written);
            let views = view_names(sink);
            let Some(removed) = edit.applied_views.difference(&views).next() else {
                edit.applied_views = views;
                edit.waits_since = None;
                return false;
            };
            tracing::info!(
                sink = %name,
                "the edit removes the view {}, so it waits until the file has been unchanged for {:?}",
                one_line(removed),
                self.delay
            );
            edit.waits_since = Some(now);
        }
        let has_settled = |since: &mut Instant| now.duration_since(*since) >= self.delay;
        if edit.waits_since.take_if(has_settled).is_some() {
            edit.applied_views = view_names(sink);
        }
        edit.waits_since.is_some()
    }
}

fn view_names(sink: &TenantSink) -> BTreeSet<String> {
    let views = sink.config.source.views();
    views.iter().filter_map(SourceView::name_in_sink).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::fixtures::one_tenant;
    use mz_sink_config::tenants;
    use std::fs;

    #[test]
    fn only_an_edit_that_removes_a_view_waits() {
        const ONE: &str = "source.object = 'a'";
        const TWO: &str = "source.views = [{ object = 'a' }, { object = 'b' }]";
        const OTHER: &str = "source.views = [{ object = 'a' }, { object = 'c' }]";
        let directory = one_tenant();
        let mut debouncer = Debouncer::default();
        let mut removals = RemovalDelay::new(SETTLE_REMOVAL);
        let file = directory.path().join("sinks/acme/a.toml");
        let start = Instant::now();
        for (second, text, waits) in [
            (0, ONE, false),
            (1, TWO, false),
            (2, ONE, true),
            (11, ONE, true),
            (12, TWO, false),
            (13, ONE, true),
            (20, "sour", false),
            (21, ONE, true),
            (30, OTHER, true),
            (39, OTHER, true),
            (40, OTHER, false),
            (41, "enabled = false\nsource.object = 'a'", false),
            (42, ONE, true),
            (52, ONE, false),
        ] {
            if fs::read_to_string(&file).ok().as_deref() != Some(text) {
                fs::write(&file, text).unwrap();
            }
            let listing = tenants::read(directory.path(), None, |_| None).unwrap();
            let now = start + Duration::from_secs(second);
            let [_, is_unstable] = [(); 2].map(|()| {
                let mut stability = debouncer.compare(&listing);
                removals.hold_back(&listing, now, &mut stability);
                stability.is_unstable
            });
            assert_eq!(is_unstable, waits, "at {second}: {text}");
        }
    }

    #[test]
    fn a_file_counts_once_it_is_the_same_twice() {
        let directory = one_tenant();
        let path = |name: &str| directory.path().join(name);
        let mut debouncer = Debouncer::default();
        let mut read =
            || debouncer.compare(&tenants::read(directory.path(), None, |_| None).unwrap());
        let sink = SinkName {
            tenant: "acme".into(),
            sink: "a".into(),
        };
        assert!(read().is_unstable, "the tenant is new");
        assert!(!read().is_unstable);
        for text in ["sour", "source.object = 'o'"] {
            fs::write(path("sinks/acme/a.toml"), text).unwrap();
            let known = read();
            assert!(known.is_unstable && known.unstable.contains(&sink));
            assert!(known.errors.is_empty());
        }
        assert_eq!(read().unstable, BTreeSet::new());
        fs::write(path("sinks/acme/a.toml"), "sour").unwrap();
        read();
        let known = read();
        assert!(!known.is_unstable);
        assert_eq!(known.errors.len(), 1);
        // Some editors remove a file before they write it again.
        fs::remove_file(path("sinks/acme/a.toml")).unwrap();
        assert!(read().unstable.contains(&sink));
        assert_eq!(read().unstable, BTreeSet::new());
    }
}
