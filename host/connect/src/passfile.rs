//! Reads libpq's password file, whose lines are `host:port:database:user:password`.

use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::DEFAULT_PORT;
use crate::refusal::Problem;

/// The password for `config`. As in libpq, an unreadable file is no error: the server may not ask for one.
pub(crate) fn password(path: &str, config: &Config) -> Result<Option<Vec<u8>>, Problem> {
    let content = mz_sink_files::read(path.as_ref(), crate::secret::MAX_FILE);
    let content = content.unwrap_or_else(|error| {
        tracing::warn!("cannot read {path}, which passfile names: {error}");
        Vec::new()
    });
    // The login reports a user that cannot be determined.
    let user = &crate::url::user(config).unwrap_or_default();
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

/// The file has no encoding, so it is compared as bytes.
fn look_up(content: &[u8], wanted: [&str; 4]) -> Option<Vec<u8>> {
    let mut entries = content.split(|byte| *byte == b'\n').map(fields);
    entries.find_map(|entry| {
        let mut pairs = entry.iter().zip(wanted);
        let matches = pairs.all(|(field, wanted)| field == b"*" || field == wanted.as_bytes());
        if matches {
            entry.get(wanted.len()).cloned()
        } else {
            None
        }
    })
}

fn fields(line: &[u8]) -> Vec<Vec<u8>> {
    let mut fields = Vec::new();
    let mut field = Vec::new();
    let mut bytes = line.strip_suffix(b"\r").unwrap_or(line).iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b':' => fields.push(std::mem::take(&mut field)),
            b'\\' => field.push(bytes.next().unwrap_or(b'\\')),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}
