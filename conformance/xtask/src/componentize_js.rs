//! Tests a component that componentize-js builds with its default settings.

use anyhow::Result;

use crate::{cargo_test, guests, process};

/// Runs the test.
pub fn test() -> Result<()> {
    // This also installs the tool.
    guests::run(&["minimal-typescript".into()])?;
    cargo_test::build()?;
    process::run(&mut process::cargo(&[
        "test",
        "--workspace",
        "--test",
        "end_to_end",
        "--",
        "--ignored",
        "defaults_of_componentize_js",
    ])?)
}
