//! What `check` reports about the servers that the sink may use.

use std::sync::Arc;

use mz_sink_config::Config;
use mz_sink_message::{Finding, Level, Message};
use mz_sink_sandbox::budget::Budget;

use crate::cluster::CLUSTER_ACL;
use crate::config::{self, Endpoint};
use crate::reply;
use crate::session::Session;

const CHECK: &str = "redis";

/// For the replies to INFO and CLUSTER SLOTS.
const BUDGET_BYTES: usize = 64 << 20;

/// Connects to every configured server.
pub(crate) async fn servers(config: &Config) -> Vec<Finding> {
    let endpoints = match config::endpoints(config) {
        Ok(endpoints) => endpoints,
        Err(error) => return vec![Finding::new(CHECK, "", Level::Error, error.message())],
    };
    let mut findings = Vec::new();
    for (name, endpoint) in endpoints {
        let budget = Budget::new(BUDGET_BYTES, Arc::default());
        let replies = async {
            let mut session = Session::connect(&endpoint, &budget).await?;
            let replies = session.info().await?;
            let topology = match session {
                Session::Cluster(_) => format!("a cluster of {} primaries", replies.len()),
                _ if session.is_sharded(&endpoint).await? => "sharded behind a proxy".into(),
                _ => "one primary".into(),
            };
            Ok::<_, Message>((topology, replies))
        };
        match replies.await {
            Ok((topology, replies)) => {
                let infos: Vec<_> = replies
                    .iter()
                    .map(|info| reply::text(info).unwrap_or_default())
                    .collect();
                findings.extend(evaluate(&name, &topology, &infos));
            }
            Err(mut error) => {
                if let Some(addresses) = endpoint.observed().addresses() {
                    error = error.after(format!("{addresses}: "));
                }
                findings.push(Finding::new(CHECK, &name, Level::Error, error));
            }
        }
        if user(&endpoint).0.is_none_or(|user| user == "default") {
            let text = Message::new(
                "the sink connects as the default user, which usually has full access",
            )
            .advise("create a dedicated user with the ACL below");
            findings.push(Finding::new(CHECK, &name, Level::Warning, text));
        }
    }
    findings
}

/// `infos` has the reply to INFO of each primary, or an empty string if it was refused.
fn evaluate(name: &str, topology: &str, infos: &[&str]) -> Vec<Finding> {
    let first = infos.first().copied().unwrap_or_default();
    let valkey = field(first, "valkey_version").map(|version| format!("Valkey {version}"));
    let Some(server) =
        valkey.or_else(|| field(first, "redis_version").map(|version| format!("Redis {version}")))
    else {
        return vec![Finding::new(
            CHECK,
            name,
            Level::Warning,
            Message::new("INFO was refused, so the eviction policy is unknown")
                .advise("add +info to the user's ACL"),
        )];
    };
    let mut findings = vec![Finding::ok(CHECK, name, format!("{server}, {topology}"))];
    let eviction = eviction(infos.iter().copied());
    findings.extend(eviction.map(|text| Finding::new(CHECK, name, Level::Warning, text)));
    findings
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Returns a warning if the reply to INFO of any primary shows that it evicts keys.
fn eviction<'a>(infos: impl Iterator<Item = &'a str>) -> Option<Message> {
    // The volatile policies evict only keys that expire.
    let policy = infos
        .filter(|info| field(info, "maxmemory") != Some("0"))
        .filter_map(|info| field(info, "maxmemory_policy"))
        .find(|policy| policy.starts_with("allkeys"))?;
    Some(
        Message::new(format!(
            "maxmemory-policy is {policy}, so an evicted key stays missing until its row changes, \
             and an evicted stream loses its entries"
        ))
        .advise("set it to noeviction, or to volatile-lru if the sink's keys do not expire"),
    )
}

/// Returns a warning for each configured server that evicts keys. Servers that cannot be reached
/// are left to the sink to report.
pub async fn eviction_warnings(config: &Config) -> Vec<Message> {
    let mut warnings = Vec::new();
    for (name, endpoint) in config::endpoints(config).unwrap_or_default() {
        let budget = Budget::new(BUDGET_BYTES, Arc::default());
        if let Ok(mut session) = Session::connect(&endpoint, &budget).await
            && let Ok(replies) = session.info().await
            && let Some(text) = eviction(replies.iter().filter_map(reply::text))
        {
            warnings.push(text.after(format!("Redis {name}: ")));
        }
    }
    warnings
}

/// The user's name, and the database.
fn user(endpoint: &Endpoint) -> (Option<String>, i64) {
    endpoint.resolve().map_or((None, 0), |resolved| {
        let info = resolved.login.info;
        (info.username().map(Into::into), info.db())
    })
}

/// The smallest ACL for the rules that the sink has declared.
pub(crate) fn acl(endpoint: &Endpoint) -> Option<Finding> {
    let (user, database) = user(endpoint);
    let user = user
        .filter(|user| user != "default")
        .unwrap_or_else(|| "mz_sink".into());
    let observed = endpoint.observed();
    if observed.acl.is_empty() {
        return None;
    }
    let mut rules: Vec<&str> = observed.acl.iter().map(String::as_str).collect();
    rules.push("+info");
    rules.extend((database != 0).then_some("+select"));
    rules.extend((!observed.primaries.is_empty()).then_some(CLUSTER_ACL));
    let text = format!(
        "the minimal ACL for this sink is: ACL SETUSER {user} reset on >PASSWORD {}",
        rules.join(" ")
    );
    Some(Finding::ok("redis-acl", &endpoint.name, text))
}
