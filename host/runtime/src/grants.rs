//! Checks, without connecting, that a sink's grants cover the targets in its settings.
//!
//! The sandbox enforces grants, but an idle sink may make no request for days. This check finds the
//! denial when the sink is deployed instead. It reports only what is certain from the settings.

mod requirements;

use mz_sink_config::Config;
use mz_sink_config::parse_url;
use mz_sink_http::{HttpClient, HttpError, Request};
use mz_sink_message::{Finding, Level, Message, fill, text};
use mz_sink_postgres::PostgresClient;
use mz_sink_redis::RedisClient;
use mz_sink_sandbox::budget::Budget;
use mz_sink_sandbox::{Capability, SetupError};

use crate::Deployment;
use crate::capabilities::CAPABILITIES;
pub(crate) use requirements::builtin;
use requirements::{HttpAccess, Requirement, Target};

/// Stands in for every secret. It is Base64, as some signing rules require.
const PLACEHOLDER: &str = "c3RhbmQtaW4gZm9yIGEgc2VjcmV0IG9mIHNpbmtz";

/// Reports each target that the settings name but the grants deny: as an error if every row needs
/// the target, and otherwise as a warning. An import without a grant gets the level `doubt`, unless
/// the schema lists it in `mz:optional-capabilities`.
pub(crate) fn check(deployment: &Deployment, doubt: Level) -> Vec<Finding> {
    let config = &deployment.config;
    let inspection = &deployment.inspection;
    let required = requirements::imports(&inspection.declaration, &inspection.imports);
    let required = CAPABILITIES.check_grants(config, &required);
    let mut found = CAPABILITIES.check_grants(config, &inspection.imports);
    found.retain(|finding| match finding.level {
        Level::Error => required.contains(finding),
        // A tenant's sinks share its grants, so one that this sink does not use is no problem.
        level => level == Level::Ok || !config.is_served(),
    });
    for finding in &mut found {
        finding.level = finding.level.min(doubt);
    }
    found.extend(findings(config, requirements::of(deployment)));
    found
}

/// Returns the targets that the settings name, each as its URL (`None` for a database) and the
/// severity of failing to reach it.
pub(crate) fn targets(deployment: &Deployment) -> Vec<(Option<String>, Level)> {
    let target = |requirement: Requirement| match requirement.target {
        Target::Http(access) => (Some(access.url), requirement.level),
        Target::Postgres(_) | Target::Redis(_) => (None, requirement.level),
    };
    requirements::of(deployment)
        .into_iter()
        .map(target)
        .collect()
}

/// Builds a client that judges requests like the sink's own, without reading secrets or certificates.
fn offline_client(mut config: Config) -> Result<HttpClient, SetupError> {
    for source in config.secret_sources.values_mut() {
        source.env = Some(String::new());
        source.file = None;
        source.command = None;
    }
    for grant in &mut config.grants.http {
        grant.ca_file = None;
        grant.client_cert_file = None;
        grant.client_key_file = None;
    }
    HttpClient::configure(&config.with_placeholder_secrets(PLACEHOLDER))
}

fn findings(config: &Config, requirements: Vec<Requirement>) -> Vec<Finding> {
    let client = match offline_client(config.clone()) {
        Ok(client) => client,
        Err(error) => return vec![Finding::new("config", "", Level::Error, error.message())],
    };
    let findings = requirements.into_iter().filter_map(|requirement| {
        let denial = match &requirement.target {
            Target::Postgres(name) => missing_connection::<PostgresClient>(config, name),
            Target::Redis(name) => missing_connection::<RedisClient>(config, name),
            Target::Http(access) => http_denial(config, &client, access),
        }?;
        let text = denial.after(format!("sink.{}: ", requirement.setting));
        Some(Finding::new("grants", "", requirement.level, text))
    });
    findings.collect()
}

fn missing_connection<C: Capability>(config: &Config, name: &str) -> Option<Message> {
    let granted = C::granted(config);
    let remedy = match &granted[..] {
        _ if granted.iter().any(|granted| granted == name) => return None,
        [] => C::not_granted().remedy().to_vec(),
        names => fill("use one of {}", [text(names.join(", "))]),
    };
    let kind = C::NAME;
    Some(
        Message::new(format!(
            "the {kind} connection {name:?} is not granted to this sink"
        ))
        .advise_parts(remedy),
    )
}

fn http_denial(config: &Config, client: &HttpClient, access: &HttpAccess) -> Option<Message> {
    let url = parse_url(&access.url).ok()?;
    let mut urls = vec![url.clone()];
    let mut headers = access.headers.clone();
    if access.is_prefix {
        let grants = config.grants.http.iter();
        let grants = grants.filter_map(|grant| parse_url(&grant.url).ok());
        urls.extend(grants.filter(|grant| grant.as_str().starts_with(url.as_str())));
        // Do not check headers that use a defined secret or signing rule. Only a prefix of the URL
        // is known, and such a credential may be restricted to a longer path.
        let secrets = config
            .secret_sources
            .keys()
            .map(|name| format!("{{{{secret:{name}}}}}"));
        let rules = config
            .signing
            .keys
            .keys()
            .chain(config.signing.identities.keys());
        let rules = rules.map(|name| format!("{{{{sign:{name}}}}}"));
        let defined: Vec<_> = secrets.chain(rules).collect();
        headers.retain(|(_, value)| {
            !defined
                .iter()
                .any(|placeholder| value.contains(placeholder))
        });
    }
    let budget = Budget::new(usize::MAX, Default::default());
    let denials = urls.into_iter().map(|url| {
        let request = Request {
            method: access.method.clone(),
            url: url.into(),
            headers: headers.clone(),
            body: Vec::new(),
            timeout_ms: None,
        };
        match client.check(request, &budget) {
            Err(HttpError::Denied(denial)) => Some(denial.text),
            _ => None,
        }
    });
    denials.collect::<Option<Vec<_>>>()?.pop()
}

#[cfg(test)]
mod tests;
