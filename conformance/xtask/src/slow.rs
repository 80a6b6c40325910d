//! Runs the end-to-end tests whose names begin with `slow_`. Each compiles a large component of its own.

use anyhow::Result;

use crate::share::Share;
use crate::{cargo_test, guests};

/// Runs the tests.
pub fn test(share: &Share) -> Result<()> {
    guests::run(&[])?;
    let arguments = ["--test", "end_to_end", "--", "--ignored", "::slow_"];
    cargo_test::selected(&arguments.map(String::from), share)
}
