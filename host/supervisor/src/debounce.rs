//! Ignores configuration that may be partially written.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use mz_sink_config::tenants::{Listing, SinkName};

use crate::config_errors::Diagnostic;

/// The interval between the two reads that must agree before a change is applied.
pub const SETTLE: Duration = Duration::from_millis(200);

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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::fixtures::one_tenant;
    use mz_sink_config::tenants;
    use std::fs;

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
