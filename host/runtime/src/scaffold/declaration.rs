//! Reads what a custom component declares about itself, in order to derive a configuration for it.
//!
//! The declarations are untrusted. They select a key in `[sink]`, a part of the sink id, and
//! whether the host keeps the checkpoint. No declared string becomes a value, so none is expanded
//! or granted.

use mz_sink_builtins::Protocol;
use mz_sink_core::declaration::DESTINATION;
use mz_sink_core::types::Guarantee;
use mz_sink_http::HttpClient;
use mz_sink_postgres::PostgresClient;
use mz_sink_redis::RedisClient;
use mz_sink_sandbox::{Capability, Inspection};
use serde_json::Value;

use super::bad_flag;
use crate::Failure;
use crate::escape::one_line;
use crate::spec::is_leased;

#[derive(Default)]
pub(super) struct TargetSetting {
    pub(super) name: String,
    /// The setting that `--to` fills: with the URL for HTTP, or with the connection's name for a
    /// database.
    pub(super) setting: Option<String>,
    pub(super) is_leased: bool,
    pub(super) sends_events: bool,
}

impl TargetSetting {
    /// Reads the component's declarations. Returns an error if the component cannot write to a
    /// target with this protocol.
    pub(super) fn read(inspection: &Inspection, protocol: Protocol) -> Result<Self, Failure> {
        let setting = setting(inspection, protocol)?;
        let expected = expected_protocol(inspection);
        if protocol != expected && (setting.is_none() || !imports(inspection, protocol)) {
            let problem = "--to is a kind of URL that this component does not take";
            let example = expected.example();
            return Err(bad_flag(problem).advise(format!("for example, --to {example}")));
        }
        Ok(Self {
            name: inspection.name.clone(),
            setting,
            is_leased: is_leased(inspection),
            sends_events: inspection.guarantee == Guarantee::AtLeastOnce,
        })
    }
}

pub(super) fn imports(inspection: &Inspection, protocol: Protocol) -> bool {
    inspection.imports.iter().any(|import| match protocol {
        Protocol::Http => HttpClient::provides(import),
        Protocol::Postgres => PostgresClient::provides(import),
        Protocol::Redis => RedisClient::provides(import),
    })
}

/// Guesses the protocol of the component's target from its imports and settings.
pub(super) fn expected_protocol(inspection: &Inspection) -> Protocol {
    let all = [Protocol::Http, Protocol::Postgres, Protocol::Redis];
    let imported = all
        .into_iter()
        .filter(|protocol| imports(inspection, *protocol));
    let best =
        imported.min_by_key(|protocol| !matches!(setting(inspection, *protocol), Ok(Some(_))));
    best.unwrap_or(Protocol::Http)
}

fn setting(inspection: &Inspection, protocol: Protocol) -> Result<Option<String>, Failure> {
    let schema: Value = serde_json::from_str(&inspection.config_schema).unwrap_or_default();
    let settings = &inspection.declaration.settings;
    let names = || {
        let all = settings.keys().map(String::as_str);
        all.filter(|name| one_line(name) == *name)
    };
    let grant = |name: &str| {
        let grant = settings.get(name)?.grant.as_ref()?;
        Some(match grant.as_str() {
            Some("postgres") => Protocol::Postgres,
            Some("redis") => Protocol::Redis,
            _ => Protocol::Http,
        })
    };
    let named = |expected: &str| names().find(|name| *name == expected);
    let granted = names().find(|name| grant(name) == Some(protocol));
    let marked: Vec<_> = names()
        .filter(|name| settings[*name].is_destination)
        .collect();
    let is_unspecified = names().next().is_none() && schema["additionalProperties"] != false;
    let found = match marked[..] {
        [name] => Some(name),
        [] if is_unspecified => Some("url"),
        [] if protocol == Protocol::Http => named("url").or(granted),
        [] => granted.or(named("connection")).or(named("url")),
        _ => {
            let problem = "the component marks several settings for --to";
            let remedy = format!("keep one {DESTINATION} in its schema");
            return Err(Failure::usage("component", problem).advise(remedy));
        }
    };
    let fitting = found.filter(|name| grant(name).is_none_or(|declared| declared == protocol));
    Ok(fitting.map(String::from))
}
