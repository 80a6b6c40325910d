//! Tests the Pub/Sub sink with Google's emulator, a component of the Google Cloud CLI.

use anyhow::Result;

use crate::{packages, process};

/// Selects the tests.
pub const FILTER: &str = "googles_emulator";

/// Runs the tests. If the emulator is not installed, returns the reason.
pub fn test() -> Result<Option<&'static str>> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = std::env::split_paths(&path)
        .filter_map(|folder| folder.join("gcloud").canonicalize().ok())
        .any(|gcloud| {
            gcloud
                .with_file_name("../platform/pubsub-emulator")
                .exists()
        });
    if !is_installed {
        return Ok(Some("it needs `gcloud` with the component pubsub-emulator"));
    }
    packages::install()?;
    let mut command = process::cargo(&["test", "--workspace", "--test", "end_to_end"])?;
    process::run(command.args(["--", "--ignored", FILTER])).map(|()| None)
}
