//! Runs the program in a process whose memory is limited and measured.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use e2e::{Ended, Host};

/// How often the memory is measured. The system remembers the peak, so only the usage in the last
/// interval before the end can be missed.
const INTERVAL: Duration = Duration::from_millis(10);

/// How a process ended, and what it used.
pub(crate) struct Watched {
    pub(crate) ended: Ended,
    pub(crate) took: Duration,
    /// The peak memory in bytes, of the process and its largest child together.
    pub(crate) memory: u64,
}

/// When a process is asked to stop (SIGTERM).
pub(crate) struct StopAfter<'a> {
    /// As soon as the output contains this,
    pub(crate) text: &'a str,
    /// and this much more time has passed.
    pub(crate) time: Duration,
}

/// Waits for the end of a process.
pub(crate) async fn watch(
    mut host: Host,
    patience: Duration,
    mut stop_after: Option<StopAfter<'_>>,
) -> Result<Watched> {
    let id = host.id();
    if cfg!(not(target_os = "linux")) {
        bail!("this suite needs Linux to limit and measure the memory of a process");
    }
    #[cfg(target_os = "linux")]
    limit_memory(id);
    let started = Instant::now();
    let mut own = 0;
    let mut child = 0;
    let mut stop_at = None;
    while host.runs()? {
        own = own.max(peak(id));
        child = children(id).into_iter().map(peak).fold(child, u64::max);
        if let Some(stop) = stop_after.take_if(|stop| host.output().contains(stop.text)) {
            stop_at = Some(Instant::now() + stop.time);
        }
        if stop_at.take_if(|at| *at <= Instant::now()).is_some() {
            host.terminate()?;
        }
        if started.elapsed() > patience {
            bail!("it did not end within {patience:?}:\n{}", host.output());
        }
        tokio::time::sleep(INTERVAL).await;
    }
    Ok(Watched {
        took: started.elapsed(),
        memory: own + child,
        ended: host.end(patience).await.context("it has ended")?,
    })
}

#[cfg(target_os = "linux")]
fn limit_memory(id: u32) {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};

    /// The private memory that the process may have, in bytes. With more, the system would end it.
    const MEMORY: u64 = 1 << 30;
    /// The address space that the process may have, in bytes: one linear memory reserves 4 GiB.
    const ADDRESSES: u64 = 100 << 30;

    let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
    for (resource, most) in [(Resource::Data, MEMORY), (Resource::As, ADDRESSES)] {
        let limit = Rlimit {
            current: Some(most),
            maximum: Some(most),
        };
        // This fails when the process has already ended.
        let _ = prlimit(pid, resource, limit);
    }
}

/// The peak memory of a process, in bytes; 0 when it has ended.
fn peak(id: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB"));
    kib.and_then(|kib| kib.parse().ok())
        .map_or(0, |kib: u64| kib << 10)
}

/// The child processes of a process.
fn children(id: u32) -> Vec<u32> {
    let tasks = std::fs::read_dir(format!("/proc/{id}/task"));
    let tasks = tasks.into_iter().flatten().flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    let ids = lists.flat_map(|list| {
        let ids = list.split_whitespace().filter_map(|id| id.parse().ok());
        ids.collect::<Vec<_>>()
    });
    ids.collect()
}
