//! Reads the secrets and passwords that a [`Config`] names.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Config, ConfigError, FileVersion, IdentityRule, Materialize, PostgresConnection, Registry,
    SecretValue, SigningRule, postgres, secrets,
};

impl Config {
    /// Gives `placeholder` to each secret whose environment variable is not set, for emulated servers.
    #[must_use]
    pub fn with_placeholder_secrets(mut self, placeholder: &str) -> Self {
        let of_secrets = self.secret_sources.values().flat_map(|secret| &secret.env);
        for name in of_secrets.chain(&self.materialize.password_env) {
            self.variables
                .0
                .entry(name.clone())
                .or_insert_with(|| placeholder.into());
        }
        self.has_placeholder_secrets = true;
        self
    }

    /// The password for Materialize, if one is configured outside the URL.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn materialize_password(&self) -> Result<Option<String>, ConfigError> {
        let Materialize {
            password_env,
            password_file,
            ..
        } = &self.materialize;
        let password = match (password_env, password_file) {
            (Some(name), _) => secrets::from_env(name, self.variables.0.get(name))
                .map_err(|message| self.wrong("materialize.password_env", message))?,
            (_, Some(path)) => secrets::from_file(path)
                .map_err(|message| self.wrong("materialize.password_file", message))?,
            (None, None) => return Ok(None),
        };
        Ok(Some(password))
    }

    /// Reads the secrets that the sink can use over HTTP; runs their commands, each for 30 s at most.
    ///
    /// # Errors
    /// For the first one that cannot be read.
    pub fn secrets(&self) -> Result<Vec<SecretValue>, ConfigError> {
        self.secrets_by(|name| self.secret(name))
    }

    /// The same, with `read` to read the value of a secret.
    ///
    /// # Errors
    /// The first one of `read`.
    pub fn secrets_by(
        &self,
        mut read: impl FnMut(&str) -> Result<String, ConfigError>,
    ) -> Result<Vec<SecretValue>, ConfigError> {
        let of_host = self.host_secrets();
        let sources = self.secret_sources.iter();
        sources
            .filter(|(name, _)| !of_host.contains(name))
            .map(|(name, source)| Ok(source.bound(name, read(name)?)))
            .collect()
    }

    /// The secrets that the host uses itself. A sink cannot send them over HTTP.
    pub(crate) fn host_secrets(&self) -> BTreeSet<&String> {
        let postgres = self.postgres.values().flat_map(PostgresConnection::secrets);
        let signing = self.signing.values().flat_map(SigningRule::secrets);
        let mut names: BTreeSet<_> = postgres.chain(signing).map(|(_, name)| name).collect();
        let (identities, capabilities) =
            (self.identity_rules.values(), self.capabilities.secrets());
        names.extend(identities.filter_map(IdentityRule::secret));
        names.extend(capabilities.into_iter().map(|(_, name)| name));
        names.extend(self.registries.values().flat_map(|it| &it.password_secret));
        names.extend(self.grants.proxy.iter().flat_map(|it| &it.password_secret));
        names
    }

    /// The versions of all files with secrets. If they are others than before, some may have changed.
    pub fn secret_files(&self) -> Vec<Option<FileVersion>> {
        let files = self
            .secret_sources
            .values()
            .filter_map(|source| source.file.as_ref());
        files.map(|file| FileVersion::of(file)).collect()
    }

    /// Whether a secret comes through a pipe, which gives it only once.
    pub fn is_piped(&self, secret: &str) -> bool {
        let source = self.secret_sources.get(secret);
        let file = source.and_then(|source| source.file.as_ref());
        file.is_some_and(|file| file.exists() && FileVersion::of(file).is_none())
    }

    /// Reads the URL of a PostgreSQL connection, and the password if it is apart. To be called for
    /// every connection, since the secrets may have changed.
    ///
    /// # Errors
    /// When a secret cannot be read.
    pub fn postgres_url(
        &self,
        connection: &PostgresConnection,
    ) -> Result<(String, Option<String>), ConfigError> {
        let url = match &connection.url_secret {
            Some(name) => self.secret(name)?,
            None => connection.url.clone().unwrap_or_default(),
        };
        let password = connection.password_secret.as_ref();
        Ok((url, password.map(|name| self.secret(name)).transpose()?))
    }

    /// Reads the password of a registry. May block.
    ///
    /// # Errors
    /// When it cannot be read, or there is none.
    pub fn registry_password(&self, registry: &Registry) -> Result<String, ConfigError> {
        self.secret(registry.password_secret.as_deref().unwrap_or_default())
    }

    /// Reads the value of a secret.
    ///
    /// # Errors
    /// When there is none of this name, or it cannot be read.
    pub fn secret(&self, name: &str) -> Result<String, ConfigError> {
        let Some(source) = self.secret_sources.get(name) else {
            return Err(self.wrong("secrets", format!("{name} is missing; add it")));
        };
        let variable = source.env.as_ref();
        let variable = variable.and_then(|env| self.variables.0.get(env));
        let read = source.read(variable);
        read.map_err(|(field, message)| self.wrong(&postgres::secret_field(name, field), message))
    }

    /// The signing rules that have a cloud identity, by name. They are not in [`Self::signing`].
    #[doc(hidden)]
    pub fn identity_rules(&self) -> &BTreeMap<String, IdentityRule> {
        &self.identity_rules
    }

    /// Whether emulators replace the target, so that no real credentials are needed.
    #[doc(hidden)]
    pub fn is_emulated(&self) -> bool {
        self.has_placeholder_secrets || !self.test.stand_ins.is_empty()
    }
}
