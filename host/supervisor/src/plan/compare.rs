//! Compares two configuration directories and validates the proposed one.

use std::collections::BTreeMap;
use std::path::Path;

use mz_sink_config::tenants::{Listing, SinkName, TenantSink};
use mz_sink_config::{ComponentPlace, TokenSource};
use mz_sink_runtime::{Builtin, Failure};

use super::diff::{self, Change};
use super::dry_run::DryRun;
use super::effects::{Silent, effects};
use super::file::{Files, Plan, files};
use crate::admin::shared_tokens;
use crate::directory::read_directory;
use crate::env;

/// The result of [`compare`].
pub struct Comparison {
    /// The sinks that would change.
    pub changes: BTreeMap<SinkName, Change>,
    /// What the changes mean for the rows in the targets.
    pub effects: BTreeMap<SinkName, Vec<String>>,
    /// The number of sinks in the proposed directory.
    pub sinks: usize,
    /// Errors in the proposed directory. Do not apply the plan unless this is empty.
    pub errors: Vec<String>,
    /// The files to change.
    pub plan: Plan,
}

/// Plans replacing `config_dir`, whose listing is `now`, with `from`. Blocks while it compiles.
/// Also returns the warnings about the proposed directory.
///
/// # Errors
/// Returns an error if a directory or the component cache is unusable.
pub async fn compare(
    config_dir: &Path,
    now: &Listing,
    from: &Path,
) -> Result<(Comparison, Vec<String>), Failure> {
    let new = read_directory(from, None)?;
    let now_files = files(config_dir, now)?;
    let new_files = files(from, &new)?;
    let digest = |files: &Files, root: &Path, sink: &TenantSink| match &sink.component {
        ComponentPlace::File(path) if Builtin::resolve(path).is_some() => {
            Some(sink.component.to_string())
        }
        ComponentPlace::File(path) => files.get(path.strip_prefix(root).ok()?).cloned(),
        ComponentPlace::Image(image) => Some(image.digest.clone()),
    };
    let changes = diff::between(now, &new, |before, after| {
        digest(&now_files, config_dir, before) == digest(&new_files, from, after)
    });
    let mut errors = file_errors(&new);
    // `apply` does not copy the files of tokens, so those in `config_dir` count.
    errors.extend(shared_tokens(&new, |source| {
        let relative = source
            .file
            .as_ref()
            .and_then(|file| file.strip_prefix(from).ok());
        let applied = TokenSource {
            env: source.env.clone(),
            file: relative.map(|file| config_dir.join(file)),
        };
        applied.read(&env).or_else(|_| source.read(&env)).ok()
    }));
    let mut dry_run = DryRun::new(now, &new, errors)?;
    let mut found = BTreeMap::new();
    let mut silent = Silent::new();
    for (name, sink) in &new.sinks {
        let Ok(sink) = sink else { continue };
        let former = now.sinks.get(name).and_then(|sink| sink.as_ref().ok());
        let sessions = |sink: &TenantSink| sink.config.provenance.sessions;
        if !changes.contains_key(name) && former.map(sessions) == Some(sessions(sink)) {
            continue;
        }
        if let Some((proposed, former)) = dry_run.prepare(name, sink).await.zip(former) {
            // A component that no longer loads must not prevent its replacement.
            let current = dry_run.load(name, former).await;
            let current = (&former.config, current.as_ref().unwrap_or(&proposed));
            let lines = effects(current, (&sink.config, &proposed), &mut silent).await;
            found.insert(name.clone(), lines);
        }
    }
    let comparison = Comparison {
        changes,
        effects: found,
        sinks: new.sinks.len(),
        errors: dry_run.errors,
        plan: Plan::new(config_dir.into(), now_files, from.into(), new_files),
    };
    Ok((comparison, dry_run.warnings))
}

/// All configuration errors of a listing.
pub fn config_errors(listing: &Listing) -> Vec<String> {
    let mut errors = file_errors(listing);
    errors.extend(shared_tokens(listing, |source| source.read(&env).ok()));
    errors
}

fn file_errors(listing: &Listing) -> Vec<String> {
    let of_sinks = listing.sinks.iter().filter_map(|(name, sink)| {
        let error = sink.as_ref().err()?;
        Some(format!("{name}: {error}"))
    });
    let others = listing.problems.iter().map(ToString::to_string);
    of_sinks.chain(others).collect()
}
