//! The machine's resource limits.

use std::path::Path;

use rustix::process::{Resource, getrlimit, setrlimit};

/// Returns how many bytes of memory the process may use: the machine's total, or the container's
/// limit if that is lower. Returns `u64::MAX` if neither is known.
pub fn memory() -> u64 {
    let read = |path: &str| std::fs::read_to_string(Path::new(path)).ok();
    let machine = read("/proc/meminfo").and_then(|text| total(&text));
    let container = read("/sys/fs/cgroup/memory.max").and_then(|text| text.trim().parse().ok());
    machine
        .into_iter()
        .chain(container)
        .min()
        .unwrap_or(u64::MAX)
}

/// Raises the open-file limit to the hard limit. Many sinks need more than the usual 1024.
pub fn allow_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "could not raise the open file limit");
    }
}

/// Parses the total memory in bytes from the first line of `/proc/meminfo`, which looks like
/// `MemTotal: 24659940 kB`.
fn total(text: &str) -> Option<u64> {
    let total = text.lines().next()?.strip_prefix("MemTotal:")?;
    let kib: u64 = total.trim().strip_suffix(" kB")?.parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_in_the_first_line() {
        let text = "MemTotal:       24659940 kB\nMemFree:         1 kB\n";
        assert_eq!(total(text), Some(24_659_940 << 10));
        assert_eq!(total("MemFree: 1 kB"), None);
        assert_eq!(total(""), None);
    }
}
