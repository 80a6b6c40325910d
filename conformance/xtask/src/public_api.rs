//! Keeps the public API of the published libraries from growing by accident.
//!
//! Every public item of a release must keep working, so `public-api.txt` records how many each crate
//! has, and adding one takes an edit there.

use std::fs;

use anyhow::{Context, Result, ensure};

use crate::api::Api;
use crate::{process, workspace};

const LIMITS: &str = "conformance/xtask/public-api.txt";

/// Fails if a published library has another number of public items than recorded.
pub fn check() -> Result<()> {
    let root = process::root()?;
    let limits =
        fs::read_to_string(root.join(LIMITS)).with_context(|| format!("reading {LIMITS}"))?;
    let members = workspace::packages(&root)?;
    let published = workspace::published_libraries(&members);
    let api = Api::of(&members, &published)?;
    let line = |name: &&str| format!("{name} {}", api.count_shown(&name.replace('-', "_")));
    let mut changed = Vec::from_iter(published.iter().map(line));
    changed.retain(|line| !limits.lines().any(|recorded| recorded == line));
    ensure!(
        changed.is_empty(),
        "the number of public items has changed. Make a new item `pub(crate)`, or `#[doc(hidden)]` \
         if only other crates of this workspace need it. If the change is intended, put these lines \
         into {LIMITS}:\n{}",
        changed.join("\n")
    );
    println!("public API: unchanged in size");
    Ok(())
}
