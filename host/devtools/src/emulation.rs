//! In-memory servers that replace the target, for `test` and `dev`.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use mz_sink_config::input;
use mz_sink_config::{ComponentPlace, Config, Emulator};
use mz_sink_message::Message;
use mz_sink_runtime::Failure;
use mz_sink_runtime::escape::without_tokens;
use mz_sink_runtime::scaffold::Overrides;
use simulators::{kv, receiver, turbopuffer};

/// The value of unset environment variables, if the target is an emulator.
const SECRET: &str = "a-secret-of-the-test";

/// A configuration whose target can be replaced by emulators.
pub struct Emulation {
    file: PathBuf,
    text: String,
    /// By the URL prefix that each replaces.
    emulators: BTreeMap<String, Emulator>,
}

impl Emulation {
    /// Reads a configuration. `target` replaces everything that is granted; otherwise the configuration says
    /// what is emulated.
    ///
    /// # Errors
    /// When the configuration cannot be used.
    pub fn read(file: &Path, target: Option<Emulator>) -> Result<Self, Failure> {
        Self::new(read(file)?, file, target)
    }

    /// Like [`Self::read`], with the changes of `--set`.
    pub fn read_with(
        file: &Path,
        target: Option<Emulator>,
        overrides: &Overrides,
    ) -> Result<Self, Failure> {
        Self::new(overrides.edit(&read(file)?, file)?, file, target)
    }

    fn new(text: String, file: &Path, target: Option<Emulator>) -> Result<Self, Failure> {
        let config = parse(&text, file, true)?;
        let emulators = match target {
            None => config.test.emulate.clone(),
            Some(target) => {
                let grants = config.grants.http.iter();
                grants.map(|grant| (grant.url.clone(), target)).collect()
            }
        };
        if target.is_some() && emulators.is_empty() {
            let message = Message::new("is empty, so the sink could not reach an emulator")
                .advise("add the URL that it uses");
            return Err(config.wrong("grants.http", message).into());
        }
        let is_emulated = |url: &str| {
            let mut prefixes = emulators.keys().map(|prefix| prefix.trim_end_matches('/'));
            if Some(url) == config.emulated_embeddings() {
                return true;
            }
            prefixes.any(|prefix| {
                let rest = url.strip_prefix(prefix);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            })
        };
        let mut grants = config.grants.http.iter();
        if !emulators.is_empty()
            && let Some(grant) = grants.find(|grant| !is_emulated(&grant.url))
        {
            let message = Message::new(format!(
                "does not cover {}, which the sink may reach, so the test would write to the real \
                 server",
                without_tokens(&grant.url)
            ))
            .advise("add it, for example with \"receiver\", which accepts every request");
            return Err(config.wrong("test.emulate", message).into());
        }
        let is_granted = |url: &str| config.grants.http.iter().any(|grant| grant.url == url);
        if config
            .emulated_embeddings()
            .is_some_and(|url| !is_granted(url))
        {
            let message = "must be the whole URL of the endpoint, and be listed in grants.http, or the test would call the real service";
            return Err(config.wrong("test.emulate_embeddings", message).into());
        }
        Ok(Self {
            file: file.to_owned(),
            text,
            emulators,
        })
    }

    /// The component that a configuration names.
    ///
    /// # Errors
    /// When the configuration cannot be used.
    pub fn named_component(file: &Path) -> Result<Option<ComponentPlace>, Failure> {
        Ok(parse(&read(file)?, file, true)?.named_component().cloned())
    }

    /// The configuration, before any server is started.
    ///
    /// # Errors
    /// When the configuration cannot be used. A real target needs its secrets.
    pub fn config(&self) -> Result<Config, Failure> {
        parse(&self.text, &self.file, !self.emulators.is_empty())
    }

    /// Starts the servers, and returns the configuration with which requests go to them. `run` takes the
    /// place of `{{run}}`.
    ///
    /// # Errors
    /// When the configuration cannot be used, or a server cannot be started.
    pub async fn start(&self, run: &str) -> Result<(Config, Vec<Server>), Failure> {
        let text = self.text.replace("{{run}}", run);
        let mut config = parse(&text, &self.file, !self.emulators.is_empty())?;
        let mut servers = Vec::new();
        for (url, emulator) in &self.emulators {
            let server = Server::start(*emulator).await?;
            config.test.stand_ins.insert(url.clone(), server.url());
            servers.push(server);
        }
        if let Some(url) = config.emulated_embeddings().map(str::to_owned) {
            let server = Server::start(Emulator::Turbopuffer).await?;
            let embeddings = format!("{}/v1/embeddings", server.url());
            config.test.stand_ins.insert(url, embeddings);
            servers.push(server);
        }
        Ok((config, servers))
    }
}

fn read(file: &Path) -> Result<String, Failure> {
    input::read_text(file, input::MAX_FILE)
        .map_err(|error| Failure::usage("config", format!("{}: {error}", file.display())))
}

/// Reads a configuration. What only a real run needs may be missing.
fn parse(text: &str, file: &Path, is_emulated: bool) -> Result<Config, Failure> {
    let env = |name: &str| match std::env::var(name) {
        Err(_) if name == "MATERIALIZE_URL" => Some("postgres://test@localhost/test".into()),
        value => value.ok(),
    };
    let config = Config::parse(text, file, env).and_then(Config::for_test)?;
    Ok(if is_emulated || config.emulated_embeddings().is_some() {
        config.with_placeholder_secrets(SECRET)
    } else {
        config
    })
}

/// A running server. It ends when this is dropped.
pub enum Server {
    /// See [`Emulator::Kv`].
    Kv(kv::Server),
    /// See [`Emulator::Turbopuffer`].
    Turbopuffer(turbopuffer::Server),
    /// See [`Emulator::Receiver`].
    Receiver(receiver::Server),
}

impl Server {
    async fn start(emulator: Emulator) -> Result<Self, Failure> {
        let started = Self::start_at(emulator, (Ipv4Addr::LOCALHOST, 0).into()).await;
        started.map_err(|error| {
            let text = format!("cannot start a server on this machine: {error}");
            Failure::failed("emulator", text)
        })
    }

    /// Starts an emulator on this address.
    pub async fn start_at(emulator: Emulator, address: SocketAddr) -> std::io::Result<Self> {
        Ok(match emulator {
            Emulator::Kv => {
                let options = kv::Options {
                    address,
                    ..Default::default()
                };
                Self::Kv(kv::Server::start(options).await?)
            }
            Emulator::Turbopuffer => {
                let options = turbopuffer::Options {
                    address,
                    ..Default::default()
                };
                Self::Turbopuffer(turbopuffer::Server::start(options).await?)
            }
            Emulator::Receiver => Self::Receiver(receiver::Server::start_at(address).await?),
        })
    }

    /// The URL for clients.
    pub fn url(&self) -> String {
        match self {
            Self::Kv(server) => server.url(),
            Self::Turbopuffer(server) => server.url(),
            Self::Receiver(server) => server.url(),
        }
    }

    /// The rows of a view as a JSON array, if the server can tell: the values of a key-value store
    /// whose keys begin with the name of the view and a slash.
    pub fn rows(&self, view: &str) -> Option<String> {
        let Self::Kv(server) = self else { return None };
        let prefix = format!("{view}/");
        let all = server.all();
        let values = all.values().flat_map(|store| &store.values);
        let rows = values.filter(|(key, _)| key.starts_with(&prefix));
        let rows: Vec<_> = rows.map(|(_, row)| row.get()).collect();
        Some(format!("[{}]", rows.join(",")))
    }
}
