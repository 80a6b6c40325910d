//! The machine's identity and resource limits.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::Failure;

/// The memory that is left to the workers. It exceeds what a read can allocate in [`POLL_INTERVAL`].
const RESERVE: u64 = 48 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns how many bytes of memory the process may use: the machine's total, or the container's
/// limit if that is lower. Returns `u64::MAX` if neither is known.
pub fn memory() -> u64 {
    let limit = MemoryCgroup::of_process().map(|cgroup| cgroup.limit);
    limit.unwrap_or_else(machine_memory)
}

/// Resolves when the container is about to reach its memory limit, at which the kernel would kill
/// its largest process, or all of them. Work that can be abandoned should then end.
pub async fn memory_exhausted() -> Failure {
    let Some(cgroup) = MemoryCgroup::of_process() else {
        return std::future::pending().await;
    };
    while cgroup.available().is_none_or(|bytes| bytes >= RESERVE) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let text = "stopped, because the container is about to reach its memory limit";
    Failure::failed("runtime", text).advise("raise the limit, or run the command elsewhere")
}

fn machine_memory() -> u64 {
    static BYTES: LazyLock<Option<u64>> = LazyLock::new(|| {
        if cfg!(target_os = "macos") {
            sysctl("hw.memsize")?.trim().parse().ok()
        } else {
            total(&fs::read_to_string("/proc/meminfo").ok()?)
        }
    });
    BYTES.unwrap_or(u64::MAX)
}

/// Returns the id of the running kernel, which differs on every machine and after every boot.
pub(crate) fn boot_id() -> Option<&'static str> {
    static ID: LazyLock<Option<String>> = LazyLock::new(|| {
        if cfg!(target_os = "macos") {
            sysctl("kern.bootsessionuuid")
        } else {
            fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
        }
    });
    ID.as_deref()
}

/// Reads a variable of the kernel on macOS, which has no `/proc`.
fn sysctl(name: &str) -> Option<String> {
    let output = Command::new("/usr/sbin/sysctl").args(["-n", name]).output();
    let output = output.ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

/// The names with which a cgroup version reports memory.
#[derive(Debug)]
struct CgroupLayout {
    /// The controller's name in `/proc/self/cgroup`, which is also its folder.
    controller: &'static str,
    limit: &'static str,
    usage: &'static str,
    /// The entries of `memory.stat` for the page cache, which the kernel reclaims before it kills.
    page_cache: [&'static str; 2],
}

const CGROUP_LAYOUTS: [CgroupLayout; 2] = [
    CgroupLayout {
        controller: "memory",
        limit: "memory.limit_in_bytes",
        usage: "memory.usage_in_bytes",
        page_cache: ["total_active_file", "total_inactive_file"],
    },
    CgroupLayout {
        controller: "",
        limit: "memory.max",
        usage: "memory.current",
        page_cache: ["active_file", "inactive_file"],
    },
];

/// A control group with a memory limit, such as a container.
#[derive(Debug)]
struct MemoryCgroup {
    folder: PathBuf,
    layout: &'static CgroupLayout,
    limit: u64,
}

impl MemoryCgroup {
    /// The process's cgroup, or the ancestor with the lowest limit, if that is below the machine's memory.
    fn of_process() -> Option<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
        let lowest = Self::lowest(Path::new("/sys/fs/cgroup"), &memberships)?;
        (lowest.limit < machine_memory()).then_some(lowest)
    }

    fn lowest(root: &Path, memberships: &str) -> Option<Self> {
        let limited = CGROUP_LAYOUTS.iter().filter_map(|layout| {
            let path = memberships.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
                let mut controllers = controllers.split(',');
                controllers
                    .any(|name| name == layout.controller)
                    .then_some(path)
            })?;
            // A container without a cgroup namespace finds its own cgroup at the root.
            Some(Path::new(path).ancestors().filter_map(move |path| {
                let folder = root.join(layout.controller).join(path);
                let limit = read_number(&folder.join(layout.limit))?;
                Some(Self {
                    folder,
                    layout,
                    limit,
                })
            }))
        });
        limited.flatten().min_by_key(|cgroup| cgroup.limit)
    }

    /// How many more bytes its processes can allocate before the kernel kills one of them.
    fn available(&self) -> Option<u64> {
        let usage = read_number(&self.folder.join(self.layout.usage))?;
        let stat = fs::read_to_string(self.folder.join("memory.stat")).ok()?;
        let entries = stat.lines().filter_map(|line| line.split_once(' '));
        let page_cache = entries.filter(|(name, _)| self.layout.page_cache.contains(name));
        let page_cache = page_cache.filter_map(|(_, bytes)| bytes.parse::<u64>().ok());
        Some(
            self.limit
                .saturating_sub(usage.saturating_sub(page_cache.sum())),
        )
    }
}

fn read_number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Raises the open-file limit to the hard limit. The usual 1024, or 256 on macOS, is too low for many
/// sinks or many concurrent requests.
pub fn allow_open_files() {
    let set = |limit| setrlimit(Resource::Nofile, limit);
    if let Err(error) = raise_open_files(getrlimit(Resource::Nofile), set) {
        tracing::warn!(%error, "could not raise the open file limit");
    }
}

fn raise_open_files(
    limit: Rlimit,
    mut set: impl FnMut(Rlimit) -> rustix::io::Result<()>,
) -> rustix::io::Result<()> {
    // The hard limit of macOS is infinite, but its setrlimit(2) promises only this soft limit.
    const OPEN_MAX: u64 = 10_240;
    let mut raise_to = |current| set(Rlimit { current, ..limit });
    raise_to(limit.maximum).or_else(|_| raise_to(limit.current.map(|now| now.max(OPEN_MAX))))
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
    fn the_open_file_limit_rises_as_far_as_the_system_accepts() {
        for (current, maximum, accepted, expected) in [
            (1024, Some(524_288), u64::MAX, 524_288),
            (256, None, 61_440, 10_240),
            (50_000, None, 61_440, 50_000),
        ] {
            let mut now = Some(current);
            let limit = Rlimit {
                current: now,
                maximum,
            };
            let raised = raise_open_files(limit, |new| {
                assert_eq!(new.maximum, maximum);
                let valid = new.current.filter(|files| *files <= accepted);
                now = Some(valid.ok_or(rustix::io::Errno::INVAL)?);
                Ok(())
            });
            assert_eq!((raised, now), (Ok(()), Some(expected)));
        }
    }

    #[test]
    fn the_machine_has_a_known_memory_size_and_boot_id() {
        assert_ne!(machine_memory(), u64::MAX);
        assert_eq!(boot_id().map(|id| id.trim().len()), Some(36));
    }

    #[test]
    fn the_lowest_limit_of_either_cgroup_version_applies() -> std::io::Result<()> {
        let root = tempfile::tempdir()?;
        for (file, content) in [
            ("memory/memory.limit_in_bytes", "9000\n"),
            ("memory/pod/memory.limit_in_bytes", "1000\n"),
            ("memory/pod/memory.usage_in_bytes", "900\n"),
            (
                "memory/pod/memory.stat",
                "active_file 1\ntotal_active_file 20\ntotal_inactive_file 30\n",
            ),
            ("memory/pod/a/memory.limit_in_bytes", "2000\n"),
            ("unit/memory.max", "500\n"),
            ("unit/memory.current", "400\n"),
            (
                "unit/memory.stat",
                "anon 300\nactive_file 1\ninactive_file 2\n",
            ),
            ("unlimited/memory.max", "max\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.with_file_name(""))?;
            fs::write(path, content)?;
        }
        for (memberships, expected) in [
            ("5:cpu:/b\n4:memory:/pod/a\n0::/", Some((1000, Some(150)))),
            ("4:memory:/not/mounted", Some((9000, None))),
            ("0::/unit", Some((500, Some(103)))),
            ("0::/unlimited", None),
        ] {
            let found = MemoryCgroup::lowest(root.path(), memberships);
            let found = found.map(|cgroup| (cgroup.limit, cgroup.available()));
            assert_eq!(found, expected, "{memberships}");
        }
        Ok(())
    }

    #[test]
    fn the_total_is_in_the_first_line() {
        let text = "MemTotal:       24659940 kB\nMemFree:         1 kB\n";
        assert_eq!(total(text), Some(24_659_940 << 10));
        assert_eq!(total("MemFree: 1 kB"), None);
        assert_eq!(total(""), None);
    }
}
