//! `[capabilities.redis.NAME]`: where a server is, and how to log in.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mz_sink_config::{Config, ConfigError, deserialize_duration, deserialize_size};
use mz_sink_connect::tls::{
    CaFile, ClientCertificate, client_config, system_roots, system_verifier,
};
use mz_sink_message::Message;
use percent_encoding::percent_decode_str;
use redis::RedisConnectionInfo;
use rustls::{ClientConfig, DEFAULT_VERSIONS};
use serde::Deserialize;
use serde::de::IgnoredAny;

const SECTION: &str = "redis";
const REDIS_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

#[derive(Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a table such as [capabilities.redis.main]"
)]
struct Settings {
    url: Option<String>,
    url_secret: Option<String>,
    password_secret: Option<String>,
    /// If there are sentinels, the host in `url` is the name under which they monitor the primary.
    sentinels: Vec<String>,
    sentinel_password_secret: Option<String>,
    ca_file: Option<PathBuf>,
    client_cert_file: Option<PathBuf>,
    client_key_file: Option<PathBuf>,
    #[serde(deserialize_with = "deserialize_duration")]
    timeout: Duration,
    #[serde(deserialize_with = "deserialize_size")]
    max_request: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            url: None,
            url_secret: None,
            password_secret: None,
            sentinels: Vec::new(),
            sentinel_password_secret: None,
            ca_file: None,
            client_cert_file: None,
            client_key_file: None,
            timeout: Duration::from_secs(30),
            max_request: 32 << 20,
        }
    }
}

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Everything that is needed to open a connection, except the address.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) info: RedisConnectionInfo,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) timeout: Duration,
    /// The configured host that has announced the address. A certificate for it is accepted too.
    pub(crate) announcer: Option<String>,
}

impl Login {
    /// The login for the addresses that a configured server announces.
    pub(crate) fn announced_by(&self, server: &Address) -> Self {
        Self {
            announcer: Some(server.host.clone()),
            ..self.clone()
        }
    }
}

/// The servers of a connection, with the current values of its secrets.
pub(crate) struct Resolved {
    pub(crate) address: Address,
    pub(crate) login: Login,
    pub(crate) sentinels: Vec<(Address, Login)>,
}

/// What is known about a connection from its use.
#[derive(Default)]
pub(crate) struct Observed {
    /// The primaries, if it is a cluster. They are tried if the configured node is down.
    pub(crate) primaries: Vec<Address>,
    /// The sentinels and the server of the last attempt to connect.
    pub(crate) contacted: Vec<Address>,
    /// The ACL rules that the sink has declared.
    pub(crate) acl: Vec<String>,
}

impl Observed {
    /// The addresses that a connection error can be about. The guest must not see them.
    pub(crate) fn addresses(&self) -> Option<String> {
        let others = self
            .primaries
            .iter()
            .filter(|primary| !self.contacted.contains(primary));
        let all: Vec<_> = self
            .contacted
            .iter()
            .chain(others)
            .map(Address::to_string)
            .collect();
        (!all.is_empty()).then(|| all.join(", "))
    }
}

/// A named connection.
pub(crate) struct Endpoint {
    pub(crate) name: String,
    settings: Settings,
    config: Arc<Config>,
    observed: Mutex<Observed>,
}

/// The names of the configured connections.
pub(crate) fn names(config: &Config) -> Vec<String> {
    let section = config.capability::<BTreeMap<String, IgnoredAny>>(SECTION);
    section
        .ok()
        .flatten()
        .unwrap_or_default()
        .into_keys()
        .collect()
}

/// Checks the names and types of the settings. Reads no secret.
pub fn check_settings(config: &Config) -> Result<(), ConfigError> {
    let section = config.capability::<BTreeMap<String, Settings>>(SECTION);
    section.map(drop)
}

/// Validates every connection. Reads secrets, but does not connect.
pub(crate) fn endpoints(config: &Config) -> Result<BTreeMap<String, Arc<Endpoint>>, ConfigError> {
    let Some(section) = config.capability::<BTreeMap<String, Settings>>(SECTION)? else {
        return Ok(BTreeMap::new());
    };
    let config = Arc::new(config.clone());
    let endpoint = |(name, settings): (String, Settings)| {
        let endpoint = Endpoint {
            name: name.clone(),
            settings,
            config: config.clone(),
            observed: Mutex::default(),
        };
        endpoint.resolve()?;
        Ok((name, Arc::new(endpoint)))
    };
    section.into_iter().map(endpoint).collect()
}

impl Endpoint {
    pub(crate) fn max_request(&self) -> usize {
        usize::try_from(self.settings.max_request).unwrap_or(usize::MAX)
    }

    pub(crate) fn sink_id(&self) -> &str {
        &self.config.sink_id
    }

    pub(crate) fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the secrets and certificates, which may have changed. May block.
    pub(crate) fn resolve(&self) -> Result<Resolved, ConfigError> {
        let settings = &self.settings;
        if settings.timeout.is_zero() {
            return Err(self.invalid("timeout", "must be greater than zero"));
        }
        let (field, url) = match (&settings.url, &settings.url_secret) {
            (Some(url), None) => ("url", url.clone()),
            (None, Some(secret)) => ("url_secret", self.config.secret(secret)?),
            (None, None) => {
                return Err(self.invalid(
                    "url",
                    Message::new("is missing").advise("add it, or name a secret with url_secret"),
                ));
            }
            (Some(_), Some(_)) => {
                return Err(self.invalid(
                    "url_secret",
                    Message::new("cannot be combined with url").advise("remove one of them"),
                ));
            }
        };
        let (address, login) =
            self.server(field, &url, settings.password_secret.as_deref(), REDIS_PORT)?;
        let password = settings.sentinel_password_secret.as_deref();
        let sentinels = settings
            .sentinels
            .iter()
            .map(|url| self.server("sentinels", url, password, SENTINEL_PORT));
        let sentinels: Vec<_> = sentinels.collect::<Result<_, _>>()?;
        let has_files = settings.ca_file.is_some() || settings.client_cert_file.is_some();
        if has_files && login.tls.is_none() {
            return Err(self.invalid(field, "must begin with rediss:// to use certificates"));
        }
        Ok(Resolved {
            address,
            login,
            sentinels,
        })
    }

    fn server(
        &self,
        field: &str,
        url: &str,
        password_secret: Option<&str>,
        default_port: u16,
    ) -> Result<(Address, Login), ConfigError> {
        let parsed =
            parse_url(url, default_port).map_err(|message| self.invalid(field, message))?;
        let (address, mut info, is_tls) = parsed;
        if let Some(secret) = password_secret {
            info = info.set_password(self.config.secret(secret)?);
        }
        // The library logs in only with a password, and would silently act as the default user. A user
        // with `nopass` accepts any.
        if info.username().is_some() && info.password().is_none() {
            info = info.set_password("");
        }
        let tls = is_tls.then(|| self.tls()).transpose()?;
        Ok((
            address,
            Login {
                info,
                tls,
                timeout: self.settings.timeout,
                announcer: None,
            },
        ))
    }

    fn tls(&self) -> Result<Arc<ClientConfig>, ConfigError> {
        let settings = &self.settings;
        let verifier = if let Some(path) = &settings.ca_file {
            let file =
                CaFile::open(path).map_err(|error| self.invalid("ca_file", Message::new(error)))?;
            file.into_verifier()
        } else {
            system_verifier(Arc::new(system_roots()), None)
        };
        let mut tls = client_config(DEFAULT_VERSIONS, verifier)
            .map_err(|error| self.invalid("url", Message::new(error)))?;
        let certificate = &settings.client_cert_file;
        let key = &settings.client_key_file;
        let identity = ClientCertificate::from_settings(certificate.as_deref(), key.as_deref());
        if let Some(identity) = identity.map_err(|error| self.invalid("client_cert_file", error))? {
            tls.client_auth_cert_resolver = identity;
        }
        Ok(Arc::new(tls))
    }

    fn invalid(&self, field: &str, message: impl Into<Message>) -> ConfigError {
        self.config.wrong(
            &format!("capabilities.{SECTION}.{}.{field}", self.name),
            message,
        )
    }
}

/// Returns the address, the login and whether to use TLS. An error never quotes the URL.
fn parse_url(
    url: &str,
    default_port: u16,
) -> Result<(Address, RedisConnectionInfo, bool), Message> {
    let malformed = || {
        Message::new("is not a Redis URL")
            .advise("write redis://USER@HOST:PORT/DATABASE, or rediss:// for TLS")
    };
    // These characters end the host part, so such a URL can even parse, with the user as its host.
    let login_and_rest = url.split_once("://").unwrap_or_default().1;
    if login_and_rest
        .split_once(['/', '?', '#'])
        .is_some_and(|(_, rest)| rest.contains('@') && !rest.contains("password="))
    {
        return Err(Message::new("has an unencoded /, ? or # in its password")
            .advise("write them as %2F, %3F and %23, or use password_secret"));
    }
    let url = mz_sink_config::parse_url(url).map_err(|_| malformed())?;
    let is_tls = match url.scheme() {
        "redis" | "valkey" => false,
        "rediss" | "valkeys" => true,
        _ => return Err(malformed()),
    };
    if url.query().is_some() || url.fragment().is_some() {
        return Err(Message::new("cannot have a query or a fragment").advise(
            "write redis://USER@HOST:PORT/DATABASE, and set password_secret for a password",
        ));
    }
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let host = url
        .host_str()
        .filter(|host| !host.is_empty())
        .ok_or_else(malformed)?;
    let address = Address {
        host: decode(host.trim_matches(['[', ']'])),
        port: url.port().unwrap_or(default_port),
    };
    let mut info = RedisConnectionInfo::default().set_skip_set_lib_name();
    match url.path().trim_matches('/') {
        "" => {}
        database => {
            info = info.set_db(
                database
                    .parse::<u32>()
                    .map_err(|_| "must have a database number as its path, or no path")?
                    .into(),
            )
        }
    }
    if !url.username().is_empty() {
        info = info.set_username(decode(url.username()));
    }
    if let Some(password) = url.password() {
        info = info.set_password(decode(password));
    }
    Ok((address, info, is_tls))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_redis_cli_reads_them() {
        let (address, info, is_tls) = parse_url("rediss://u%40x:p%23@[::1]:7/2", 1).expect("valid");
        assert_eq!(
            (address.host.as_str(), address.port, is_tls),
            ("::1", 7, true)
        );
        assert_eq!(
            (info.username(), info.password(), info.db()),
            (Some("u@x"), Some("p#"), 2)
        );
        let (address, info, _) = parse_url("valkey://:p@MyPrimary/", 1).expect("valid");
        assert_eq!(
            (address.to_string().as_str(), info.username()),
            ("MyPrimary:1", None)
        );
    }

    #[test]
    fn an_invalid_connection_is_refused_by_field_without_its_values() {
        for (settings, expected) in [
            ("timeout = '1s'", "main.url: is missing"),
            ("url = 'http://:hunter2@h'", "main.url: is not a Redis URL"),
            ("url = 'h:6379'", "main.url: is not a Redis URL"),
            ("url = 'redis://:hunter2@h/cache'", "database number"),
            ("url = 'redis://h?password=hunter2'", "cannot have a query"),
            ("url = 'redis://:a/hunter2@h'", "%2F"),
            ("url = 'redis://u:12#hunter2@h'", "%23"),
            ("url = 'redis://h'\ntimeout = '0s'", "main.timeout"),
            ("url = 'redis://h'\nca_file = 'ca.pem'", "rediss://"),
            ("url = 'rediss://h'\nca_file = 'ca.pem'", "main.ca_file: "),
            ("url = 'redis://h'\nsentinels = ['s:1']", "main.sentinels"),
            ("url = 'redis://h'\npassword = 'hunter2'", "password"),
        ] {
            let text = format!(
                "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 't'\n[capabilities.redis.main]\n{settings}"
            );
            let config =
                Config::parse(&text, "c.toml".as_ref(), |_| None).expect("a configuration");
            let error = endpoints(&config).err().expect(settings).to_string();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
