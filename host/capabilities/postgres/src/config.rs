//! Builds the client from `[postgres]` and `[limits]`.

use std::sync::Arc;

use mz_sink_config::{Config, ConfigError, PostgresConnection};
use mz_sink_connect::{ConnectOptions, ConnectSource, Names};

use crate::client::PostgresClient;
use crate::options::{PostgresOptions, PostgresTarget};

/// The PostgreSQL capability with these connections of the configuration.
pub(crate) fn client<'c>(
    config: &'c Config,
    connections: impl Iterator<Item = (&'c String, &'c PostgresConnection)>,
) -> Result<PostgresClient, ConfigError> {
    let shared = Arc::new(config.clone());
    let mut targets = Vec::new();
    for (name, connection) in connections {
        targets.push(PostgresTarget {
            name: name.clone(),
            connect: connect_source(&shared, name, connection)?,
            statement_timeout: connection.statement_timeout,
            lock_timeout: connection.lock_timeout,
            idle_timeout: connection.idle_timeout,
        });
    }
    Ok(PostgresClient::new(PostgresOptions {
        targets,
        transactions: config.limits.postgres_transactions,
        result_bytes: config.limits.postgres_result as usize,
    }))
}

/// The options of the connection `name`. Its secrets are read again for each connection attempt.
///
/// # Errors
/// Returns an error if the URL is invalid or a secret cannot be read.
pub fn connect_source(
    config: &Arc<Config>,
    name: &str,
    connection: &PostgresConnection,
) -> Result<ConnectSource, ConfigError> {
    let config = config.clone();
    let name = name.to_owned();
    let connection = connection.clone();
    // Report an invalid URL now, not at the first connection.
    connect_options(&config, &name, &connection)?;
    Ok(Arc::new(move || {
        connect_options(&config, &name, &connection).map_err(|error| error.message())
    }))
}

fn connect_options(
    config: &Config,
    name: &str,
    connection: &PostgresConnection,
) -> Result<ConnectOptions, ConfigError> {
    let (url, password) = config.postgres_url(connection)?;
    let names = Names {
        url: match &connection.url_secret {
            Some(secret) => format!("the secret {secret} (postgres.{name}.url_secret)"),
            None => format!("postgres.{name}.url"),
        },
        password: format!("postgres.{name}.password_secret"),
    };
    ConnectOptions::parse(names, &url, password).map_err(|e| config.refused(e.message()))
}
