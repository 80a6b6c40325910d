//! What a directory describes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::files::{File, fingerprint};
use super::name::SinkName;
use super::operator::{Serve, Tenant};
use super::sink::{SinkFile, TenantSink};
use super::tokens::TenantToken;
use crate::admin::TokenSource;
use crate::error::ConfigError;

/// Each tenant with its file; `None` while the file cannot be used.
pub(super) type Tenants = BTreeMap<String, Option<(Tenant, Arc<File>)>>;

/// Everything that a directory describes.
#[derive(Debug, Default)]
pub struct Listing {
    /// The process: as it runs, or else as its file says.
    pub serve: Serve,
    /// Whether `serve.toml` now says something else than the process runs with.
    pub has_other_serve: bool,
    /// All sinks, also those that cannot be used.
    pub sinks: BTreeMap<SinkName, Result<TenantSink, ConfigError>>,
    /// Mistakes in other files. The rest of the directory can be used all the same.
    pub problems: Vec<ConfigError>,
    /// All files that were read, and the components.
    pub files: BTreeSet<PathBuf>,
    /// The tenants.
    pub(super) tenants: Tenants,
    /// The tokens that the files of tenants name, including invalid files.
    pub tokens: Vec<TenantToken>,
    /// Sinks above the number that their tenant may have.
    pub excess: BTreeSet<SinkName>,
    /// Tenants whose folder cannot be read. Nothing is known about their sinks.
    pub unread: BTreeSet<String>,
}

impl Listing {
    /// The names of the tenants. For each, a number that changes with what the operator grants it;
    /// `None` while its file cannot be used.
    pub fn grants(&self) -> BTreeMap<String, Option<u64>> {
        let tenants = self.tenants.iter();
        let of = |tenant: &(Tenant, Arc<File>)| fingerprint(&tenant.1.text);
        tenants
            .map(|(name, tenant)| (name.clone(), tenant.as_ref().map(of)))
            .collect()
    }

    /// A listing without sinks for [`Self::with_present_grants`]. An invalid tenant keeps the grants that
    /// it has in `earlier`.
    #[must_use]
    pub fn last_valid_grants(&self, earlier: &Self) -> Self {
        let mut tenants = self.tenants.clone();
        for (name, tenant) in tenants.iter_mut().filter(|tenant| tenant.1.is_none()) {
            *tenant = earlier.tenants.get(name).cloned().flatten();
        }
        Self {
            serve: self.serve.clone(),
            excess: self.excess.clone(),
            tenants,
            ..Self::default()
        }
    }

    /// Whether the tenant exists and its file is valid.
    pub fn is_valid_tenant(&self, name: &str) -> bool {
        self.tenants.get(name).is_some_and(Option::is_some)
    }

    /// What a valid tenant gives each of its sinks, without environment variables.
    pub fn tenant_config(&self, name: &str) -> Option<crate::Config> {
        let (tenant, file) = self.tenants.get(name)?.as_ref()?;
        tenant.default_config(file, &|_| None).ok()
    }

    /// Records a tenant whose definition could not be turned into a document. As with an invalid
    /// file, its running sinks keep their grants.
    pub fn add_invalid_tenant(&mut self, name: &str, error: ConfigError) {
        self.tenants.insert(name.to_owned(), None);
        self.problems.push(error);
    }

    /// The tokens with which tenants can look at their sinks, or why one cannot be read.
    pub fn status_tokens(
        &self,
        env: impl Fn(&str) -> Option<String>,
    ) -> Vec<(&str, Result<String, ConfigError>)> {
        self.tokens("status_token", |tenant| &tenant.status_token, env)
    }

    /// The same for the tokens with which they can deploy.
    pub fn deploy_tokens(
        &self,
        env: impl Fn(&str) -> Option<String>,
    ) -> Vec<(&str, Result<String, ConfigError>)> {
        self.tokens("deploy_token", |tenant| &tenant.deploy_token, env)
    }

    /// `limits.component.size` of each valid tenant.
    pub fn max_component_bytes(&self) -> BTreeMap<String, u64> {
        let tenants = self.tenants.iter();
        tenants
            .filter_map(|(name, tenant)| {
                Some((name.clone(), tenant.as_ref()?.0.limits.component.size))
            })
            .collect()
    }

    fn tokens(
        &self,
        setting: &str,
        source: fn(&Tenant) -> &Option<TokenSource>,
        env: impl Fn(&str) -> Option<String>,
    ) -> Vec<(&str, Result<String, ConfigError>)> {
        let tenants = self.tenants.iter();
        let tokens = tenants.filter_map(|(name, tenant)| {
            let (tenant, file) = tenant.as_ref()?;
            let token = source(tenant).as_ref()?.read(&env);
            let refused = |text| file.refused(format!("{setting}: {text}"));
            Some((name.as_str(), token.map_err(refused)))
        });
        tokens.collect()
    }

    /// A sink that runs as `running`, with what the operator grants now. This is for a sink whose own
    /// files cannot be used at the moment: its tenant can make a mistake in them, and it goes on as
    /// it is, but not with a grant that was withdrawn. While the file of the tenant has a mistake,
    /// the earlier one counts.
    ///
    /// # Errors
    /// When the operator does not grant what the sink needs.
    pub fn with_present_grants(
        &self,
        name: &SinkName,
        running: &TenantSink,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<TenantSink, ConfigError> {
        let [own, _] = &running.files;
        let tenant = match self.tenants.get(&name.tenant) {
            Some(None) => return Ok(running.clone()),
            Some(Some(tenant)) if !self.excess.contains(name) => tenant,
            _ => return Err(own.refused("the operator has not granted this sink to the tenant")),
        };
        if tenant.0.digest == running.grants {
            return Ok(running.clone());
        }
        SinkFile::read(own)?.describe(name, own, tenant, &self.serve, &env)
    }
}
