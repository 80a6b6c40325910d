//! Checks that what was written against a release keeps working.
//!
//! The end-to-end tests that [`FILTER`] selects compare the program's JSON, routes, metrics, alerts
//! and calls to components with their records.

use anyhow::Result;

use crate::{guests, process, setup};

/// Selects the tests of this step.
pub const FILTER: &str = "interface::released::";

/// Runs those tests.
pub fn check() -> Result<()> {
    setup::servers()?;
    guests::run(&["relay".into()])?;
    let mut tests = process::cargo(&["test", "--workspace", "--test", "end_to_end"])?;
    process::run(tests.args(["--", "--ignored", FILTER]))
}
