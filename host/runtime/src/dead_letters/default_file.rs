//! Chooses the file of dead letters for a configuration that names no place for them.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use mz_sink_config::{CheckpointStore, Config};
use sha2::{Digest as _, Sha256};

use crate::ledger::state_directory;

/// Sets `dead_letter.path` to a file beside the checkpoint file, or else in the state directory. If
/// neither can be written, it stays unset. Internal.
#[doc(hidden)]
pub fn keep_by_default(config: &mut Config) {
    if config.dead_letter.path.is_none() && config.dead_letter_store.is_none() {
        config.dead_letter.path = default_path(config).filter(|path| is_usable(path));
    }
}

fn default_path(config: &Config) -> Option<PathBuf> {
    if let Some(CheckpointStore::File(checkpoint)) = &config.checkpoint.store {
        return Some(checkpoint.with_extension("dead-letters.jsonl"));
    }
    // One id can be used with several targets.
    let origins: Vec<_> = config
        .grants
        .http
        .iter()
        .map(|it| it.url.to_string())
        .collect();
    let target = serde_json::json!([origins, config.target_addresses()]);
    let digest = hex::encode(&Sha256::digest(target.to_string())[..8]);
    let folder = state_directory()?;
    let created = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&folder);
    created.ok()?;
    Some(folder.join(format!("{}-{digest}.dead-letters.jsonl", config.sink_id)))
}

fn is_usable(path: &Path) -> bool {
    let folder = path.parent().filter(|it| *it != Path::new(""));
    path.exists() || tempfile::tempfile_in(folder.unwrap_or(Path::new("."))).is_ok()
}
