//! Checks that serde cannot make: values that are out of range, or that contradict each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mz_sink_message::{Message, setting};

use super::file::{Commit, MOST_ATTEMPTS};
use super::signing::SigningScheme;
use super::source::{MOST_VIEWS, Source, SourceView};
use super::{Config, parse_url, registry, secrets, url_length};

/// Longest `sink_id`, in characters.
const SINK_ID_LENGTH: usize = 128;

/// Shortest time between two calls of a sink's maintenance.
const LEAST_MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// The field, and what is wrong with it.
type Wrong = (String, Message);

fn wrong(field: &str, message: impl Into<Message>) -> Result<(), Wrong> {
    Err((field.to_owned(), message.into()))
}

/// Checks everything, in the order of the file.
pub(super) fn check(config: &Config) -> Result<(), Wrong> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if !(1..=SINK_ID_LENGTH).contains(&config.sink_id.len()) || !config.sink_id.chars().all(allowed)
    {
        return wrong(
            "sink_id",
            "must be 1 to 128 characters from A-Z a-z 0-9 _ . -",
        );
    }
    if config.materialize.url.is_empty() {
        return wrong(
            "materialize.url",
            Message::new("is missing").advise("add it or set MATERIALIZE_URL"),
        );
    }
    if config.materialize.password_env.is_some() && config.materialize.password_file.is_some() {
        let message = Message::new("conflicts with password_env").advise("keep one of them");
        return wrong("materialize.password_file", message);
    }
    check_url_lengths(config)?;
    config.source.check_query()?;
    check_source(&config.source)?;
    check_amounts(config)?;
    config.limits.check()?;
    check_commit(config)?;
    check_digest(config)?;
    for (name, connection) in &config.postgres {
        let checked = connection.check();
        checked.map_err(|(field, message)| (format!("postgres.{name}.{field}"), message))?;
    }
    let check_store = |field: &str, connection: Option<&String>| match connection {
        Some(name) if !config.postgres.contains_key(name) => {
            let message = Message::new("names a connection that does not exist")
                .advise_with("add [{}]", [setting(&format!("postgres.{name}"))]);
            wrong(field, message)
        }
        _ => Ok(()),
    };
    check_store("checkpoint.store", config.checkpoint.connection())?;
    check_store("ledger.store", config.ledger.connection())?;
    if let Some(store) = &config.dead_letter.store {
        if config.dead_letter.path.is_some() {
            let message =
                Message::new("conflicts with dead_letter.path").advise("keep one of them");
            return wrong("dead_letter.store", message);
        }
        check_store("dead_letter.store", Some(&store.connection))?;
    }
    for (name, registry) in &config.registries {
        let checked = registry.check();
        checked.map_err(|(field, message)| (format!("registries.{name}.{field}"), message))?;
    }
    check_secrets(config)
}

fn check_url_lengths(config: &Config) -> Result<(), Wrong> {
    let mut urls = vec![("materialize.url".to_owned(), &config.materialize.url)];
    for (name, connection) in &config.postgres {
        let field = format!("postgres.{name}.url");
        urls.extend(connection.url.as_ref().map(|url| (field, url)));
    }
    for (index, grant) in config.grants.http.iter().enumerate() {
        urls.push((format!("grants.http[{index}]"), &grant.url));
    }
    for (field, url) in urls {
        url_length::check(url).map_err(|error| (field, error.message()))?;
    }
    Ok(())
}

/// Checks who uses the secrets, and where they may go.
fn check_secrets(config: &Config) -> Result<(), Wrong> {
    config.grants.check()?;
    for (field, secret) in config.host_secrets() {
        let checked = secrets::check_of_host(secret, &config.secret_sources);
        checked.map_err(|message| (field, message))?;
    }
    let of_keys = config
        .signing
        .keys
        .iter()
        .map(|(name, key)| (name, &key.hosts));
    let identities = config.signing.identities.iter();
    for (name, hosts) in of_keys.chain(identities.map(|(name, identity)| (name, &identity.hosts))) {
        check_hosts(&format!("signing.{name}.hosts"), hosts, config)?;
    }
    check_shared_keys(config)?;
    for (name, secret) in &config.secret_sources {
        let checked = secret.check();
        checked.map_err(|message| (format!("secrets.{name}"), message))?;
    }
    for (name, secret) in config.secrets_for_sink() {
        let hosts = secret.hosts.as_deref().unwrap_or_default();
        check_hosts(&format!("secrets.{name}.hosts"), hosts, config)?;
    }
    Ok(())
}

/// Two rules with one key could sign the same message: a signature that one of them makes would
/// then pass as one of the other. Those of AWS name their region and service.
fn check_shared_keys(config: &Config) -> Result<(), Wrong> {
    let mut keys = BTreeMap::new();
    for (name, rule) in &config.signing.keys {
        let is_aws = matches!(rule.scheme, SigningScheme::AwsV4 { .. });
        match keys.insert(&rule.secret, (name, is_aws)) {
            Some((other, is_other_aws)) if !(is_aws && is_other_aws) => {
                let message = Message::new(format!("is also the key of signing.{other}"))
                    .advise("use another secret");
                return wrong(&format!("signing.{name}.secret"), message);
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks which hosts may get a secret or a signature.
fn check_hosts(field: &str, hosts: &[String], config: &Config) -> Result<(), Wrong> {
    if hosts.is_empty() {
        // An origin has no user, whose password could be in the URL.
        let granted = config
            .grants
            .http
            .iter()
            .filter_map(|grant| parse_url(&grant.url).ok());
        let granted = granted.map(|url| format!("{:?}", url.origin().ascii_serialization()));
        let mut granted = granted.collect::<Vec<_>>().join(", ");
        if granted.is_empty() {
            granted = "\"https://api.example.com\"".into();
        }
        let message = Message::new("is missing").advise(format!(
            "add the hosts that may receive it: hosts = [{granted}]"
        ));
        return wrong(field, message);
    }
    if let Some(at) = hosts.iter().position(|host| !is_granted(host, config)) {
        let message = Message::new("is not covered by grants.http, so the sink cannot reach it")
            .advise("add it there, or remove it here");
        return wrong(&format!("{field}[{at}]"), message);
    }
    Ok(())
}

fn check_source(source: &Source) -> Result<(), Wrong> {
    let is_single = source.object.is_some() || source.query.is_some();
    if is_single && !source.views.is_empty() {
        let message = Message::new("conflicts with source.object").advise("keep one of them");
        return wrong("source.views", message);
    }
    if !is_single && source.views.is_empty() {
        let message = Message::new("is missing").advise_with(
            "name a table, source, view or materialized view, or several in [[{}]], or set {}",
            [setting("source.views"), setting("source.query")],
        );
        return wrong("source.object", message);
    }
    let describes_view = !source.key.is_empty() || source.name.is_some();
    if !is_single && describes_view {
        let field = if source.key.is_empty() { "name" } else { "key" };
        let message = Message::new("applies only to source.object").advise_with(
            "move it into each entry of [[{}]]",
            [setting("source.views")],
        );
        return wrong(&format!("source.{field}"), message);
    }
    if source.views.len() > MOST_VIEWS {
        return wrong(
            "source.views",
            format!("has more than {MOST_VIEWS} entries"),
        );
    }
    for (at, view) in source.views().iter().enumerate() {
        let place = if is_single {
            "source".to_owned()
        } else {
            format!("source.views[{at}]")
        };
        check_view(&place, view)?;
    }
    Ok(())
}

fn check_view(place: &str, view: &SourceView) -> Result<(), Wrong> {
    if view.object.name() == Some("") {
        let message =
            Message::new("is empty").advise("name a table, source, view or materialized view");
        return wrong(&format!("{place}.object"), message);
    }
    let mut seen = BTreeSet::new();
    match view.key.iter().position(|name| !seen.insert(name)) {
        Some(at) => wrong(
            &format!("{place}.key[{at}]"),
            Message::new("repeats a column").advise("remove the duplicate"),
        ),
        None => Ok(()),
    }
}

fn check_amounts(config: &Config) -> Result<(), Wrong> {
    for (field, value) in [
        ("commit.max_bytes", config.commit.max_bytes),
        ("buffer.memory", config.buffer.memory),
    ] {
        if value == 0 {
            return wrong(field, "must be greater than 0");
        }
    }
    for (field, value) in [
        ("commit.idle_interval", config.commit.idle_interval),
        ("retry.min_backoff", config.retry.min_backoff),
        ("retry.reset_after", config.retry.reset_after),
    ] {
        if value == Duration::ZERO {
            return wrong(field, "must be greater than 0s");
        }
    }
    // Calls without a pause would leave no time for commits.
    if config.commit.maintenance_interval < LEAST_MAINTENANCE_INTERVAL {
        return wrong("commit.maintenance_interval", "must be at least 1s");
    }
    if !(1..=MOST_ATTEMPTS).contains(&config.retry.attempts) {
        return wrong("retry.attempts", format!("must be 1 to {MOST_ATTEMPTS}"));
    }
    if config.retry.max_backoff < config.retry.min_backoff {
        return wrong(
            "retry.max_backoff",
            "must not be less than retry.min_backoff",
        );
    }
    Ok(())
}

/// A commit of several timestamps is held in the buffer until it is written.
fn check_commit(config: &Config) -> Result<(), Wrong> {
    let Commit { max_bytes, .. } = config.commit;
    if max_bytes > config.buffer.memory.saturating_add(config.buffer.spill) {
        let message = Message::new("exceeds buffer.memory and buffer.spill combined")
            .advise("lower it or raise one of them");
        return wrong("commit.max_bytes", message);
    }
    Ok(())
}

fn check_digest(config: &Config) -> Result<(), Wrong> {
    let Some(digest) = &config.component.digest else {
        return Ok(());
    };
    if !registry::is_digest(digest) {
        let message = "must be sha256: followed by 64 lowercase hex digits, as shown by \
                       `mz-wasm-sink inspect`";
        return wrong("component.digest", message);
    }
    Ok(())
}

/// Whether `grants.http` grants requests to this host. An entry that is not a URL passes here: the
/// HTTP policy refuses it later and says why.
fn is_granted(host: &str, config: &Config) -> bool {
    let Ok(host) = parse_url(host) else {
        return true;
    };
    let mut grants = config.grants.http.iter();
    grants.any(|grant| parse_url(&grant.url).map_or(true, |grant| grant.origin() == host.origin()))
}
