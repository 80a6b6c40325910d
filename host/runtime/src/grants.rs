//! Checks, without connecting, that a sink's grants cover the targets in its settings. Internal.
//!
//! The sandbox enforces grants, but an idle sink may make no request for days. This check finds the
//! denial when the sink is deployed instead. It reports only what is certain from the settings.

mod requirements;

use mz_sink_config::Config;
use mz_sink_http::{HttpClient, HttpError, Request};
use mz_sink_message::Message;
use mz_sink_postgres::PostgresClient;
use mz_sink_preflight::{Finding, Level};
use mz_sink_redis::RedisClient;
use mz_sink_sandbox::Capability;
use mz_sink_sandbox::budget::Budget;
use url::Url;

use crate::capabilities::CAPABILITIES;
use crate::{Deployment, Failure, Worker};
use requirements::{HttpAccess, Requirement, Target};

/// Reports each target that the settings name but the grants deny: as an error if every row needs
/// the target, and as a warning if only some rows do.
pub(crate) fn check(deployment: &Deployment) -> Vec<Finding> {
    findings(&deployment.config, None, requirements::of(deployment))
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

/// Runs [`check`] for a prepared worker, reusing its HTTP client so that the secrets are not read
/// again.
pub fn check_worker(worker: &mut Worker) -> Vec<Finding> {
    let client = worker.http_client();
    let deployment = worker.deployment();
    findings(&deployment.config, client, requirements::of(deployment))
}

/// Compares the component's imports with its grants. A capability that its schema lists in
/// `mz:optional-capabilities` need not be granted.
pub fn check_imports(deployment: &Deployment) -> Vec<Finding> {
    let (config, inspection) = (&deployment.config, &deployment.inspection);
    let required = requirements::imports(&inspection.config_schema, &inspection.imports);
    let required = CAPABILITIES.check_grants(config, &required);
    let is_required = |finding: &Finding| {
        required
            .iter()
            .any(|other| other.message == finding.message)
    };
    let mut findings = CAPABILITIES.check_grants(config, &inspection.imports);
    findings.retain(|finding| finding.level != Level::Error || is_required(finding));
    findings
}

/// Rejects a sink whose grants would keep it from delivering any row.
///
/// # Errors
/// Returns the first error of [`check_worker`].
#[allow(clippy::disallowed_methods, reason = "released `Finding`")]
pub fn require(worker: &mut Worker) -> Result<(), Failure> {
    let mut findings = check_worker(worker).into_iter();
    let Some(finding) = findings.find(|finding| finding.level == Level::Error) else {
        return Ok(());
    };
    let remedy = finding.remedy.map(|remedy| format!("; {remedy}"));
    let text = finding.message + &remedy.unwrap_or_default();
    Err(Failure::usage_with("grants", Message::parse(&text)))
}

fn findings(
    config: &Config,
    client: Option<HttpClient>,
    requirements: Vec<Requirement>,
) -> Vec<Finding> {
    let mut client = client.map(Some);
    let findings = requirements.into_iter().filter_map(|requirement| {
        let denial = match &requirement.target {
            Target::Postgres(name) => missing_connection::<PostgresClient>(config, name),
            Target::Redis(name) => missing_connection::<RedisClient>(config, name),
            Target::Http(access) => {
                // Skip the requirement if the client cannot be built: other checks report invalid
                // grants and secrets.
                let client = client.get_or_insert_with(|| HttpClient::configure(config).ok());
                http_denial(config, client.as_ref()?, access)
            }
        }?;
        let text = format!("sink.{}: {denial}", requirement.setting);
        Some(Finding::bad("grants", "", requirement.level, text))
    });
    findings.collect()
}

fn missing_connection<C: Capability>(config: &Config, name: &str) -> Option<String> {
    let granted = C::granted(config);
    let remedy = match &granted[..] {
        _ if granted.iter().any(|granted| granted == name) => return None,
        [] => C::NOT_GRANTED.split_once("; ").unwrap_or_default().1.into(),
        names => format!("use one of {}", names.join(", ")),
    };
    let kind = C::NAME;
    Some(format!(
        "the {kind} connection {name:?} is not granted to this sink; {remedy}"
    ))
}

fn http_denial(config: &Config, client: &HttpClient, access: &HttpAccess) -> Option<String> {
    let url = Url::parse(&access.url).ok()?;
    let (mut urls, mut headers) = (vec![url.clone()], access.headers.clone());
    if access.is_prefix {
        let grants = config.grants.http.iter();
        let grants = grants.filter_map(|grant| Url::parse(&grant.url).ok());
        urls.extend(grants.filter(|grant| grant.as_str().starts_with(url.as_str())));
        // Do not check headers that use a defined secret or signing rule. Only a prefix of the URL
        // is known, and such a credential may be restricted to a longer path.
        let secrets = config
            .secret_sources
            .keys()
            .map(|name| format!("{{{{secret:{name}}}}}"));
        let rules = config.signing.keys().chain(config.identity_rules().keys());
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
