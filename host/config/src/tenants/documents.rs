//! Tenant and sink definitions that do not come from a directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::files::File;
use super::sink::SinkFile;
use super::{Listing, Serve, SinkName, Tenant, tenant_of, tokens};

/// TOML documents with the same content as the files of a configuration directory.
#[derive(Clone, Default)]
pub struct Documents {
    /// Tenant definitions by name.
    pub tenants: BTreeMap<String, String>,
    /// Sink definitions by name.
    pub sinks: BTreeMap<SinkName, String>,
}

impl Documents {
    /// Validates the documents. Relative paths resolve as if they were the files of the directory
    /// `root`, which must be absolute. `env` looks up environment variables.
    pub fn listing(
        &self,
        root: &Path,
        mut serve: Serve,
        env: impl Fn(&str) -> Option<String>,
    ) -> Listing {
        serve.complete(root);
        let mut listing = Listing {
            serve,
            ..Listing::default()
        };
        for (name, text) in &self.tenants {
            let tenant = File::in_memory(&root.join("tenants"), name, text)
                .inspect(|file| listing.tokens.extend(tokens::named_in(file, &env)))
                .and_then(|file| Ok((Tenant::read(&file, &env)?, Arc::new(file))))
                .map_err(|error| listing.problems.push(error));
            listing.tenants.insert(name.clone(), tenant.ok());
        }
        let mut valid_by_tenant = BTreeMap::new();
        for (name, text) in &self.sinks {
            let valid = valid_by_tenant.entry(&name.tenant).or_insert(0);
            if let Some(Some((tenant, _))) = listing.tenants.get(&name.tenant)
                && *valid >= tenant.sinks
            {
                listing.excess.insert(name.clone());
            }
            let folder = root.join("sinks").join(&name.tenant);
            let sink = File::in_memory(&folder, &name.sink, text).and_then(|file| {
                let tenant = tenant_of(&listing.tenants, name, *valid, &file.path)?;
                SinkFile::read(&file)?.describe(name, &Arc::new(file), tenant, &listing.serve, &env)
            });
            *valid += usize::from(sink.is_ok());
            listing.sinks.insert(name.clone(), sink);
        }
        listing
    }
}
