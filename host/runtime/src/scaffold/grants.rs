//! Derives grants from the URLs that are given on the command line.

use std::net::{IpAddr, ToSocketAddrs};

use mz_sink_config::{Config, Document};
use mz_sink_http::{AddressRules, HttpGrant, HttpPolicy, PolicyError, is_metadata, private_range};
use url::{Host, Url};

use super::bad_flag;
use crate::Failure;
use crate::escape::without_tokens;

/// A DNS resolver: returns the addresses of a host name, or an empty list if the lookup fails.
pub(super) type Resolve = fn(&str) -> Vec<IpAddr>;

pub(super) fn system_resolver(name: &str) -> Vec<IpAddr> {
    let found = (name, 0).to_socket_addrs().into_iter().flatten();
    found.map(|address| address.ip()).collect()
}

fn bad_grant(error: &PolicyError) -> Failure {
    bad_flag(error.message())
}

/// Checks that a URL can be granted.
pub(super) fn check_url(flag: &str, url: &str) -> Result<(), Failure> {
    HttpPolicy::parse(&[HttpGrant::to(url)], &[]).map_err(|mut error| {
        if let PolicyError::Entry { field, .. } = &mut error {
            *field = flag.into();
        }
        bad_grant(&error)
    })?;
    let address: IpAddr = match Url::parse(url).ok().as_ref().and_then(Url::host) {
        Some(Host::Ipv4(address)) => address.into(),
        Some(Host::Ipv6(address)) => address.into(),
        _ => return Ok(()),
    };
    if is_metadata(address) {
        let problem = format!("{flag}: {address} is a link-local or cloud metadata address");
        return Err(bad_flag(problem).advise("use another URL"));
    }
    Ok(())
}

/// Grants the private address ranges that URLs from the command line resolve to. `typed` pairs each
/// flag with its URL. Returns a note for each host name that does not resolve.
pub(super) fn grant_private_ranges(
    document: &mut Document,
    config: &Config,
    typed: &[(&str, &String)],
    resolve: Resolve,
) -> Result<Vec<String>, Failure> {
    let rules = AddressRules::parse("", &[], &config.grants.nat64);
    let rules = rules.map_err(|error| bad_grant(&error))?;
    let mut notes = Vec::new();
    for (flag, url) in typed {
        let grants = &config.grants.http;
        let index = grants.iter().rposition(|grant| grant.url == **url);
        let index = index.filter(|index| grants[*index].private.is_empty());
        let url = Url::parse(url).ok();
        let name = url.as_ref().and_then(Url::domain);
        let Some((index, name)) = index.zip(name.filter(|name| *name != "localhost")) else {
            continue;
        };
        let addresses = resolve(name);
        let mut ranges: Vec<_> = addresses
            .iter()
            .copied()
            .filter_map(private_range)
            .collect();
        ranges.sort();
        ranges.dedup();
        if !ranges.is_empty() {
            let key = ["grants", "http", &index.to_string(), "private"];
            document.set(flag, &key, ranges.into()).map_err(bad_flag)?;
        } else if addresses.is_empty() {
            notes.push(format!(
                "note     {name} does not resolve now, so no private range is granted for it"
            ));
        } else if !addresses.iter().any(|address| rules.allow(*address)) {
            let address = addresses[0];
            let resolves = format!("{flag}: {name} resolves to {address}");
            return Err(if is_metadata(address) {
                bad_flag(format!(
                    "{resolves}, a link-local or cloud metadata address"
                ))
                .advise("use another URL")
            } else {
                bad_flag(format!("{resolves}, which is not granted automatically")).advise(format!(
                    "to allow it, pass --set 'grants.http[{index}].private=[\"{address}\"]'"
                ))
            });
        }
    }
    Ok(notes)
}

/// Returns one line for each server that the sink can reach, and for each secret that it can send.
pub(super) fn summary(config: &Config) -> Vec<String> {
    let http = config.grants.http.iter().map(|grant| {
        let methods = grant
            .methods
            .as_ref()
            .map(|methods| methods.join(", ") + " ");
        let mut line = methods.unwrap_or_default() + &without_tokens(&grant.url.to_string());
        for (label, values) in [
            ("headers", &grant.headers),
            ("private range", &grant.private),
        ] {
            if !values.is_empty() {
                line += &format!(" ({label} {})", values.join(", "));
            }
        }
        line
    });
    let grants = config.target_addresses().into_values().chain(http);
    let secrets = config.secret_sources.iter().filter_map(|(name, secret)| {
        let hosts = secret
            .hosts
            .as_ref()?
            .iter()
            .map(|host| without_tokens(host));
        let hosts = Vec::from_iter(hosts).join(", ");
        Some(format!("secret   {name}, sent only to {hosts}"))
    });
    grants
        .map(|grant| format!("grant    {grant}"))
        .chain(secrets)
        .collect()
}
