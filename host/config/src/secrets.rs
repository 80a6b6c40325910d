//! Where secrets come from. Their values are read when they are needed and shown nowhere.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

pub use mz_sink_connect::secret::from_file;
use mz_sink_connect::secret::{LONGEST, read, trimmed};
use mz_sink_message::{Message, setting, text};
use rustix::process::{Pid, Signal, kill_process_group};
use schemars::JsonSchema;
use serde::Deserialize;

/// A command must write its secret within this time.
const COMMAND_LIMIT: Duration = Duration::from_secs(30);

/// Pauses before a command that exited with an error runs again. They bridge a short outage of a token
/// service.
const RETRY_PAUSES_MS: [u64; 5] = [250, 500, 1000, 1500, 2000];

/// Pause between two checks whether a command has ended after it closed its output.
const POLL: Duration = Duration::from_millis(5);

/// The source of a secret, and how the sink may send it over HTTP. Set exactly one of `env`, `file`
/// and `command`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct SecretSource {
    /// An environment variable.
    pub env: Option<String>,
    /// A file.
    pub file: Option<PathBuf>,
    /// A program that prints the secret to standard output, and its arguments.
    pub command: Option<Vec<String>>,
    /// The hosts that may receive the secret. Without any, its value never leaves the host.
    pub hosts: Option<Vec<String>>,
    /// The only header that may carry it. Default: `authorization`.
    pub header: Option<String>,
    /// The full header value, with `{}` as a placeholder for the secret. Default: `Bearer {}`.
    pub template: Option<String>,
}

/// What tells a file from another one at the same path, or from what it was before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileVersion {
    device: u64,
    inode: u64,
    length: u64,
    /// When its content or its mode was changed: seconds and nanoseconds.
    changed: (i64, i64),
}

impl FileVersion {
    /// The version of a file now; `None` if there is no regular file. What comes through a pipe can
    /// be read only once.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let about = std::fs::metadata(path).ok().filter(Metadata::is_file)?;
        Some(Self {
            device: about.dev(),
            inode: about.ino(),
            length: about.len(),
            changed: (about.ctime(), about.ctime_nsec()),
        })
    }
}

/// A secret that the sink can send over HTTP. `Debug` does not show its value.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretValue {
    /// What the sink calls it.
    pub name: String,
    /// The value.
    pub value: String,
    /// The hosts that may get it.
    pub hosts: Vec<String>,
    /// The only header that may have it.
    pub header: String,
    /// The whole value of this header, with `{}` in the place of the secret.
    pub template: String,
}

impl std::fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretValue")
            .field("name", &self.name)
            .field("hosts", &self.hosts)
            .finish_non_exhaustive()
    }
}

/// The content of an environment variable.
pub(super) fn from_env(name: &str, value: Option<&String>) -> Result<String, Message> {
    match value.map(|value| mz_sink_files::without_bom(value)) {
        Some(value) if !value.is_empty() => Ok(value.into()),
        _ if !may_be_variable(name) => Err(Message::new(
            "there is no environment variable of this name (not shown, because it may be the \
             secret itself)",
        )
        .advise("use the name of a variable that holds the secret")),
        Some(_) => {
            Err(Message::new(format!("the environment variable {name} is empty")).advise("set it"))
        }
        None => Err(
            Message::new(format!("the environment variable {name} is not set")).advise("set it"),
        ),
    }
}

/// Whether a text looks like the name of an environment variable, and not like a secret. Many keys
/// have small letters and digits, which names rarely have.
fn may_be_variable(name: &str) -> bool {
    let has = |of: fn(&u8) -> bool| name.as_bytes().iter().any(of);
    let is_other = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'_';
    let begins_well = !name.starts_with(|c: char| c.is_ascii_digit());
    let is_mixed = has(u8::is_ascii_lowercase) && has(u8::is_ascii_digit);
    begins_well && name.len() <= 64 && !has(is_other) && !is_mixed
}

/// What a command writes, without a newline at its end. What it writes to standard error, which
/// may hold secrets too, is not kept. If it fails, it runs again after each of `pauses_ms`,
/// all within `limit`.
fn from_command(command: &[String], limit: Duration, pauses_ms: &[u64]) -> Result<String, Message> {
    let (program, arguments) = command
        .split_first()
        .ok_or(Message::new("the list is empty").advise("name a program and its arguments"))?;
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(|error| {
            Message::new(format!("cannot run {program}: {error}")).advise("check the path")
        })?;
    let output = child.stdout.take();
    let (sender, written) = std::sync::mpsc::channel();
    // The read needs a thread of its own: a process that the command has started may hold the pipe
    // open for ever.
    std::thread::spawn(move || {
        // The receiver is gone once the time limit has passed.
        let _ = sender.send(output.map(read).transpose());
    });
    let started = Instant::now();
    let written = written.recv_timeout(limit).ok();
    if let Some(Ok(Some(None))) = written {
        stop(&mut child);
        return Err(
            Message::new(format!("{program} wrote more than {LONGEST} bytes"))
                .advise("it must write only the secret"),
        );
    }
    let ended = written.and_then(|written| Some((written, end(&mut child, started, limit)?)));
    let Some((written, status)) = ended else {
        stop(&mut child);
        return Err(
            Message::new(format!("{program} did not exit within {limit:?}"))
                .advise("it must print the secret and exit"),
        );
    };
    if !status.success()
        && let [pause, later @ ..] = pauses_ms
        && let pause = Duration::from_millis(*pause)
        && let Some(left) = limit.checked_sub(started.elapsed() + pause)
    {
        std::thread::sleep(pause);
        return from_command(command, left, later);
    }
    match written {
        _ if !status.success() => Err(Message::new(format!(
            "{program} failed ({status}), and its standard error is hidden because it may contain \
             secrets"
        ))
        .advise("run the command manually, as the same user, to see why")),
        Ok(text) => trimmed(text.flatten().unwrap_or_default()).ok_or_else(|| {
            Message::new(format!("{program} wrote nothing")).advise("it must write the secret")
        }),
        Err(_) => Err(
            Message::new(format!("{program} wrote output that is not UTF-8"))
                .advise("it must write the secret"),
        ),
    }
}

/// Kills a command and the processes that it has started, and reaps it. Errors do not matter: the
/// processes may have ended by themselves.
fn stop(child: &mut Child) {
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
    let _ = child.wait();
}

/// Waits for the end of a process that has closed its output, at most until `limit` after
/// `started`.
fn end(child: &mut Child, started: Instant, limit: Duration) -> Option<ExitStatus> {
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Some(status),
            Ok(None) if started.elapsed() < limit => std::thread::sleep(POLL),
            _ => return None,
        }
    }
}

impl SecretSource {
    /// What is wrong with it, before anything is read.
    pub(super) fn check(&self) -> Result<(), Message> {
        let origins = [
            self.env.is_some(),
            self.file.is_some(),
            self.command.is_some(),
        ];
        match origins.iter().filter(|given| **given).count() {
            1 => Ok(()),
            0 => Err(Message::new("has no source").advise("add env, file or command")),
            _ => Err(Message::new("has more than one source")
                .advise("keep one of env, file and command")),
        }
    }

    /// The first setting that says how it is sent over HTTP.
    pub(super) fn binding(&self) -> Option<&'static str> {
        let settings = [
            ("hosts", self.hosts.is_some()),
            ("header", self.header.is_some()),
            ("template", self.template.is_some()),
        ];
        let mut given = settings.into_iter().filter(|(_, is_given)| *is_given);
        given.next().map(|(name, _)| name)
    }

    /// The secret with its value, as the sink can send it.
    pub(super) fn bound(&self, name: &str, value: String) -> SecretValue {
        let or = |given: &Option<String>, default: &str| given.clone().unwrap_or(default.into());
        SecretValue {
            name: name.to_owned(),
            value,
            hosts: self.hosts.clone().unwrap_or_default(),
            header: or(&self.header, "authorization"),
            template: or(&self.template, "Bearer {}"),
        }
    }

    /// Reads it; `variable` is the content of its environment variable. The error names the
    /// field below the secret.
    pub(super) fn read(
        &self,
        variable: Option<&String>,
    ) -> Result<String, (&'static str, Message)> {
        match (&self.env, &self.file, &self.command) {
            (Some(name), ..) => from_env(name, variable).map_err(|e| ("env", e)),
            (_, Some(path), _) => from_file(path).map_err(|e| ("file", e)),
            (.., command) => from_command(
                command.as_deref().unwrap_or_default(),
                COMMAND_LIMIT,
                &RETRY_PAUSES_MS,
            )
            .map_err(|e| ("command", e)),
        }
    }
}

/// Checks a secret that the host uses itself.
pub(super) fn check_of_host(
    name: &str,
    secrets: &BTreeMap<String, SecretSource>,
) -> Result<(), Message> {
    let Some(secret) = secrets.get(name) else {
        return Err(Message::new("names a secret that does not exist")
            .advise_with("add [{}]", [setting(&format!("secrets.{name}"))]));
    };
    match secret.binding() {
        None => Ok(()),
        Some(binding) => Err(
            Message::new("names a secret that the sink can send over HTTP").advise_with(
                "remove {} from [{}], or add another secret",
                [text(binding), setting(&format!("secrets.{name}"))],
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn run(script: &str, limit: Duration) -> Result<String, Message> {
        from_command(&["sh", "-c", script].map(Into::into), limit, &[0, 0])
    }

    #[test]
    fn a_command_gives_what_it_writes() {
        assert_eq!(run("echo s3cret", COMMAND_LIMIT).unwrap(), "s3cret");
    }

    #[test]
    fn a_command_that_fails_is_retried() {
        let runs = tempfile::NamedTempFile::new().unwrap();
        let runs = runs.path().display();
        let script = format!("echo >> {runs}; [ $(wc -l < {runs}) -eq 3 ] && echo s3cret");
        assert_eq!(run(&script, COMMAND_LIMIT).unwrap(), "s3cret");
    }

    #[test]
    fn a_command_that_fails_does_not_give_what_it_wrote() {
        let script = "echo s3cret; echo s3cret >&2; exit 3";
        let error = run(script, COMMAND_LIMIT).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("sh failed (exit status: 3), "),
            "{error}"
        );
        assert!(error.to_string().contains("manually") && !error.to_string().contains("s3cret"));
    }

    #[test]
    fn what_is_too_long_for_a_secret_is_not_read_to_its_end() {
        let error = run("while :; do echo s3cret; done", COMMAND_LIMIT).unwrap_err();
        assert!(
            error.to_string().contains("wrote more than 65536 bytes"),
            "{error}"
        );
        let error = from_file(Path::new("/dev/zero")).unwrap_err();
        assert!(
            error.to_string().contains("larger than 65536 bytes"),
            "{error}"
        );
    }

    #[test]
    fn a_command_that_does_not_end_is_stopped() {
        for script in ["exec sleep 600", "exec sleep 600 >&-"] {
            let error = run(script, Duration::from_millis(50)).unwrap_err();
            assert!(
                error.to_string().contains("did not exit within 50ms"),
                "{error}"
            );
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn what_a_command_has_started_is_stopped_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("child");
        let script = format!("sleep 600 & echo $! > {}; wait", file.display());
        let error = run(&script, Duration::from_millis(500)).unwrap_err();
        assert!(error.to_string().contains("did not exit within"), "{error}");
        let child: i32 = std::fs::read_to_string(file)
            .unwrap()
            .trim()
            .parse()
            .unwrap();
        let started = Instant::now();
        // Gone, or waiting to be reaped by the init process.
        while std::fs::read_to_string(format!("/proc/{child}/stat"))
            .is_ok_and(|stat| !stat.contains(" Z "))
        {
            assert!(
                started.elapsed() < Duration::from_secs(10),
                "{child} still runs"
            );
            std::thread::sleep(POLL);
        }
    }

    #[test]
    fn a_file_gives_its_content_without_the_newline() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(
            from_file(file.path())
                .unwrap_err()
                .to_string()
                .contains("is empty")
        );
        std::fs::write(file.path(), "s3cret\n").unwrap();
        assert_eq!(from_file(file.path()).unwrap(), "s3cret");
    }
}
