//! Checks that a sink's HTTP servers are reachable. Opening the sink does not prove that, because
//! `open` may send no request.

use mz_sink_config::parse_url;
use mz_sink_http::{Handshake, HttpClient};
use mz_sink_message::{Finding, Level};
use mz_sink_sandbox::Capability as _;
use serde_json::Value;
use url::Url;

use super::report::{Report, severity};
use crate::deployment::Deployment;
use crate::failure::Failure;

const CHECK: &str = "http";

pub(super) async fn check(
    deployment: &Deployment,
    client: &HttpClient,
    report: &mut Report,
) -> Result<(), Failure> {
    let config = &deployment.config;
    let imports = &deployment.inspection.imports;
    if !imports.iter().any(|import| HttpClient::provides(import)) {
        return Ok(());
    }
    let grants = config.grants.http.iter();
    let mut granted: Vec<_> = grants.filter_map(|grant| server(&grant.url)).collect();
    granted.sort();
    granted.dedup();
    let declared = crate::grants::targets(deployment);
    let needed = needed(&declared, &config.sink, &granted, config.is_served());
    for (url, level) in &needed {
        let subject = url.origin().ascii_serialization();
        let ok = |done| {
            let text = format!("{done}, which does not test paths or credentials");
            Finding::ok(CHECK, &subject, text)
        };
        report.add(match client.handshake(url).await {
            Ok(Handshake::Tcp) => ok("connected"),
            Ok(Handshake::Tls) => ok("completed the TLS handshake"),
            Ok(Handshake::ProxyOnly) => {
                let why =
                    "the proxy is reachable, but only a request can test the server behind it";
                Finding::skipped(CHECK, &subject, why)
            }
            Err(text) => Finding::new(CHECK, &subject, *level, text),
        })?;
    }
    granted.retain(|url| needed.iter().all(|(other, _)| other != url));
    let why = "not contacted, because no setting of the sink names it";
    let skipped = |url: &Url| Finding::skipped(CHECK, &url.origin().ascii_serialization(), why);
    report.extend(granted.iter().map(skipped))
}

/// Returns the servers to connect to, each with the severity of a failed connection. `is_shared`
/// means that all sinks of a tenant share the grants. A grant then does not prove that this sink
/// needs the server.
fn needed(
    declared: &[(Option<String>, Level)],
    settings: &Value,
    granted: &[Url],
    is_shared: bool,
) -> Vec<(Url, Level)> {
    let knows_target = declared.iter().any(|(_, level)| *level == Level::Error);
    let declared = declared.iter();
    let declared = declared.filter_map(|(url, level)| Some((server(url.as_ref()?)?, *level)));
    let named = servers_in(settings).into_iter();
    let mut needed: Vec<_> = declared
        .chain(named.map(|url| (url, severity(!knows_target))))
        .collect();
    // Servers without a grant are left out here, because the grants check reports them.
    needed.retain(|(url, _)| granted.contains(url));
    needed.sort_by_key(|(url, level)| (url.clone(), *level != Level::Error));
    needed.dedup_by_key(|(url, _)| url.clone());
    if knows_target || !needed.is_empty() {
        return needed;
    }
    // At this point, any server in the `url` setting has no grant. Return it anyway, so that the
    // connection attempt reports the denial.
    if let Some(url) = settings["url"].as_str().and_then(server) {
        return vec![(url, Level::Error)];
    }
    let level = severity(granted.len() == 1 && !is_shared);
    granted.iter().map(|url| (url.clone(), level)).collect()
}

fn servers_in(setting: &Value) -> Vec<Url> {
    match setting {
        Value::String(text) => server(text).into_iter().collect(),
        Value::Array(items) => items.iter().flat_map(servers_in).collect(),
        Value::Object(table) => table.values().flat_map(servers_in).collect(),
        _ => Vec::new(),
    }
}

/// Returns the origin of `url`, or `None` if the URL is invalid or its host is a template.
pub(crate) fn server(url: &str) -> Option<Url> {
    let origin = parse_url(url).ok()?.origin().ascii_serialization();
    if origin.contains('{') {
        None
    } else {
        parse_url(&origin).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_server_that_every_row_needs_is_an_error() {
        let a = "http://a.test/x";
        let b = "http://b.test/y";
        let main = || (Some(a.to_owned()), Level::Error);
        let optional = |url: &str| (Some(url.to_owned()), Level::Warning);
        let template = json!({ "url": "http://{{row.host}}/" });
        for (declared, settings, granted, expected) in [
            (vec![optional(a), main()], json!({}), vec![a, b], "a Error"),
            (
                vec![main(), optional(b)],
                json!({}),
                vec![a, b],
                "a Error, b Warning",
            ),
            (vec![main()], json!({ "url": a }), vec![b], ""),
            (vec![(None, Level::Error)], json!({}), vec![a], ""),
            (
                vec![],
                json!({ "nodes": [{ "at": b }] }),
                vec![a, b],
                "b Error",
            ),
            (vec![], json!({ "url": a }), vec![b], "a Error"),
            (vec![], json!({}), vec![a], "a Error"),
            (vec![], template, vec![a, b], "a Warning, b Warning"),
        ] {
            let granted: Vec<_> = granted.into_iter().filter_map(server).collect();
            let found = needed(&declared, &settings, &granted, false).into_iter();
            let found = found.map(|(url, level)| format!("{} {level:?}", &url.authority()[..1]));
            assert_eq!(found.collect::<Vec<_>>().join(", "), expected, "{settings}");
        }
    }
}
