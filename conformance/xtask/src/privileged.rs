//! Runs the tests whose names begin with `privileged_`. They mount a file system.

use std::process::Command;

use anyhow::Result;

use crate::share::Share;
use crate::{cargo_test, process};

/// Runs the tests. If this user cannot mount, returns the reason.
pub fn test(share: &Share) -> Result<Option<&'static str>> {
    let folder = tempfile::tempdir()?;
    let mut mount = Command::new("unshare");
    mount.args(["--mount", "mount", "-t", "tmpfs", "tmpfs"]);
    if !process::succeeds(mount.arg(folder.path())) {
        return Ok(Some("it needs root and mount namespaces"));
    }
    let arguments = [
        "--test",
        "it",
        "--test",
        "end_to_end",
        "--",
        "--ignored",
        "::privileged_",
    ];
    cargo_test::selected(&arguments.map(String::from), share).map(|()| None)
}
