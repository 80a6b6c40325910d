//! Finds the programs of PostgreSQL, and the user who may run them.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Debian has the programs of each version in its own folder, and only some of them on PATH.
const DEBIAN: &str = "/usr/lib/postgresql";

/// Returns the folder with all programs of a version: that of the first `initdb` on PATH, or else
/// the newest that Debian installed.
pub(crate) fn postgres() -> anyhow::Result<PathBuf> {
    ensure!(
        std::env::var_os("MZ_TEST_NO_SERVERS").is_none(),
        r#"this test lacks #[ignore = "needs PostgreSQL"]"#
    );
    // PATH may have links to some programs only.
    let mut on_path = (folders_on_path().into_iter())
        .filter_map(|folder| folder.join("initdb").canonicalize().ok())
        .filter_map(|initdb| Some(initdb.parent()?.to_owned()))
        .filter(|folder| folder.join("postgres").is_file());
    on_path.next().or_else(newest_of_debian).context(
        "PostgreSQL is missing: run `cargo xtask setup`, or install the Debian package postgresql",
    )
}

/// Returns the path of `pgbouncer`.
pub(crate) fn pgbouncer() -> anyhow::Result<PathBuf> {
    // Debian has it in a folder that is on PATH for root only.
    let mut folders = folders_on_path();
    folders.push("/usr/sbin".into());
    let mut programs = folders.iter().map(|folder| folder.join("pgbouncer"));
    programs.find(|program| program.is_file()).context(
        "PgBouncer is missing: run `cargo xtask setup`, or install the Debian package pgbouncer",
    )
}

fn folders_on_path() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).collect()
}

fn newest_of_debian() -> Option<PathBuf> {
    let versions = std::fs::read_dir(DEBIAN).ok()?.flatten();
    let numbers = versions.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let folder = |version: u32| Path::new(DEBIAN).join(version.to_string()).join("bin");
    numbers
        .filter(|version| folder(*version).join("initdb").is_file())
        .max()
        .map(folder)
}

/// Mounts a disk that only this process and its children see, so that it goes away with them.
const WITH_DISK: &str = r#"mount -t tmpfs -o "$1" tmpfs "$2" && shift 2 && exec "$@""#;

/// The user who runs the servers. PostgreSQL and PgBouncer refuse to run as root.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Account {
    /// The ids of the user and the group, if they are not those of this process.
    other: Option<(u32, u32)>,
}

impl Account {
    /// Chooses this process's own user, or for root the user `postgres` or `nobody`.
    pub fn choose() -> anyhow::Result<Self> {
        if !rustix::process::geteuid().is_root() {
            return Ok(Self { other: None });
        }
        let ids = |name| Some((id("-u", name)?, id("-g", name)?));
        let other = ids("postgres").or_else(|| ids("nobody"));
        ensure!(
            other.is_some(),
            "PostgreSQL refuses to run as root, and there is no user `postgres` or `nobody`: \
             run this as another user"
        );
        Ok(Self { other })
    }

    /// Gives a file or folder to the user.
    pub fn own(self, path: &Path) -> anyhow::Result<()> {
        let Some((user, group)) = self.other else {
            return Ok(());
        };
        std::os::unix::fs::chown(path, Some(user), Some(group))
            .with_context(|| format!("giving {} to the user {user}", path.display()))
    }

    /// Prepares a program that works in `folder` and that no variable of the environment changes.
    pub fn command(self, program: impl AsRef<OsStr>, folder: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs([("LC_ALL", "C"), ("TZ", "UTC")]);
        command.current_dir(folder).stdin(Stdio::null());
        if let Some((user, group)) = self.other {
            command.uid(user).gid(group);
        }
        command
    }

    /// Like [`command`](Self::command), with a disk of this size at `disk`, which is a folder.
    pub fn command_with_disk(
        self,
        program: &Path,
        folder: &Path,
        disk: &Path,
        bytes: u64,
    ) -> anyhow::Result<Command> {
        let ids = self.other.context("only root can make a small disk")?;
        let user = ids.0.to_string();
        let group = ids.1.to_string();
        let mut command = Self { other: None }.command("unshare", folder);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.args(["--mount", "sh", "-c", WITH_DISK, "sh"]);
        command.arg(format!("size={bytes},uid={user},gid={group},mode=700"));
        command.arg(disk);
        command.args(["setpriv", "--clear-groups", "--reuid", &user, "--regid"]);
        command.arg(group).arg(program);
        Ok(command)
    }
}

fn id(option: &str, name: &str) -> Option<u32> {
    let output = Command::new("id").args([option, name]).output().ok()?;
    String::from_utf8(output.stdout).ok()?.trim().parse().ok()
}
