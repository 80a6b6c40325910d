//! The PostgreSQL connections that a sink may use.

use std::time::Duration;

use mz_sink_message::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::Issue;
use super::values::duration;

/// A PostgreSQL connection, under the name that the sink uses for it.
#[derive(Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct PostgresConnection {
    /// A PostgreSQL URL.
    pub url: Option<String>,
    /// The secret that holds the URL, as an alternative to `url`.
    pub url_secret: Option<String>,
    /// The secret that holds the password, if it is not in the URL.
    pub password_secret: Option<String>,
    /// Timeout for one statement, or for one chunk of a COPY.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub statement_timeout: Duration,
    /// Timeout for acquiring a lock.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub lock_timeout: Duration,
    /// How long a transaction may be idle between statements.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub idle_timeout: Duration,
}

impl Default for PostgresConnection {
    fn default() -> Self {
        Self {
            url: None,
            url_secret: None,
            password_secret: None,
            statement_timeout: Duration::from_secs(300),
            lock_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(300),
        }
    }
}

/// Leaves out the URL, which may hold a password.
impl std::fmt::Debug for PostgresConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresConnection")
            .field("url_secret", &self.url_secret)
            .field("password_secret", &self.password_secret)
            .finish_non_exhaustive()
    }
}

impl PostgresConnection {
    /// Checks what serde cannot see. The error is the field and what is wrong with it.
    pub(super) fn check(&self) -> Result<(), (&'static str, Message)> {
        match (&self.url, &self.url_secret) {
            (None, None) => {
                let message =
                    Message::new("is missing").advise("add it, or name a secret with url_secret");
                return Err(("url", message));
            }
            (Some(_), Some(_)) => {
                let message = Message::new("conflicts with url").advise("keep one of them");
                return Err(("url_secret", message));
            }
            _ => {}
        }
        for (field, value) in [
            ("statement_timeout", self.statement_timeout),
            ("lock_timeout", self.lock_timeout),
            ("idle_timeout", self.idle_timeout),
        ] {
            // The server counts milliseconds, in 31 bits, and 0 is no limit.
            if !(1..=i32::MAX as u128).contains(&value.as_millis()) {
                return Err((field, "must be 1ms to 24days".into()));
            }
        }
        Ok(())
    }
}

/// Rewrites `password_env` and `password_file` of each connection to a secret of its own, so that
/// they are read, reloaded and kept from the sink like any other.
pub(super) fn desugar_passwords(file: &mut DeTable) -> Result<(), Issue> {
    let Some(DeValue::Table(connections)) = file.get_mut("postgres").map(Spanned::get_mut) else {
        return Ok(());
    };
    let mut added = Vec::new();
    for (name, connection) in connections.iter_mut() {
        let DeValue::Table(connection) = connection.get_mut() else {
            continue;
        };
        for origin in ["env", "file"] {
            let Some(value) = connection.remove(format!("password_{origin}").as_str()) else {
                continue;
            };
            let secret = format!("postgres.{}.password", name.get_ref());
            let span = value.span();
            let wrong = |message| {
                Err(Issue::new(
                    &secret_field(&secret, origin),
                    span.clone(),
                    message,
                ))
            };
            let key = |name: &str| Spanned::new(span.clone(), name.to_owned().into());
            if !value.get_ref().is_str() {
                return wrong("must be a string");
            }
            let reference = Spanned::new(span.clone(), DeValue::String(secret.clone().into()));
            if connection
                .insert(key("password_secret"), reference)
                .is_some()
            {
                return wrong("set only one of password_env, password_file and password_secret");
            }
            let source = DeValue::Table(DeTable::from_iter([(key(origin), value)]));
            added.push((key(&secret), Spanned::new(span, source)));
        }
    }
    for (name, source) in added {
        let empty = Spanned::new(name.span(), DeValue::Table(DeTable::new()));
        let secrets = file
            .entry(Spanned::new(name.span(), "secrets".into()))
            .or_insert(empty);
        if let DeValue::Table(secrets) = secrets.get_mut()
            && let Some(own) = secrets.insert(name.clone(), source)
        {
            let field = format!("secrets.{}", name.get_ref());
            return Err(Issue::new(
                &field,
                own.span(),
                Message::new("this name is reserved").advise("choose another"),
            ));
        }
    }
    Ok(())
}

/// The setting in which the operator wrote where a secret comes from.
pub(super) fn secret_field(secret: &str, origin: &str) -> String {
    if secret.starts_with("postgres.") && secret.ends_with(".password") {
        format!("{secret}_{origin}")
    } else {
        format!("secrets.{secret}.{origin}")
    }
}
