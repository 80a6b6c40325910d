//! Splits a configuration with several hosts, so that each gets its own attempt and time limit.

use std::hash::{BuildHasher, RandomState};

use tokio_postgres::Config;
use tokio_postgres::config::{Host, LoadBalanceHosts};

/// A configuration for each host, in the order in which to try them. `None` if there is only one, or
/// if the lists do not match, which the library reports.
pub(crate) fn split(config: &Config) -> Option<Vec<Config>> {
    let count = config.get_hosts().len();
    let is_valid = [0, 1, count].contains(&config.get_ports().len())
        && [0, count].contains(&config.get_hostaddrs().len());
    if count < 2 || !is_valid {
        return None;
    }
    let mut order: Vec<_> = (0..count).collect();
    if config.get_load_balance_hosts() == LoadBalanceHosts::Random {
        let random = RandomState::new();
        order.sort_by_key(|index| random.hash_one(index));
    }
    Some(order.into_iter().map(|index| only(config, index)).collect())
}

/// The library cannot remove a host, so this copies everything else.
fn only(all: &Config, index: usize) -> Config {
    let mut one = Config::new();
    match &all.get_hosts()[index] {
        Host::Tcp(host) => one.host(host),
        Host::Unix(path) => one.host_path(path),
    };
    let ports = all.get_ports();
    if let Some(port) = ports.get(index).or(ports.first()) {
        one.port(*port);
    }
    if let Some(address) = all.get_hostaddrs().get(index) {
        one.hostaddr(*address);
    }
    all.get_user().map(|it| one.user(it));
    all.get_password().map(|it| one.password(it));
    all.get_dbname().map(|it| one.dbname(it));
    all.get_options().map(|it| one.options(it));
    all.get_application_name()
        .map(|it| one.application_name(it));
    all.get_connect_timeout().map(|it| one.connect_timeout(*it));
    all.get_tcp_user_timeout()
        .map(|it| one.tcp_user_timeout(*it));
    all.get_keepalives_interval()
        .map(|it| one.keepalives_interval(it));
    all.get_keepalives_retries()
        .map(|it| one.keepalives_retries(it));
    one.keepalives(all.get_keepalives())
        .keepalives_idle(all.get_keepalives_idle())
        .ssl_mode(all.get_ssl_mode())
        .ssl_negotiation(all.get_ssl_negotiation())
        .channel_binding(all.get_channel_binding())
        .target_session_attrs(all.get_target_session_attrs())
        .load_balance_hosts(all.get_load_balance_hosts());
    one
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_keeps_every_other_setting() {
        let config = |hosts: &str| {
            let settings = "user=u password=p dbname=d options=o application_name=a sslmode=require \
                sslnegotiation=direct connect_timeout=1 tcp_user_timeout=2 keepalives=0 \
                keepalives_idle=3 keepalives_interval=4 keepalives_retries=5 \
                channel_binding=require target_session_attrs=read-write";
            format!("{hosts} {settings}").parse::<Config>().unwrap()
        };
        let each = ["host=a port=1 hostaddr=::1", "host=b port=2 hostaddr=::2"];
        let both = config("host=a,b port=1,2 hostaddr=::1,::2");
        assert_eq!(split(&both), Some(each.map(config).to_vec()));
        assert_eq!(split(&config("host=a,b port=1,2,3")), None);
    }
}
