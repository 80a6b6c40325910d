//! Checks of the PostgreSQL servers that the sink may use.

use mz_sink_config::Config;
use mz_sink_message::{Finding, Level, Message};

use crate::facts::ServerFacts;

/// Connects to every configured server, including that of the checkpoint store.
pub(crate) async fn servers(config: &Config) -> Vec<Finding> {
    let client = match crate::config::client(config, config.postgres.iter()) {
        Ok(client) => client,
        Err(error) => return vec![Finding::new("postgres", "", Level::Error, error.message())],
    };
    let mut findings = Vec::new();
    for name in config.postgres.keys() {
        match client.facts(name).await {
            Ok(facts) => findings.extend(evaluate(name, &facts)),
            Err(text) => findings.push(Finding::new("postgres", name, Level::Error, text)),
        }
    }
    findings
}

fn evaluate(name: &str, facts: &ServerFacts) -> Vec<Finding> {
    let ServerFacts { version, role, .. } = facts;
    let mut findings = Vec::new();
    let mut bad = |is_so: bool, level, text: Message| {
        findings.extend(is_so.then(|| Finding::new("postgres", name, level, text)));
    };
    bad(
        facts.is_superuser,
        Level::Warning,
        Message::new("the role is a superuser, so the sink has unrestricted access to this server")
            .advise("use a dedicated role"),
    );
    bad(
        facts.is_read_only,
        Level::Error,
        Message::new("the session is read-only").advise(
            "connect to the primary instead of a standby, or turn off \
             default_transaction_read_only",
        ),
    );
    bad(
        facts.may_lose_commits,
        Level::Warning,
        Message::new(
            "synchronous_commit is off, so a server crash can lose recent commits, which stops \
             the sink until it is restarted",
        )
        .advise("turn synchronous_commit on for the role"),
    );
    if findings.is_empty() {
        let text = format!("connected to PostgreSQL {version} as the role {role}");
        findings.push(Finding::ok("postgres", name, text));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fact_that_is_unwise_is_a_finding() {
        let good = ServerFacts {
            version: "15.1".into(),
            role: "sink".into(),
            ..ServerFacts::default()
        };
        let levels = |facts: &ServerFacts| -> Vec<Level> {
            evaluate("main", facts).iter().map(|f| f.level).collect()
        };
        assert_eq!(levels(&good), [Level::Ok]);
        let bad = ServerFacts {
            is_superuser: true,
            is_read_only: true,
            may_lose_commits: true,
            ..good
        };
        assert_eq!(levels(&bad), [Level::Warning, Level::Error, Level::Warning]);
    }
}
