//! The files in which the holder of a sink shows what its checkpoint cannot.
//!
//! | file | content | purpose |
//! | --- | --- | --- |
//! | `NAME.renewal` | a deadline in milliseconds since the Unix epoch | A standby leaves a long write alone. |
//! | `NAME.holder` | the holder and its machine; locked while the holder lives | A restart need not wait for the lease. |
//!
//! Without either file, a sink only loses time, so errors are ignored.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use mz_sink_config::Config;

use super::failure_file::{self, HOLDER_EXTENSION, RENEWAL_EXTENSION};
use crate::last_failure::now_ms;

/// A deadline that is further ahead than this comes from a wrong clock.
const MAX_AHEAD_MS: u64 = 120_000;

fn path(config: &Config, extension: &str) -> PathBuf {
    failure_file::path(config).with_extension(extension)
}

pub(super) fn renew(config: &Config, valid_for: Option<Duration>) {
    let result = match valid_for {
        Some(time) => {
            let deadline = now_ms().saturating_add(time.as_millis() as u64);
            failure_file::write(
                &path(config, RENEWAL_EXTENSION),
                deadline.to_string().as_bytes(),
            )
        }
        None => std::fs::remove_file(path(config, RENEWAL_EXTENSION)),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "the claim's renewal was not recorded");
    }
}

pub(super) fn is_renewed(config: &Config) -> bool {
    let (text, now) = (
        std::fs::read_to_string(path(config, RENEWAL_EXTENSION)),
        now_ms(),
    );
    let deadline = text.ok().and_then(|text| text.parse().ok());
    deadline.is_some_and(|deadline| (now..now + MAX_AHEAD_MS).contains(&deadline))
}

/// Names `holder` with the running kernel, because a network file system may not share its locks.
fn on_this_machine(holder: &str) -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    format!("{holder} {}", boot.unwrap_or_default())
}

pub(super) fn record(config: &Config, holder: &str) -> Option<File> {
    let (path, text) = (path(config, HOLDER_EXTENSION), on_this_machine(holder));
    failure_file::write_locked(&path, text.as_bytes()).ok()
}

pub(super) fn has_ended(config: &Config, holder: &str) -> bool {
    File::open(path(config, HOLDER_EXTENSION)).is_ok_and(|file| {
        file.try_lock_shared().is_ok()
            && io::read_to_string(&file).is_ok_and(|text| text == on_this_machine(holder))
    })
}
