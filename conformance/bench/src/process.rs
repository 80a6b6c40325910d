//! Measured processes. They are killed when they are dropped.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A process started for a measurement.
pub struct Process {
    child: Child,
}

/// The resources that a process has used, as the kernel reports them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system time, in seconds.
    pub cpu_seconds: f64,
    /// The peak memory, in bytes.
    pub peak_bytes: u64,
}

impl Process {
    /// Starts a process.
    pub fn start(command: &mut Command) -> anyhow::Result<Self> {
        let child = command
            .spawn()
            .with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Self { child })
    }

    /// Starts a server and waits for the line that says where it listens.
    pub fn server(command: &mut Command) -> anyhow::Result<(Self, String)> {
        let mut process = Self::start(command.stdout(Stdio::piped()))?;
        let output = process.child.stdout.take().context("no output")?;
        for line in BufReader::new(output).lines() {
            if let Some(url) = line?.strip_prefix("listening on ") {
                return Ok((process, url.into()));
            }
        }
        bail!(
            "{} did not say where it listens",
            command.get_program().display()
        )
    }

    /// Fails when the process has ended.
    pub fn check_running(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("a contender ended early with {status}"),
        }
    }

    /// Whether the process has ended successfully; false while it runs.
    pub fn has_succeeded(&mut self) -> anyhow::Result<bool> {
        match self.child.try_wait()? {
            None => Ok(false),
            Some(status) if status.success() => Ok(true),
            Some(status) => bail!("a contender ended with {status}"),
        }
    }

    /// Waits until the process has ended successfully, and returns what it has used.
    pub async fn finished(&mut self) -> anyhow::Result<Usage> {
        let (status, usage) = self.ended().await?;
        ensure!(status.success(), "a contender ended with {status}");
        Ok(usage)
    }

    /// Waits until the process has ended, and returns its status and what it has used.
    pub async fn ended(&mut self) -> anyhow::Result<(ExitStatus, Usage)> {
        let mut usage = Usage::default();
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok((status, usage));
            }
            // The usage of a process that has ended cannot be read, so keep the last one.
            usage = self.usage().unwrap_or(usage);
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Sends SIGTERM, and waits until the process has ended successfully.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        if !self.has_succeeded()? {
            kill(Pid::from_raw(self.child.id().try_into()?), Signal::SIGTERM)?;
        }
        while !self.has_succeeded()? {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Returns what the process has used so far.
    pub fn usage(&self) -> anyhow::Result<Usage> {
        usage(self.child.id())
    }

    /// Returns the peak memory of a running child of the process, in bytes.
    pub fn child_peak(&self) -> Option<u64> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).ok()?;
        threads.flatten().find_map(|thread| {
            let children = std::fs::read_to_string(thread.path().join("children")).ok()?;
            let child = children.split_whitespace().next()?.parse().ok()?;
            Some(usage(child).ok()?.peak_bytes)
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail when the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns what the process with this id has used so far.
pub fn usage(id: u32) -> anyhow::Result<Usage> {
    let status = std::fs::read_to_string(format!("/proc/{id}/status"))?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .and_then(|line| line.split_whitespace().next())
        .context("no VmHWM")?;
    Ok(Usage {
        cpu_seconds: stat(id)?.cpu_seconds,
        peak_bytes: peak.parse::<u64>()? * 1024,
    })
}

/// CPU time of this process, in seconds.
pub fn own_cpu_seconds() -> anyhow::Result<f64> {
    Ok(stat(std::process::id())?.cpu_seconds)
}

/// CPU time of the descendants of this process that have ended and been waited for, in seconds.
pub fn reaped_cpu_seconds() -> anyhow::Result<f64> {
    Ok(stat(std::process::id())?.ended_children_cpu_seconds)
}

/// CPU time of a process and its children, in seconds. Children that have ended count, too.
pub fn family_cpu_seconds(parent: u32) -> anyhow::Result<f64> {
    loop {
        let before = stat(parent)?;
        let children = children_cpu_seconds(parent)?;
        // A child that ends meanwhile could be missing, or count twice.
        let ended = before.ended_children_cpu_seconds;
        if stat(parent)?.ended_children_cpu_seconds == ended {
            return Ok(before.cpu_seconds + ended + children);
        }
    }
}

fn children_cpu_seconds(parent: u32) -> anyhow::Result<f64> {
    let mut seconds = 0.0;
    for entry in std::fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let Some(id) = name.to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        // Any process may end meanwhile.
        if let Ok(child) = stat(id)
            && child.parent == parent
        {
            seconds += child.cpu_seconds;
        }
    }
    Ok(seconds)
}

struct Stat {
    parent: u32,
    cpu_seconds: f64,
    ended_children_cpu_seconds: f64,
}

fn stat(id: u32) -> anyhow::Result<Stat> {
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat"))?;
    // The process name may contain spaces, so fields are counted after it.
    let fields: Vec<_> = stat
        .rsplit_once(')')
        .context("unexpected /proc/PID/stat")?
        .1
        .split_whitespace()
        .collect();
    let seconds = |user: usize| -> anyhow::Result<f64> {
        let ticks: f64 = fields[user].parse::<f64>()? + fields[user + 1].parse::<f64>()?;
        Ok(ticks / 100.0)
    };
    Ok(Stat {
        parent: fields[1].parse()?,
        cpu_seconds: seconds(11)?,
        ended_children_cpu_seconds: seconds(13)?,
    })
}
