//! Applies a plan to the configuration directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use mz_sink_files::{Durability, Mode};
use mz_sink_runtime::Failure;

use super::file::{Files, Plan, SERVE, files};
use crate::directory::read_directory;

/// What [`apply`] changed.
#[derive(Clone, Copy, Debug)]
pub struct Applied {
    /// Files created or replaced.
    pub written: usize,
    /// Files removed.
    pub removed: usize,
}

/// Copies and removes files, so that the directory of `serve` becomes the planned one.
///
/// # Errors
/// Returns an error if one of the directories is not as it was when the plan was made: nothing is
/// changed then.
pub fn apply(plan: &Plan) -> Result<Applied, Failure> {
    let cannot = |what: &str, path: &Path, error: io::Error| {
        let text = format!(
            "{} cannot be {what}: {error}; the other changes are not lost",
            path.display()
        );
        Failure::failed("apply", text)
            .map_message(|message| message.advise_after(": ", "create a new plan"))
    };
    // Only one `apply` at a time. The lock ends with the process.
    let directory = File::open(&plan.config_dir);
    let directory = directory.map_err(|error| cannot("opened", &plan.config_dir, error))?;
    let locked = directory.lock();
    locked.map_err(|error| cannot("locked", &plan.config_dir, error))?;
    unchanged(&plan.config_dir, &plan.now)?;
    unchanged(&plan.from, &plan.new)?;

    // Components come first, then tenants, then sinks, and removals last, so that no sink is without
    // a file that it needs.
    let order = |path: &&PathBuf| {
        if path.extension().is_none_or(|end| end != "toml") {
            0
        } else if path.starts_with("sinks") {
            2
        } else {
            1
        }
    };
    let mut changed: Vec<_> = plan
        .new
        .iter()
        .filter(|(path, digest)| plan.now.get(*path) != Some(digest))
        .map(|(path, _)| path)
        .collect();
    changed.sort_by_key(order);
    let is_gone = |path: &&PathBuf| !plan.new.contains_key(*path) && !path.ends_with(SERVE);
    let gone: Vec<_> = plan.now.keys().filter(is_gone).collect();
    for path in changed.iter().chain(&gone) {
        no_links(&plan.config_dir, path.parent().unwrap_or(path))?;
    }
    for path in &changed {
        let to = plan.config_dir.join(path);
        copy(&plan.from.join(path), &to).map_err(|error| cannot("written", &to, error))?;
    }
    for path in &gone {
        let path = plan.config_dir.join(path);
        fs::remove_file(&path).map_err(|error| cannot("removed", &path, error))?;
    }
    Ok(Applied {
        written: changed.len(),
        removed: gone.len(),
    })
}

/// Refuses a plan that was made for other files.
fn unchanged(directory: &Path, planned: &Files) -> Result<(), Failure> {
    let found = files(directory, &read_directory(directory, None)?)?;
    let paths = planned.keys().chain(found.keys());
    let mut other = paths.filter(|path| planned.get(*path) != found.get(*path));
    match other.next() {
        None => Ok(()),
        Some(path) => Err(Failure::usage(
            "plan-outdated",
            format!(
                "{} has changed since the plan was created, so nothing was applied",
                directory.join(path).display()
            ),
        )
        .advise("create a new plan")),
    }
}

/// Refuses a folder that is reached over a link. A tenant could have put the link there, and it could
/// lead out of the directory.
fn no_links(directory: &Path, folder: &Path) -> Result<(), Failure> {
    let mut path = directory.to_owned();
    for part in folder {
        path.push(part);
        if path.is_symlink() {
            let text = format!(
                "{} is a symbolic link, which `apply` does not follow",
                path.display()
            );
            return Err(Failure::usage("apply", text).advise("remove it, and create a new plan"));
        }
    }
    Ok(())
}

/// Replaces a file atomically. An existing file keeps its mode, and a new one gets that of `from`.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(Path::new(".")))?;
    let metadata = fs::metadata(to).or_else(|_| fs::metadata(from))?;
    let mode = Mode::Exact(metadata.permissions());
    mz_sink_files::replace(to, File::open(from)?, mode, Durability::Synced)
}
