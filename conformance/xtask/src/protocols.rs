//! Tests the examples for other protocols with Debian's MariaDB and NATS.

use std::path::Path;

use anyhow::Result;

use crate::{cargo_test, debian, packages, process};

/// Selects the tests of this step.
pub const FILTER: &str = "other_protocols::";

const PROGRAMS: [&str; 3] = [
    "/usr/sbin/mariadbd",
    "/usr/bin/mariadb",
    "/usr/sbin/nats-server",
];

/// Installs what is missing, and runs the tests.
pub fn test() -> Result<()> {
    if !PROGRAMS.iter().all(|program| Path::new(program).exists()) {
        let packages = ["mariadb-server-core", "mariadb-client-core", "nats-server"];
        debian::install(&packages, "MariaDB or NATS")?;
    }
    packages::environment("sinks/examples/other-protocols")?;
    cargo_test::build()?;
    let mut command = process::cargo(&["test", "--workspace", "--test", "end_to_end"])?;
    process::run(command.args(["--", "--ignored", FILTER]))
}
