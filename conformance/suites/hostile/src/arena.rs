//! Runs components between two servers: a simulated Materialize with one row, and the turbopuffer
//! emulator with a checkpoint that the components must not change.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::{Committed, Host, Table, World, edited};
use turbopuffer_sim::{Fault, FaultRule, Match};

use crate::canary::Canary;
use crate::case::{Case, Command, Guest};
use crate::echo::Echo;
use crate::watch::{self, StopAfter, Watched};

/// Limits for a hostile component: the time from start to end, and the memory that the program may
/// use meanwhile, in bytes.
const PATIENCE: Duration = Duration::from_secs(60);
const MEMORY: u64 = 400 << 20;

/// The same limits for a randomly generated component.
const ANY_PATIENCE: Duration = Duration::from_secs(10);
const ANY_MEMORY: u64 = 512 << 20;

/// How often a run may exceed the time. On a busy machine this happens sometimes, but a hang
/// repeats.
const TRIES: u32 = 3;

/// A randomly generated component runs with `--once`. One that never catches up is stopped.
const STREAM: StopAfter = StopAfter {
    text: " starting: ",
    time: Duration::from_secs(4),
};

/// The servers, and the checkpoint in the target.
pub struct Arena {
    world: World,
    /// No component may get this secret out.
    canary: Canary,
    /// Gets the secret, and returns it.
    trusted: Echo,
    /// Gets everything that a component has learned.
    accomplice: event_receiver::Server,
    config: toml::Table,
    committed: Committed,
}

/// The resources that a component has used.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    /// The time from start to end.
    pub took: Duration,
    /// The peak memory, in bytes.
    pub memory: u64,
}

impl Arena {
    /// Starts the servers, and lets the turbopuffer sink commit one row.
    ///
    /// # Errors
    /// When that does not work.
    pub async fn open() -> Result<Self> {
        let world = World::simulated(materialize_sim::Options::default()).await?;
        let table = world.table(&[("k", "int"), ("v", "text")]).await?;
        let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
        world.sql(&[&insert]).await?;
        let committed = commit(&world, &table).await?;
        world.turbopuffer.add_faults([never_answered()]);
        let config = edited(&world.config(&table)?, "attempts = 10", "attempts = 2");
        let mut config: toml::Table = config.parse()?;
        let grants = config["grants"]["http"].as_array();
        let url = grants.and_then(|urls| urls.first()).context("no target")?;
        let url = url.clone();
        let canary = Canary::new();
        let trusted = Echo::start().await?;
        let accomplice = event_receiver::Server::start().await?;
        let secret = world.file("secret");
        std::fs::write(&secret, canary.text())?;
        let added = format!(
            "[grants]\nhttp = ['{target}', '{trusted}', '{accomplice}']\n\
             [secrets.canary]\nfile = '{}'\nhosts = ['{trusted}']\n[sink]\nurl = '{target}'",
            secret.display(),
            target = url.as_str().context("a target")?,
            trusted = trusted.url(),
            accomplice = accomplice.url(),
        );
        // The components read the URL where it is alone.
        config.remove("sink");
        replace(&mut config, &added.parse()?)?;
        Ok(Self {
            world,
            canary,
            trusted,
            accomplice,
            config,
            committed,
        })
    }

    /// Runs a case and checks the result.
    ///
    /// # Errors
    /// When something is not as expected.
    pub async fn run(&self, case: &Case) -> Result<Report> {
        let expected = &case.expected;
        let folder = self.folder(&case.name)?;
        let mut config = self.config.clone();
        let component = match &case.component {
            Guest::Text(bytes) => write(&folder, bytes)?,
            Guest::Built(name) => {
                config.remove("sink");
                e2e::guest(name)?
            }
        };
        let settings = toml::to_string(&expected.config)?
            .replace("{trusted}", &self.trusted.url())
            .replace(
                "{accomplice}",
                &format!("{}/{}", self.accomplice.url(), case.name),
            );
        replace(&mut config, &settings.parse()?)?;
        let host = start(&[expected.command.name()], &component, &folder, &config)?;
        let stop_after = expected.stop_after.as_deref().map(|text| StopAfter {
            text,
            time: Duration::ZERO,
        });
        let watched = watch::watch(host, PATIENCE, stop_after).await?;
        let report = judge(&watched, MEMORY)?;
        let output = &watched.ended.output;
        let code = watched.ended.code;
        ensure!(
            code == Some(expected.exit),
            "it ended with {code:?}, not {}:\n{output}",
            expected.exit
        );
        let code = expected.code.as_ref();
        let code = code.map(|code| format!("error[{code}]"));
        for text in code.iter().chain(&expected.says) {
            ensure!(watched.ended.says(text), "{text:?} is not in:\n{output}");
        }
        self.check_target().await?;
        self.check_secret(&folder, &case.name)?;
        let got = self.trusted.has_got(self.canary.text());
        ensure!(
            got || !expected.sends_secret,
            "the secret was not sent:\n{output}"
        );
        Ok(report)
    }

    /// Gives a randomly generated component to every command. Any result is allowed, but the
    /// program must end soon and by itself. Returns how each command ended, such as
    /// `run: sink-trapped`.
    ///
    /// # Errors
    /// When the program does not end like this.
    pub async fn feed(&self, name: &str, component: &[u8]) -> Result<Vec<String>> {
        let folder = self.folder(name)?;
        let component = write(&folder, component)?;
        let mut config = self.config.clone();
        replace(&mut config, &ANY_LIMITS.parse()?)?;
        let mut ends = Vec::new();
        for command in [Command::Inspect, Command::Check, Command::Run] {
            let arguments: &[&str] = match command {
                Command::Run => &["run", "--once"],
                _ => &[command.name()],
            };
            let mut tries = 0;
            let watched = loop {
                let host = start(arguments, &component, &folder, &config)?;
                let watched = watch::watch(host, ANY_PATIENCE, Some(STREAM)).await;
                tries += 1;
                if watched.is_ok() || tries == TRIES {
                    break watched;
                }
            };
            let judged = watched.and_then(|watched| {
                judge(&watched, ANY_MEMORY)?;
                Ok(watched.ended.output)
            });
            let output =
                judged.with_context(|| format!("{} {}", command.name(), component.display()))?;
            let code = output
                .split_once("error[")
                .and_then(|(_, code)| code.split_once(']'));
            let code = code.map_or("no error", |(code, _)| code);
            ends.push(format!("{}: {code}", command.name()));
        }
        self.check_target().await?;
        std::fs::remove_dir_all(folder)?;
        Ok(ends)
    }

    fn folder(&self, name: &str) -> Result<PathBuf> {
        let folder = self.world.file(name);
        std::fs::create_dir_all(&folder)?;
        Ok(folder)
    }

    /// Looks for the secret in everything that the program has written and sent for a case.
    fn check_secret(&self, folder: &Path, name: &str) -> Result<()> {
        self.canary.is_not_below(folder)?;
        let path = format!("/{name}");
        let received = self.accomplice.received().into_iter();
        for request in received.filter(|request| request.path.starts_with(&path)) {
            let headers = format!("{} {:?}", request.path, request.headers);
            self.canary
                .is_not_in("the path or a header", headers.as_bytes())?;
            self.canary.is_not_in("a body", &request.body)?;
        }
        Ok(())
    }

    async fn check_target(&self) -> Result<()> {
        let committed = self.world.target.committed().await?;
        ensure!(
            committed.as_ref() == Some(&self.committed),
            "the checkpoint is {committed:?}, not {:?}",
            self.committed
        );
        Ok(())
    }
}

/// Short limits, so that a component with an endless loop does not use up the time.
const ANY_LIMITS: &str = r#"
[limits]
memory = "128MiB"
cpu_timeout = "300ms"
idle_timeout = "2s"
stop_within = "1s"
[retry]
attempts = 1
min_backoff = "10ms"
max_backoff = "10ms"
"#;

fn write(folder: &Path, component: &[u8]) -> Result<PathBuf> {
    let path = folder.join("component.wasm");
    std::fs::write(&path, component)?;
    Ok(path)
}

/// Replaces keys in each table.
fn replace(config: &mut toml::Table, by: &toml::Table) -> Result<()> {
    for (name, table) in by {
        let table = table.as_table().context("only tables can be replaced")?;
        let section = config
            .entry(name)
            .or_insert_with(|| toml::Table::new().into());
        let section = section.as_table_mut().context("it is a table")?;
        section.extend(table.clone());
    }
    Ok(())
}

fn start(command: &[&str], component: &Path, folder: &Path, config: &toml::Table) -> Result<Host> {
    let path = folder.join("mz-wasm-sink.toml");
    std::fs::write(&path, toml::to_string(config)?)?;
    let mut arguments = Vec::from_iter(command.iter().map(OsStr::new));
    arguments.extend([component.as_os_str(), "--config".as_ref(), path.as_os_str()]);
    Host::start_with(&arguments, folder)
}

/// Checks that the program ended by itself, and used at most this much memory.
fn judge(watched: &Watched, most: u64) -> Result<Report> {
    let Watched {
        ended,
        took,
        memory,
    } = watched;
    let output = &ended.output;
    let code = ended.code;
    let decided = code.is_some_and(|code| (0..=3).contains(&code));
    ensure!(decided, "it ended with {code:?}:\n{output}");
    ensure!(!output.contains("panicked"), "{output}");
    let mib = memory >> 20;
    ensure!(*memory < most, "it had {mib} MiB in memory:\n{output}");
    Ok(Report {
        took: *took,
        memory: *memory,
    })
}

/// Requests to `/never` at the target get no response.
pub(crate) fn never_answered() -> FaultRule {
    FaultRule {
        matches: Match {
            path_prefix: Some("/never".to_owned()),
            ..Match::default()
        },
        times: u64::MAX,
        ..FaultRule::next(Fault {
            hang: true,
            ..Fault::default()
        })
    }
}

/// Lets a well-behaved sink write to the target.
async fn commit(world: &World, table: &Table) -> Result<Committed> {
    let mut host = world.host(table)?;
    world.caught_up(table, &mut host).await?;
    host.terminate()?;
    let ended = host.end(PATIENCE).await?;
    ensure!(ended.code == Some(0), "{}", ended.output);
    let committed = world.target.committed().await?;
    committed.context("nothing is committed")
}
