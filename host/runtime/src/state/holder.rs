//! The files in which the holder of a sink shows what its checkpoint cannot.
//!
//! | file | content | purpose |
//! | --- | --- | --- |
//! | `NAME.renewal` | the holder's epoch and the time | A standby leaves a long write alone. |
//! | `NAME.holder` | the holder and its machine; locked while the holder lives | A restart need not wait for the lease. |
//!
//! Without either file, a sink only loses time, so errors are ignored.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use mz_sink_config::Config;

use super::failure_file::{self, HOLDER_EXTENSION, RENEWAL_EXTENSION};
use crate::last_failure::now_ms;

/// For this long, a renewal keeps a replaced holder from overwriting it.
const PRECEDENCE_MS: u64 = 60_000;

fn path(config: &Config, extension: &str) -> PathBuf {
    failure_file::path(config).with_extension(extension)
}

pub(super) fn renew(config: &Config, epoch: u64) {
    let now = now_ms();
    let has_successor =
        |(other, time): (u64, u64)| other > epoch && now.abs_diff(time) < PRECEDENCE_MS;
    if !last_renewal(config).is_some_and(has_successor) {
        let path = path(config, RENEWAL_EXTENSION);
        let text = format!("{epoch} {now}");
        drop(failure_file::write(&path, text.as_bytes()));
    }
}

pub(super) fn end_renewals(config: &Config) {
    drop(std::fs::remove_file(path(config, RENEWAL_EXTENSION)));
}

pub(super) fn last_renewal(config: &Config) -> Option<(u64, u64)> {
    let text = std::fs::read_to_string(path(config, RENEWAL_EXTENSION)).ok()?;
    let (epoch, time) = text.split_once(' ')?;
    epoch.parse().ok().zip(time.parse().ok())
}

/// Names `holder` with the running kernel, because a network file system may not share its locks.
fn on_this_machine(holder: &str) -> String {
    format!("{holder} {}", crate::machine::boot_id().unwrap_or_default())
}

pub(super) fn record(config: &Config, holder: &str) -> Option<File> {
    let path = path(config, HOLDER_EXTENSION);
    let text = on_this_machine(holder);
    failure_file::write_locked(&path, text.as_bytes()).ok()
}

pub(super) fn has_ended(config: &Config, holder: &str) -> bool {
    File::open(path(config, HOLDER_EXTENSION)).is_ok_and(|file| {
        file.try_lock_shared().is_ok()
            && io::read_to_string(&file).is_ok_and(|text| text == on_this_machine(holder))
    })
}
