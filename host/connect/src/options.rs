//! Where to connect to, and how.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_message::Message;
use rustls::ClientConfig;
use tokio_postgres::Config;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};

use crate::hosts::Server;
use crate::refusal::{OptionsError, Problem};
use crate::url::Parameters;
use crate::warnings::warn_once;
use crate::{passfile, tls};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A dead peer is noticed after a minute of silence. `liveness` needs three probes in half that time.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_RETRIES: u32 = 9;

/// Gives the URL and the password. It is called for every connection, so that a password can be
/// replaced while a sink runs. It may block. An error says what to do.
pub type ConnectSource = Arc<dyn Fn() -> Result<ConnectOptions, Message> + Send + Sync>;

/// What the settings of a connection are called, for messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// Where the URL is, such as `materialize.url`.
    pub url: String,
    /// Where a password can be set, such as `materialize.password_file`.
    pub password: String,
}

impl Names {
    /// The settings in `[materialize]`.
    pub fn materialize() -> Self {
        Self {
            url: "materialize.url".into(),
            password: "materialize.password_env, materialize.password_file or the password in MATERIALIZE_URL"
                .into(),
        }
    }
}

/// Where to connect to, and how.
#[derive(Clone)]
pub struct ConnectOptions {
    names: Names,
    config: Config,
    target: String,
    tls: Arc<ClientConfig>,
    longest_message: usize,
    /// Whether any server will do if none matches `target_session_attrs`.
    accepts_any_server: bool,
}

/// Shows the target only: the rest may hold credentials.
impl std::fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectOptions")
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

impl ConnectOptions {
    /// Reads a URL such as `postgres://user@host:6875/materialize?sslmode=verify-full`. A
    /// `password` given apart from it wins.
    ///
    /// `sslmode` means what it does in libpq: `disable`, `allow` or `prefer` (encrypt if the server can),
    /// `require` (encrypt, trust anybody; with `sslrootcert` as `verify-ca`), `verify-ca` (an
    /// authority in `sslrootcert` signed the certificate), `verify-full` (and it is for this
    /// host). Without `sslmode` and `sslrootcert`, a server on this machine gets `prefer`; any
    /// other gets `verify-full`: a URL copied without its options must not send a password to
    /// whoever answers. `sslrootcert` names a PEM file of trusted authorities, which is read
    /// now; without it, or as `system`, they are the system's, for `verify-full` only.
    /// `sslcert` and `sslkey` name a client certificate and its key.
    ///
    /// # Errors
    /// What is wrong with the URL or the certificates, without the URL.
    pub fn parse(names: Names, url: &str, password: Option<String>) -> Result<Self, OptionsError> {
        let refused = |problem| OptionsError {
            url: names.url.clone(),
            problem,
        };
        Self::read(names.clone(), url, password).map_err(refused)
    }

    fn read(names: Names, url: &str, password: Option<String>) -> Result<Self, Problem> {
        let parameters = Parameters::parse(url).ok_or_else(|| Problem::Url {
            password: names.password.clone(),
        })?;
        let mut config = parameters.config()?;
        if let Some(password) = password {
            config.password(password);
        }
        if let (None, Some(path)) = (config.get_password(), parameters.get("passfile"))
            && let Some(password) = passfile::password(path, &config)?
        {
            config.password(password);
        }
        if config.get_application_name().is_none() {
            config.application_name("mz-wasm-sink");
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        let named = |name| parameters.get(name).is_some();
        if !named("keepalives_idle") {
            config.keepalives_idle(KEEPALIVE_IDLE);
        }
        if !named("keepalives_interval") {
            config.keepalives_interval(KEEPALIVE_INTERVAL);
        }
        if !named("keepalives_retries") {
            config.keepalives_retries(KEEPALIVE_RETRIES);
        }
        if let Some(timeout) = config.get_tcp_user_timeout() {
            warn_once(format!(
                "tcp_user_timeout in {} is read as {} seconds, although libpq reads it as milliseconds; \
                 give it in seconds, or remove it, because a dead peer is detected without it",
                names.url,
                timeout.as_secs()
            ));
        }
        let tls = tls::configure(&mut config, &parameters)?;
        Ok(Self {
            target: Server::at(&config, 0).map_or_else(String::new, |server| server.to_string()),
            accepts_any_server: parameters.get("target_session_attrs") == Some("prefer-standby"),
            names,
            config,
            tls: Arc::new(tls),
            longest_message: usize::MAX,
        })
    }

    /// Uses this password from the next connection on.
    pub fn set_password(&mut self, password: String) {
        self.config.password(password);
    }

    /// Ends a connection when the server begins to send a message that is longer than this, in bytes.
    pub fn limit_messages(&mut self, longest: usize) {
        self.longest_message = longest;
    }

    /// Prefers the host that accepts writes, if the URL has several and asks for no kind.
    pub fn prefer_primary(&mut self) {
        if self.config.get_hosts().len() > 1
            && self.config.get_target_session_attrs() == TargetSessionAttrs::Any
        {
            self.config
                .target_session_attrs(TargetSessionAttrs::ReadWrite);
            self.accepts_any_server = true;
        }
    }

    /// Host and port, for messages.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// The same options without TLS, if `sslmode` permits that.
    pub(crate) fn without_tls(&self) -> Option<Self> {
        let mut plain = (self.config.get_ssl_mode() == SslMode::Prefer).then(|| self.clone())?;
        plain.config.ssl_mode(SslMode::Disable);
        Some(plain)
    }

    /// The same options for any kind of server, if one kind is only preferred.
    pub(crate) fn for_any_server(&self) -> Option<Self> {
        let mut any = self.accepts_any_server.then(|| self.clone())?;
        any.config.target_session_attrs(TargetSessionAttrs::Any);
        Some(any)
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn tls(&self) -> Arc<ClientConfig> {
        self.tls.clone()
    }

    pub(crate) fn longest_message(&self) -> usize {
        self.longest_message
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        let timeout = self.config.get_connect_timeout();
        timeout.copied().unwrap_or(CONNECT_TIMEOUT)
    }
}
