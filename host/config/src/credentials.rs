//! Reads the secrets and passwords that a [`Config`] names.

use std::collections::BTreeSet;

use mz_sink_message::Message;

use super::{
    Config, ConfigError, FileVersion, Materialize, PostgresConnection, Registry, SecretSource,
    SecretValue, SigningScheme, postgres, secrets,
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
        let sources = self.secrets_for_sink();
        sources
            .map(|(name, source)| Ok(source.bound(name, read(name)?)))
            .collect()
    }

    /// The secrets that the sink can send over HTTP: all but those of the host.
    pub(crate) fn secrets_for_sink(&self) -> impl Iterator<Item = (&String, &SecretSource)> {
        let of_host = BTreeSet::from_iter(self.host_secrets().into_iter().map(|(_, name)| name));
        let sources = self.secret_sources.iter();
        sources.filter(move |(name, _)| !of_host.contains(name))
    }

    /// Each setting that names a secret which the host uses itself, with the name of that secret.
    pub(crate) fn host_secrets(&self) -> Vec<(String, &String)> {
        let mut all = Vec::new();
        let mut add = |field: String, secret| all.extend(Some(field).zip(secret));
        for (name, it) in &self.postgres {
            let url = it.url_secret.as_ref();
            let password = it.password_secret.as_ref();
            add(format!("postgres.{name}.url_secret"), url);
            add(format!("postgres.{name}.password_secret"), password);
        }
        for (name, it) in &self.registries {
            let password = it.password_secret.as_ref();
            add(format!("registries.{name}.password_secret"), password);
        }
        for (name, rule) in &self.signing.keys {
            add(format!("signing.{name}.secret"), Some(&rule.secret));
            if let SigningScheme::AwsV4 {
                access_key_secret: id,
                session_token_secret: token,
                ..
            } = &rule.scheme
            {
                add(format!("signing.{name}.access_key_secret"), Some(id));
                let field = format!("signing.{name}.session_token_secret");
                add(field, token.as_ref());
            }
        }
        for (name, rule) in &self.signing.identities {
            add(format!("signing.{name}.identity.secret"), rule.secret());
        }
        let proxy = self.grants.proxy.as_ref();
        let password = proxy.and_then(|proxy| proxy.password_secret.as_ref());
        add("grants.proxy.password_secret".into(), password);
        [all, self.capabilities.secrets()].concat()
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
        file.is_some_and(|file| file.exists() && !file.is_file() && !file.is_dir())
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
            return Err(self.wrong(
                "secrets",
                Message::new(format!("{name} is missing")).advise("add it"),
            ));
        };
        let variable = source.env.as_ref();
        let variable = variable.and_then(|env| self.variables.0.get(env));
        let read = source.read(variable);
        read.map_err(|(field, message)| self.wrong(&postgres::secret_field(name, field), message))
    }

    /// Whether emulators replace the target, so that no real credentials are needed.
    pub fn is_emulated(&self) -> bool {
        self.has_placeholder_secrets || !self.test.stand_ins.is_empty()
    }
}
