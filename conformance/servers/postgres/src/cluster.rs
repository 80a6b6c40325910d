//! One PostgreSQL cluster.

use std::fs::{File, Permissions};
use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicU32;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio_postgres::Client;

use crate::options::Options;
use crate::programs::{self, Account};
use crate::server::Server;
use crate::tls::Authority;
use crate::{SUPERUSER, connect, template, url};

/// A start must succeed within this time, which includes the recovery after a crash.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The file in which a server writes how it is.
const STATUS: &str = "data/postmaster.pid";

/// A running PostgreSQL server with its own data. Dropping this stops it and removes the data. The
/// same happens when the process ends in any other way.
pub struct Cluster {
    server: Server,
    account: Account,
    programs: PathBuf,
    port: u16,
    authority: Option<Authority>,
    small_disk: Option<u64>,
    pub(crate) databases: AtomicU32,
}

impl Cluster {
    /// Starts a new cluster. This takes less than half a second, and a second more when this build
    /// has started none yet.
    ///
    /// # Errors
    /// When PostgreSQL is not installed, or refuses to start. The error has the server's messages.
    pub async fn start(options: Options) -> anyhow::Result<Self> {
        let mut cluster = Self::without_data(options.small_disk)?;
        if !options.tls_names.is_empty() {
            let authority = Authority::new()?;
            std::fs::write(cluster.authority_file(), authority.certificate())?;
            cluster.authority = Some(authority);
            cluster.write_certificate(&options.tls_names)?;
        }
        let folder = cluster.server.folder().to_owned();
        let programs = cluster.programs.clone();
        let account = cluster.account;
        let prepared = move || {
            template::copy_into(&folder, &programs, account)?;
            configure(&folder.join("data"), &options)
        };
        tokio::task::spawn_blocking(prepared).await??;
        cluster.find_port().await?;
        cluster.create_tablespace().await?;
        Ok(cluster)
    }

    /// Starts a standby of this server: it has the same data, follows all changes, and refuses to
    /// write until somebody calls `pg_promote()` in it.
    ///
    /// # Errors
    /// When this server does not run or has a small disk, or the standby refuses to start.
    pub async fn standby(&self) -> anyhow::Result<Self> {
        let mut standby = Self::without_data(None)?;
        let folder = standby.server.folder();
        let mut copy = (self.account).command(self.programs.join("pg_basebackup"), folder);
        copy.args(["--pgdata=data", "--write-recovery-conf", "--no-sync"]);
        copy.args(["--checkpoint=fast", "--username", SUPERUSER, "--host"]);
        copy.arg(self.server.folder());
        copy.arg(format!("--port={}", self.port));
        tokio::task::spawn_blocking(move || template::run(&mut copy)).await??;
        if self.authority.is_some() {
            for file in ["authority.pem", "server.crt", "server.key"] {
                template::copy(&self.server.folder().join(file), &folder.join(file))?;
            }
        }
        standby.find_port().await?;
        Ok(standby)
    }

    /// Switches over as an administrator would: stops this server, promotes `standby`, and starts
    /// this one again as its standby.
    ///
    /// # Errors
    /// When a server does not run or refuses to start.
    pub async fn switch_over_to(&mut self, standby: &Self) -> anyhow::Result<()> {
        let follow = format!(
            "ALTER SYSTEM SET primary_conninfo = 'host={} port={} user={SUPERUSER}'",
            standby.socket_folder().display(),
            standby.port
        );
        let admin = self.connect().await?;
        admin.batch_execute(&follow).await?;
        // A clean shutdown sends the rest of the log, but only to a standby that is connected.
        let start = Instant::now();
        let streaming = "SELECT FROM pg_stat_replication WHERE state = 'streaming'";
        while admin.query(streaming, &[]).await?.is_empty() {
            ensure!(
                start.elapsed() < START_LIMIT,
                "the standby does not connect"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.stop().await?;
        let promote = "SELECT pg_promote()";
        standby.connect().await?.batch_execute(promote).await?;
        let signal = self.server.folder().join("data/standby.signal");
        File::create(&signal)?;
        self.account.own(&signal)?;
        self.restart().await
    }

    /// The address of the server, which stays the same after a restart.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The folder with the server's Unix socket. There, no role needs a password.
    #[must_use]
    pub fn socket_folder(&self) -> &Path {
        self.server.folder()
    }

    /// The URL for a role with the password [`PASSWORD`](crate::PASSWORD).
    #[must_use]
    pub fn url(&self, role: &str, database: &str) -> String {
        url(self.address(), role, database)
    }

    /// The path of another program of the same version, such as `psql`.
    #[must_use]
    pub fn program(&self, name: &str) -> PathBuf {
        self.programs.join(name)
    }

    /// The certificate of the authority that signed the server's certificate, for `sslrootcert`.
    /// There is no such file without [`Options::tls_names`].
    #[must_use]
    pub fn authority_file(&self) -> PathBuf {
        self.server.folder().join("authority.pem")
    }

    /// Connects as the superuser to the database `postgres`.
    ///
    /// # Errors
    /// When the server does not run or refuses the connection.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        connect(&self.url(SUPERUSER, "postgres")).await
    }

    /// Everything that the server has logged.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn log(&self) -> anyhow::Result<String> {
        std::fs::read_to_string(self.server.log()).context("reading the log of the server")
    }

    /// Gives the running server another certificate of the same authority. Connections from now on
    /// get it.
    ///
    /// # Errors
    /// When the server has no TLS or does not run.
    pub async fn replace_certificate(&self, names: &[String]) -> anyhow::Result<()> {
        self.write_certificate(names)?;
        let id = self.server.id().context("the server is stopped")?;
        let reloads = || anyhow::Ok(self.log()?.matches("reloading configuration files").count());
        let before = reloads()?;
        kill_process(id, Signal::HUP)?;
        let start = Instant::now();
        while reloads()? == before {
            ensure!(start.elapsed() < START_LIMIT, "the server does not reload");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Stops the server in order. Running transactions are rolled back.
    ///
    /// # Errors
    /// When the server cannot be watched.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.server.end(Signal::INT).await
    }

    /// Stops the server at once, as an administrator would in an emergency (`immediate`). Clients
    /// still get an error with SQLSTATE 57P02. The next start recovers the data from the log.
    ///
    /// # Errors
    /// When the server cannot be watched.
    pub async fn crash(&mut self) -> anyhow::Result<()> {
        self.server.end(Signal::QUIT).await
    }

    /// Kills all processes of the server with `kill -9`. Clients only see that the connection ends.
    /// The next start recovers the data from the log.
    ///
    /// # Errors
    /// When the processes cannot be found.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        let Some(id) = self.server.id() else {
            return Ok(());
        };
        // A stopped server starts no more processes.
        kill_process(id, Signal::STOP)?;
        let children = children(id)?;
        for child in &children {
            // It may have ended by itself.
            let _ = kill_process(*child, Signal::KILL);
        }
        self.server.end(Signal::KILL).await?;
        // The next start is refused while one of them still has the shared memory.
        let killed = Instant::now();
        while children
            .iter()
            .any(|child| test_kill_process(*child).is_ok())
        {
            ensure!(
                killed.elapsed() < START_LIMIT,
                "the killed server does not end"
            );
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let status = std::fs::read_to_string(self.server.folder().join(STATUS))?;
        remove_shared_memory(&status)
    }

    /// Starts the server again with the same data and address. If it still runs, it is stopped
    /// first, as by [`stop`](Self::stop).
    ///
    /// # Errors
    /// When the server refuses to start. The error has the server's messages.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.stop().await?;
        let folder = self.server.folder().to_owned();
        let mut command = self.command(&folder)?;
        command.args(["-D", "data", "-p", &self.port.to_string(), "-k"]);
        command.arg(&folder);
        self.server.run(command)?;
        let status = folder.join(STATUS);
        let is_ready = |id| std::fs::read_to_string(&status).is_ok_and(|text| is_ready(&text, id));
        self.server.ready(START_LIMIT, is_ready).await
    }

    fn without_data(small_disk: Option<u64>) -> anyhow::Result<Self> {
        let account = Account::choose()?;
        Ok(Self {
            programs: programs::postgres()?,
            server: Server::new(account)?,
            account,
            port: 0,
            authority: None,
            small_disk,
            databases: AtomicU32::new(0),
        })
    }

    /// Starts the server on a free port.
    async fn find_port(&mut self) -> anyhow::Result<()> {
        // Another process can take the port before the server does.
        for _ in 0..5 {
            self.port = free_port()?;
            match self.restart().await {
                Err(error) if error.to_string().contains("could not bind") => {}
                started => return started,
            }
        }
        bail!("found no free port on 127.0.0.1")
    }

    fn command(&self, folder: &Path) -> anyhow::Result<Command> {
        let program = self.programs.join("postgres");
        let Some(bytes) = self.small_disk else {
            return Ok(self.account.command(program, folder));
        };
        let disk = folder.join("small");
        std::fs::create_dir_all(&disk)?;
        self.account
            .command_with_disk(&program, folder, &disk, bytes)
    }

    async fn create_tablespace(&self) -> anyhow::Result<()> {
        if self.small_disk.is_none() {
            return Ok(());
        }
        let client = self.connect().await?;
        let disk = self.server.folder().join("small");
        let create = format!("CREATE TABLESPACE small LOCATION '{}'", disk.display());
        client.batch_execute(&create).await?;
        let grant = "GRANT CREATE ON TABLESPACE small TO PUBLIC";
        Ok(client.batch_execute(grant).await?)
    }

    fn write_certificate(&self, names: &[String]) -> anyhow::Result<()> {
        let authority = self.authority.as_ref().context("the server has no TLS")?;
        let identity = authority.identity(names)?;
        let key = self.server.folder().join("server.key");
        std::fs::write(
            self.server.folder().join("server.crt"),
            identity.certificate,
        )?;
        std::fs::write(&key, identity.key)?;
        // The server refuses a key that others can read.
        std::fs::set_permissions(&key, Permissions::from_mode(0o600))?;
        self.account.own(&key)
    }
}

fn configure(data: &Path, options: &Options) -> anyhow::Result<()> {
    let mut settings = File::options()
        .append(true)
        .open(data.join("postgresql.conf"))?;
    settings.write_all(options.lines().as_bytes())?;
    // The first rule that fits counts.
    let access = data.join("pg_hba.conf");
    let rules = std::fs::read_to_string(&access)?;
    std::fs::write(&access, format!("{}\n{rules}", options.access.join("\n")))?;
    Ok(())
}

/// Returns a port that is free now. It is below those that systems give to programs that do not
/// care, so it is still free after the server was stopped for a while.
pub(crate) fn free_port() -> anyhow::Result<u16> {
    let random = RandomState::new();
    (0..100_u32)
        .map(|attempt| 10_000 + (random.hash_one(attempt) % 20_000) as u16)
        .find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok())
        .context("found no free port on 127.0.0.1")
}

/// Whether the server with this process id accepts clients, by its status file. `pg_ctl` finds this
/// out in the same way.
fn is_ready(status: &str, id: u32) -> bool {
    let lines: Vec<&str> = status.lines().map(str::trim).collect();
    lines.first() == Some(&id.to_string().as_str()) && lines.get(7) == Some(&"ready")
}

/// Removes the segment that a killed server leaves in the system. Its next start would do this, too,
/// but there may be none.
fn remove_shared_memory(status: &str) -> anyhow::Result<()> {
    let key_and_id = status.lines().nth(6).unwrap_or_default();
    let Some(id) = key_and_id.split_whitespace().nth(1) else {
        // It was killed before it had one.
        return Ok(());
    };
    template::run(Command::new("ipcrm").args(["-m", id])).map(drop)
}

fn children(parent: Pid) -> anyhow::Result<Vec<Pid>> {
    let mut command = Command::new("pgrep");
    command.args(["-P", &parent.as_raw_nonzero().to_string()]);
    let output = command.output().context("starting `pgrep`")?;
    let ids = String::from_utf8(output.stdout)?;
    ids.lines()
        .map(|id| Pid::from_raw(id.parse()?).context("0 is no process"))
        .collect()
}
