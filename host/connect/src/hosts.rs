//! The servers that a URL lists. Each gets its own attempt and time limit.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use tokio_postgres::Config;
use tokio_postgres::config::{Host, LoadBalanceHosts};

/// One entry of the lists `host`, `hostaddr` and `port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub(crate) host: Host,
    /// Used instead of resolving `host`, which then only names the certificate.
    pub(crate) address: Option<IpAddr>,
    pub(crate) port: u16,
}

impl Server {
    /// The entry at `index`, if there is such a host.
    pub(crate) fn at(config: &Config, index: usize) -> Option<Self> {
        let ports = config.get_ports();
        let port = ports.get(index).or(ports.first());
        Some(Self {
            host: config.get_hosts().get(index)?.clone(),
            address: config.get_hostaddrs().get(index).copied(),
            port: port.copied().unwrap_or(crate::DEFAULT_PORT),
        })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = self.port;
        match &self.host {
            Host::Tcp(host) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Host::Tcp(host) => write!(f, "{host}:{port}"),
            Host::Unix(path) => write!(f, "{}:{port}", path.display()),
        }
    }
}

/// The servers in the order in which to try them. Returns an error if the lists do not match.
pub(crate) fn servers(config: &Config) -> Result<Vec<Server>, &'static str> {
    let count = config.get_hosts().len();
    if ![0, 1, count].contains(&config.get_ports().len()) {
        return Err("invalid number of ports");
    }
    if ![0, count].contains(&config.get_hostaddrs().len()) {
        return Err("the number of hosts is different from the number of hostaddrs");
    }
    let mut order: Vec<_> = (0..count).collect();
    if config.get_load_balance_hosts() == LoadBalanceHosts::Random {
        let random = RandomState::new();
        order.sort_by_key(|index| random.hash_one(index));
    }
    let servers = order.into_iter().map(|index| Server::at(config, index));
    Ok(servers.flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_are_paired_or_refused() {
        let listed = |settings: &str| {
            let servers = servers(&settings.parse().expect("valid settings"))?;
            let shown = servers
                .iter()
                .map(|server| format!("{server} {:?}", server.address));
            Ok::<_, &str>(shown.collect::<Vec<_>>().join(", "))
        };
        assert_eq!(
            listed("host=a,b port=1,2 hostaddr=::1,::2").as_deref(),
            Ok("a:1 Some(::1), b:2 Some(::2)")
        );
        assert_eq!(
            listed("host=a,b port=1").as_deref(),
            Ok("a:1 None, b:1 None")
        );
        assert!(listed("host=a,b port=1,2,3").is_err());
        assert!(listed("host=a,b hostaddr=::1").is_err());
    }
}
