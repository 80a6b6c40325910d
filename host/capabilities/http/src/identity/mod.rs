//! Short-lived credentials from a cloud identity, for signing rules.
//!
//! ```text
//!   exchange ──> cache: single flight, refresh, backoff ──> provider: the protocol (reqsign)
//!      │                                                       │
//!      └──> keyring: masks the token before it is sent         └──> transport: one endpoint
//! ```
//!
//! The libraries get no environment, files or commands, and can send only to the rule's endpoint. That
//! endpoint has its own connection, so naming it grants nothing to the sink.

mod cache;
mod key;
mod provider;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;

use futures::FutureExt as _;
use mz_sink_config::{Cloud, Config, ConfigError, IdentityRule};
use mz_sink_message::{Finding, Level, Message};

use crate::config_error::PolicyError;
use crate::proxy::EgressProxy;
use crate::signing::SigningRule;
pub(crate) use cache::TokenCache;
use provider::Provider;

/// Builds the rule `name` without contacting its endpoint. `key` is the value of its secret.
///
/// In an emulated run, the rule signs with a placeholder and never obtains credentials.
pub(crate) fn rule(
    config: &Config,
    (name, settings): (&str, &IdentityRule),
    key: Option<&str>,
    proxy: Option<&EgressProxy>,
) -> Result<SigningRule, ConfigError> {
    let invalid = |(field, reason)| {
        let field = format!("signing.{name}.{field}");
        config.refused(PolicyError::Setting { field, reason }.message())
    };
    if is_granted(config, &settings.cloud) {
        let reason =
            Message::new("is in grants.http, so the sink could obtain the credentials itself")
                .advise("remove that grant, which the identity does not need");
        return Err(invalid(("identity.url", reason)));
    }
    let placeholder = provider::placeholder(&settings.cloud).map_err(invalid)?;
    let cache = if config.is_emulated() {
        None
    } else {
        let provider = Provider::new(&settings.cloud, &config.sink_id, key, proxy);
        let provider = Arc::new(provider.map_err(invalid)?);
        let fetch = move || {
            let provider = provider.clone();
            async move { provider.fetch().await }.boxed()
        };
        Some(TokenCache::new(name, Box::new(fetch)))
    };
    SigningRule::with_identity(name, &settings.hosts, placeholder, cache)
        .map_err(|error| config.refused(error.message()))
}

/// Obtains credentials for each rule that has an identity.
pub(crate) async fn check(config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, settings) in &config.signing.identities {
        findings.push(match obtain(config, name, settings).await {
            Ok(()) => Finding::ok("identity", name, "credentials were obtained"),
            Err(error) => Finding::new("identity", name, Level::Error, error),
        });
    }
    findings
}

async fn obtain(config: &Config, name: &str, settings: &IdentityRule) -> Result<(), Message> {
    let build = || {
        let key = settings.secret().map(|secret| config.secret(secret));
        let key = key.transpose()?;
        let proxy = crate::proxy::proxy(config)?;
        rule(config, (name, settings), key.as_deref(), proxy.as_ref())
    };
    let rule = build().map_err(|error| error.to_string())?;
    match rule.identity() {
        Some(cache) => cache.get().await.map(drop),
        None => Ok(()),
    }
}

/// Whether the sink can reach an endpoint that trusts callers for their network position.
fn is_granted(config: &Config, cloud: &Cloud) -> bool {
    provider::local_endpoint(cloud).is_some_and(|endpoint| {
        let mut grants = config.grants.http.iter();
        grants.any(|grant| {
            mz_sink_config::parse_url(&grant.url).is_ok_and(|url| url.origin() == endpoint.origin())
        })
    })
}
