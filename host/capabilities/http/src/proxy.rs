//! The operator's egress proxy.

use mz_sink_config::{Config, ConfigError};
use mz_sink_message::Message;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use url::{Host, Url};

use super::config_error::PolicyError;

/// An HTTP proxy. Requests to `https` servers pass through it in a `CONNECT` tunnel.
#[derive(Clone)]
pub struct EgressProxy {
    url: Url,
    bypass: Vec<Host>,
}

/// Leaves out the URL, which may hold a password.
impl std::fmt::Debug for EgressProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EgressProxy").finish_non_exhaustive()
    }
}

impl EgressProxy {
    /// Parses `grants.proxy`. `login` is a user name and a password. The hosts in `bypass` and their
    /// subdomains are reached directly.
    ///
    /// # Errors
    /// [`PolicyError`] naming the setting.
    pub fn new(
        url: &str,
        login: Option<(&str, &str)>,
        bypass: &[String],
    ) -> Result<Self, PolicyError> {
        let invalid_url = || PolicyError::Setting {
            field: "grants.proxy.url".into(),
            reason: Message::new("must have the form \"http://host:port\"")
                .advise("for authentication, set username and password_secret"),
        };
        let mut url = mz_sink_config::parse_url(url).map_err(|_| invalid_url())?;
        if url.scheme() != "http" || url.as_str() != url.origin().ascii_serialization() + "/" {
            return Err(invalid_url());
        }
        if let Some((username, password)) = login {
            let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
            url.set_username(&encode(username))
                .map_err(|()| invalid_url())?;
            url.set_password(Some(&encode(password)))
                .map_err(|()| invalid_url())?;
        }
        let bypass = bypass.iter().map(|entry| {
            let host = Host::parse(entry.trim_start_matches(['*', '.']));
            host.map_err(|_| PolicyError::Setting {
                field: "grants.proxy.bypass".into(),
                reason: Message::new(format!("{entry:?} is not a host"))
                    .advise("write it without a scheme, port or range"),
            })
        });
        Ok(Self {
            url,
            bypass: bypass.collect::<Result<_, _>>()?,
        })
    }

    /// The URL of the proxy, with its password.
    pub fn url(&self) -> &Url {
        &self.url
    }

    /// Whether requests to this host use the proxy. Loopback hosts never do: there they would mean the
    /// proxy's own machine.
    pub fn applies_to(&self, host: &Host) -> bool {
        let is_loopback = match host {
            Host::Domain(name) => name == "localhost",
            Host::Ipv4(address) => address.is_loopback(),
            Host::Ipv6(address) => address.is_loopback(),
        };
        let is_below = |parent: &Host| format!(".{host}").ends_with(&format!(".{parent}"));
        !is_loopback && !self.bypass.iter().any(is_below)
    }
}

/// The egress proxy, if there is one. Reads its password.
///
/// # Errors
/// When its settings or its password cannot be used.
pub fn proxy(config: &Config) -> Result<Option<EgressProxy>, ConfigError> {
    let Some(proxy) = &config.grants.proxy else {
        return Ok(None);
    };
    let password = proxy
        .password_secret
        .as_ref()
        .map(|name| config.secret(name));
    let password = password.transpose()?;
    let login = proxy.username.as_deref().zip(password.as_deref());
    EgressProxy::new(&proxy.url, login, &proxy.bypass)
        .map(Some)
        .map_err(|error| config.refused(error.message()))
}
