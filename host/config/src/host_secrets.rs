//! Finds the secrets that only the host may use.

use std::collections::{BTreeMap, BTreeSet};

use super::capabilities::CapabilitySections;
use super::grants::Grants;
use super::identity::IdentityRule;
use super::postgres::PostgresConnection;
use super::registry::Registry;
use super::signing::SigningRule;

/// The secrets that the host uses itself. A sink cannot send them over HTTP.
pub(super) fn of_host<'a>(
    postgres: &'a BTreeMap<String, PostgresConnection>,
    signing: &'a BTreeMap<String, SigningRule>,
    identities: &'a BTreeMap<String, IdentityRule>,
    registries: &'a BTreeMap<String, Registry>,
    grants: &'a Grants,
    capabilities: &'a CapabilitySections,
) -> BTreeSet<&'a String> {
    let postgres = postgres.values().flat_map(PostgresConnection::secrets);
    let signing = signing.values().flat_map(SigningRule::secrets);
    let registries = registries.values();
    let registries = registries.filter_map(|registry| registry.password_secret.as_ref());
    let others = postgres.chain(signing).map(|(_, name)| name);
    let proxy = grants.proxy.iter().flat_map(|proxy| &proxy.password_secret);
    let capabilities = capabilities.secrets().into_iter().map(|(_, name)| name);
    others
        .chain(identities.values().filter_map(IdentityRule::secret))
        .chain(capabilities)
        .chain(registries)
        .chain(proxy)
        .collect()
}
