//! Where to connect to, and how.

use std::sync::Arc;
use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, SslNegotiation, TargetSessionAttrs};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::messages::Connector;
use crate::refusal::{OptionsError, Problem};
use crate::url::Parameters;
use crate::{hosts, passfile, tls};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A dead peer is noticed after about a minute of silence.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;

/// Gives the URL and the password. It is called for every connection, so that a password can be
/// replaced while a sink runs. It may block. An error says what to do.
pub type ConnectSource = Arc<dyn Fn() -> Result<ConnectOptions, String> + Send + Sync>;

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
    connector: Connector,
    is_tls_optional: bool,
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
        let tls = tls::configure(&mut config, &parameters)?;
        Ok(Self {
            target: target(&config),
            is_tls_optional: config.get_ssl_mode() == SslMode::Prefer,
            accepts_any_server: parameters.get("target_session_attrs") == Some("prefer-standby"),
            names,
            config,
            connector: Connector::new(MakeRustlsConnect::new(tls)),
        })
    }

    /// Uses this password from the next connection on.
    pub fn set_password(&mut self, password: String) {
        self.config.password(password);
    }

    /// Ends a connection when the server begins to send a message that is longer than this, in bytes.
    /// This has no effect for Unix sockets.
    pub fn limit_messages(&mut self, longest: usize) {
        let is_tcp = |host: &Host| matches!(host, Host::Tcp(_));
        if !self.config.get_hosts().iter().all(is_tcp) {
            return;
        }
        let (mode, negotiation) = (
            self.config.get_ssl_mode(),
            self.config.get_ssl_negotiation(),
        );
        let tls = self.connector.clone().into_tls();
        self.connector = Connector::watching(tls, mode, negotiation, longest);
        self.config.ssl_mode(SslMode::Require);
        self.config.ssl_negotiation(SslNegotiation::Direct);
    }

    /// The same options with a working [`RowTap`](crate::RowTap), where the library allows one. Internal.
    #[doc(hidden)]
    pub fn tapped(&self) -> Self {
        let mut options = self.clone();
        let negotiates = self.config.get_ssl_negotiation() != SslNegotiation::Direct;
        if negotiates && !self.config.get_hosts().is_empty() {
            options.limit_messages(usize::MAX);
        }
        options
    }

    /// Prefers the host that accepts writes, if the URL has several and asks for no kind. Internal.
    #[doc(hidden)]
    pub fn prefer_primary(&mut self) {
        if self.config.get_hosts().len() > 1
            && self.config.get_target_session_attrs() == TargetSessionAttrs::Any
        {
            self.config
                .target_session_attrs(TargetSessionAttrs::ReadWrite);
            self.accepts_any_server = true;
        }
    }

    /// The options for each host, in the order in which to try them.
    pub(crate) fn per_host(&self) -> Vec<Self> {
        let with = |config: Config| Self {
            target: target(&config),
            config,
            ..self.clone()
        };
        hosts::split(&self.config).map_or_else(
            || vec![self.clone()],
            |all| all.into_iter().map(with).collect(),
        )
    }

    /// Host and port, for messages.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// The same options without TLS, if `sslmode` permits that.
    pub(crate) fn without_tls(&self) -> Option<Self> {
        let mut plain = self.is_tls_optional.then(|| self.clone())?;
        plain.is_tls_optional = false;
        // After `limit_messages` the connector negotiates TLS, and otherwise the library does.
        plain.connector.disable_tls();
        if plain.config.get_ssl_mode() == SslMode::Prefer {
            plain.config.ssl_mode(SslMode::Disable);
        }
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

    pub(crate) fn connector(&self) -> Connector {
        self.connector.clone()
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        let timeout = self.config.get_connect_timeout();
        timeout.copied().unwrap_or(CONNECT_TIMEOUT)
    }
}

fn target(config: &Config) -> String {
    let port = config
        .get_ports()
        .first()
        .copied()
        .unwrap_or(crate::DEFAULT_PORT);
    match config.get_hosts().first() {
        Some(Host::Tcp(host)) if host.contains(':') => format!("[{host}]:{port}"),
        Some(Host::Tcp(host)) => format!("{host}:{port}"),
        Some(Host::Unix(path)) => format!("{}:{port}", path.display()),
        None => format!("localhost:{port}"),
    }
}
