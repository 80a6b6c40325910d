//! Parses libpq's connection URLs. They are not WHATWG URLs: there may be several hosts or none, `+` is
//! not a space, and a query parameter overrides the other parts.

use std::collections::BTreeMap;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use crate::refusal::Problem;

/// Parameters that `tls` interprets.
const TLS: [&str; 7] = [
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "sslsni",
    "ssl_min_protocol_version",
    "ssl_max_protocol_version",
];

/// An `@` anywhere else after the host means that an unescaped `/` or `?` cut a password short. Its pieces
/// would be shown as a port, a database or an option.
const MAY_CONTAIN_AT: [&str; 8] = [
    "passfile",
    "user",
    "password",
    "application_name",
    "options",
    "sslrootcert",
    "sslcert",
    "sslkey",
];

/// The parameters of a URL under libpq's names. Has no `Debug`, because of the password.
#[derive(Default)]
pub(crate) struct Parameters {
    values: BTreeMap<String, String>,
    password: Option<Vec<u8>>,
    has_query_password: bool,
}

impl Parameters {
    /// Returns `None` if this is not a PostgreSQL URL with a host.
    pub fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.trim().split_once("://")?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let is_postgres = matches!(&*scheme.to_lowercase(), "postgres" | "postgresql");
        if !is_postgres || url.contains('#') || database.contains('@') {
            return None;
        }
        let mut parameters = Self::default();
        parameters.values.insert("dbname".into(), decode(database)?);
        parameters.read_authority(authority)?;
        parameters.read_query(query)?;
        for (name, fallback) in [
            ("host", "hostaddr"),
            ("application_name", "fallback_application_name"),
        ] {
            if let (None, Some(value)) = (parameters.get(name), parameters.get(fallback)) {
                parameters.values.insert(name.into(), value.into());
            }
        }
        parameters.get("host").is_some().then_some(parameters)
    }

    fn read_authority(&mut self, authority: &str) -> Option<()> {
        let (login, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        self.password = (!password.is_empty()).then(|| percent_decode_str(password).collect());
        let mut hosts = Vec::new();
        let mut ports = Vec::new();
        for server in servers.split(',') {
            let split = if server.ends_with(']') {
                None
            } else {
                server.rsplit_once(':')
            };
            let (host, port) = split.unwrap_or((server, ""));
            let ipv6 = host
                .strip_prefix('[')
                .and_then(|host| host.strip_suffix(']'));
            let is_host = ipv6.is_some() || !host.contains([':', '[', ']', ' ']);
            if !is_host || (!port.is_empty() && port.parse::<u16>().is_err()) {
                return None;
            }
            hosts.push(decode(ipv6.unwrap_or(host))?);
            ports.push(port);
        }
        self.values.insert("user".into(), decode(user)?);
        self.values.insert("host".into(), hosts.join(","));
        self.values.insert("port".into(), ports.join(","));
        Some(())
    }

    fn read_query(&mut self, query: &str) -> Option<()> {
        let mut given = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=')?;
            if pair.contains('@') && !MAY_CONTAIN_AT.contains(&name) {
                return None;
            }
            let name = decode(name)?;
            let value = decode(value)?;
            let (name, value) = match (name.as_str(), value.as_str(), given.get(&name)) {
                ("password", ..) => {
                    self.password = Some(value.into_bytes());
                    self.has_query_password = true;
                    continue;
                }
                ("ssl", "true", _) | ("requiressl", "1", _) => ("sslmode".into(), "require".into()),
                ("keepalives_count", ..) => ("keepalives_retries".into(), value),
                // As in tokio-postgres, repeating these lists several servers.
                ("host" | "hostaddr" | "port", _, Some(before)) => {
                    (name, format!("{before},{value}"))
                }
                _ => (name, value),
            };
            given.insert(name, value);
        }
        self.values.extend(given);
        Some(())
    }

    /// The value of a parameter. An empty one counts as absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// The configuration with every parameter but `passfile` and those for TLS.
    pub fn config(&self) -> Result<Config, Problem> {
        let mut settings = String::new();
        for (name, value) in &self.values {
            if value.is_empty() || TLS.contains(&name.as_str()) || has_no_effect(name, value) {
                continue;
            }
            if let Some(advice) = unsupported(name) {
                return Err(Problem::Unsupported {
                    name: name.clone(),
                    advice,
                });
            }
            let value = match (name.as_str(), value.as_str()) {
                ("passfile", _) => continue,
                // tokio-postgres tells servers apart only by `transaction_read_only`.
                ("target_session_attrs", "primary") => "read-write",
                ("target_session_attrs", "standby" | "prefer-standby") => "read-only",
                (_, value) => value,
            };
            let value = value.replace('\\', "\\\\").replace('\'', "\\'");
            let setting = format!("{name}='{value}' ");
            if !is_word(name) || setting.parse::<Config>().is_err() {
                return Err(self.invalid(name));
            }
            settings += &setting;
        }
        let mut config: Config = settings
            .parse()
            .map_err(|_| Problem::Option { name: None })?;
        if let Some(password) = &self.password {
            config.password(password);
        }
        // Released URLs give seconds, but tokio-postgres reads milliseconds from 0.7.19 on.
        let seconds = self.get("tcp_user_timeout").map(str::parse);
        if let Some(Ok(seconds @ 1..)) = seconds {
            config.tcp_user_timeout(Duration::from_secs(seconds));
        }
        Ok(config)
    }

    /// The error for a parameter. After an unescaped `&`, its name could be the rest of a password.
    pub fn invalid(&self, name: &str) -> Problem {
        let is_safe =
            is_word(name) && !self.has_query_password && self.get("sslpassword").is_none();
        Problem::Option {
            name: is_safe.then(|| name.to_owned()),
        }
    }
}

/// Whether a libpq parameter can be ignored without weakening the connection.
fn has_no_effect(name: &str, value: &str) -> bool {
    match name {
        "gssencmode" => matches!(value, "disable" | "prefer"),
        "sslcertmode" => value == "allow",
        "requiressl" => value == "0",
        "replication" => matches!(value, "0" | "false" | "off" | "no"),
        "min_protocol_version" => value == "3.0",
        "max_protocol_version" => matches!(value, "3.0" | "3.2" | "latest"),
        // Sessions always use UTF-8, and an encrypted key has an error of its own.
        "client_encoding"
        | "sslpassword"
        | "sslcompression"
        | "krbsrvname"
        | "gsslib"
        | "gssdelegation"
        | "fallback_application_name" => true,
        _ => false,
    }
}

/// Advice for a libpq parameter that is not implemented.
fn unsupported(name: &str) -> Option<&'static str> {
    Some(match name {
        "service" => "put the service's parameters in the URL",
        "sslcrl" | "sslcrldir" => "remove it to connect without checking revocation lists",
        "require_auth" => "remove it; channel_binding=require enforces SCRAM over TLS",
        "requirepeer" => "remove it, and restrict who can write to the socket's directory",
        "gssencmode" => "remove it, and encrypt with sslmode=verify-full",
        "sslcertmode" => "remove it; a client certificate is sent only if sslcert names one",
        _ => return None,
    })
}

fn is_word(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

fn decode(text: &str) -> Option<String> {
    Some(percent_decode_str(text).decode_utf8().ok()?.into_owned())
}

/// Returns the user that the URL names, or else the user who runs this process.
pub(crate) fn user(config: &Config) -> std::io::Result<String> {
    match config.get_user() {
        Some(user) => Ok(user.to_owned()),
        None => Ok(whoami::username()?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tcp_user_timeout_is_in_seconds_with_every_tokio_postgres() {
        for (value, seconds) in [("9", Some(9)), ("0", None), ("-1", None)] {
            let url = format!("postgres://u@localhost/db?tcp_user_timeout={value}");
            let config = Parameters::parse(&url).and_then(|url| url.config().ok());
            let timeout = config.expect("a valid URL").get_tcp_user_timeout().copied();
            assert_eq!(timeout, seconds.map(Duration::from_secs), "{value}");
        }
    }
}
