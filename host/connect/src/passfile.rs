//! Reads libpq's password file, whose lines are `host:port:database:user:password`.

use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::DEFAULT_PORT;
use crate::refusal::Problem;

/// The password for `config`. As in libpq, an unreadable file is no error: the server may not ask for one.
pub(crate) fn password(path: &str, config: &Config) -> Result<Option<String>, Problem> {
    let content = crate::secret::read_file(path.as_ref());
    let content = content.and_then(|bytes| String::from_utf8(bytes).map_err(std::io::Error::other));
    let content = content.unwrap_or_else(|error| {
        tracing::warn!("cannot read {path}, which passfile names: {error}");
        String::new()
    });
    let user = config.get_user().unwrap_or_default();
    let database = config.get_dbname().unwrap_or(user);
    let ports = config.get_ports();
    let mut passwords = config.get_hosts().iter().enumerate().map(|(index, host)| {
        let port = ports.get(index).or(ports.first()).unwrap_or(&DEFAULT_PORT);
        let find = |host: &str| look_up(&content, [host, &port.to_string(), database, user]);
        match host {
            Host::Tcp(name) => find(name),
            Host::Unix(folder) => find(&folder.to_string_lossy()).or_else(|| find("localhost")),
        }
    });
    let first = passwords.next().flatten();
    // tokio-postgres sends the same password to every host.
    if passwords.any(|other| other != first) {
        return Err(Problem::PasswordPerHost);
    }
    Ok(first)
}

fn look_up(content: &str, wanted: [&str; 4]) -> Option<String> {
    let mut entries = content.trim_start_matches('\u{feff}').lines().map(fields);
    entries.find_map(|entry| {
        let mut pairs = entry.iter().zip(wanted);
        let matches = pairs.all(|(field, wanted)| field == "*" || field == wanted);
        entry.get(wanted.len()).filter(|_| matches).cloned()
    })
}

fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field) = (Vec::new(), String::new());
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}
