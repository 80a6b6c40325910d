//! Finds the program and the components under test.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, ensure};
use mz_sink_builtins::Builtin;
use sha2::{Digest, Sha256};

/// The folder `target/<profile>` of this build. It has the programs, and its subfolder `deps` has
/// the tests.
fn profile_folder() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    let folder = program.parent().context("there is no target folder")?;
    Ok(match folder.parent() {
        Some(profile) if folder.ends_with("deps") => profile.to_owned(),
        _ => folder.to_owned(),
    })
}

/// The `mz-wasm-sink` that was built with the same profile, or the one that `E2E_PROGRAM` names.
///
/// # Errors
/// When it is not built.
pub fn program() -> anyhow::Result<PathBuf> {
    if let Some(installed) = std::env::var_os("E2E_PROGRAM") {
        return Ok(installed.into());
    }
    let program = profile_folder()?.join("mz-wasm-sink");
    ensure!(
        program.exists(),
        "{} is missing: run `cargo build --bin mz-wasm-sink` first",
        program.display()
    );
    Ok(program)
}

/// The turbopuffer sink.
///
/// # Errors
/// When it is not built.
pub fn component() -> anyhow::Result<PathBuf> {
    guest("turbopuffer")
}

/// The file of an embedded sink, or of a component that `cargo xtask guests` builds.
///
/// # Errors
/// When it is not built.
pub fn guest(name: &str) -> anyhow::Result<PathBuf> {
    if let Some(builtin) = Builtin::named(name) {
        return unpacked(builtin);
    }
    let component = profile_folder()?.join(format!("../guests/{name}.wasm"));
    ensure!(
        component.exists(),
        "{} is missing: run `cargo xtask guests` first",
        component.display()
    );
    Ok(component)
}

fn unpacked(builtin: &Builtin) -> anyhow::Result<PathBuf> {
    static CURRENT: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let folder = profile_folder()?.join("../tmp/e2e-builtins");
    let file = folder.join(builtin.name).with_extension("wasm");
    let mut current = CURRENT.lock().unwrap_or_else(PoisonError::into_inner);
    if !current.contains(builtin.name) {
        let bytes = builtin.component()?;
        if std::fs::read(&file).ok().as_ref() != Some(&bytes) {
            // Other test programs may be reading it.
            let partial = file.with_extension(std::process::id().to_string());
            std::fs::create_dir_all(&folder)?;
            std::fs::write(&partial, bytes)?;
            std::fs::rename(partial, &file)?;
        }
        current.insert(builtin.name);
    }
    Ok(file)
}

/// Returns the cache of compiled components that all tests share. The component is in it when this
/// returns. Only the first test compiles it, and the others wait, so that it is not compiled
/// several times.
///
/// # Errors
/// When it cannot be compiled.
pub fn cache(component: &Path) -> anyhow::Result<PathBuf> {
    static FILLED: Mutex<BTreeMap<PathBuf, Arc<Mutex<bool>>>> = Mutex::new(BTreeMap::new());
    let folder = user_cache()?.join("mz-wasm-sink/components");
    let entry = {
        let mut all = FILLED.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(component.to_owned()).or_default())
    };
    let mut is_filled = entry.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_filled {
        fill(&folder, component).context("cannot fill the cache of components")?;
        *is_filled = true;
    }
    Ok(folder)
}

/// Copies the compiled component from the shared cache into a private one.
///
/// # Errors
/// When the component cannot be compiled or copied.
pub fn seed_cache(private: &Path, component: &Path) -> anyhow::Result<()> {
    let digest = hex::encode(Sha256::digest(std::fs::read(component)?));
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(private)?;
    for entry in cache(component)?.read_dir()? {
        let entry = entry?;
        let copy = private.join(entry.file_name());
        if entry.file_name().to_string_lossy().starts_with(&digest) {
            std::fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}

fn fill(cache: &Path, component: &Path) -> anyhow::Result<()> {
    let folder = folder()?;
    let config = folder.path().join("cache.toml");
    let cache_dir = serde_json::json!(cache);
    std::fs::write(
        &config,
        format!(
            "sink_id = \"e2e\"\n[materialize]\nurl = \"postgres://u@127.0.0.1/db\"\n\
             [source]\nobject = \"t\"\n[component]\ncache_dir = {cache_dir}\n"
        ),
    )
    .with_context(|| format!("cannot write {}; TMPDIR says where", config.display()))?;
    let output = std::process::Command::new(program()?)
        .arg("inspect")
        .arg(component)
        .arg("--config")
        .arg(&config)
        .envs(baseline_compiler())
        .output()?;
    let told = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "inspect failed: {told}");
    Ok(())
}

/// Returns the variable that makes a debug build compile large components quickly, as `test` and `dev` do.
/// Only a full run optimises them.
pub(crate) fn baseline_compiler() -> Option<(&'static str, &'static str)> {
    (!crate::is_full()).then_some(("MZ_WASM_SINK_TEST_BASELINE", "1"))
}

/// Replaces the cache of the user who runs the program.
pub(crate) fn user_cache() -> anyhow::Result<PathBuf> {
    Ok(profile_folder()?.join("../tmp/e2e-cache"))
}

/// The folder for the projects that tests create in a language. Compiled files there are reused by
/// the next build.
///
/// # Errors
/// When it cannot be created.
pub fn projects(language: &str) -> anyhow::Result<PathBuf> {
    let folder = profile_folder()?.join("../tmp/e2e-projects").join(language);
    std::fs::create_dir_all(folder.join(".cargo"))?;
    let folder = folder.canonicalize()?;
    let target = serde_json::json!(folder.join("target"));
    let config = format!("[build]\ntarget-dir = {target}\n");
    std::fs::write(folder.join(".cargo/config.toml"), config)?;
    Ok(folder)
}

/// Creates a temporary folder for one test.
///
/// # Errors
/// When it cannot be created.
pub fn folder() -> anyhow::Result<tempfile::TempDir> {
    tempfile::Builder::new()
        .prefix("mz-e2e-")
        .tempdir()
        .context("cannot make a temporary folder; TMPDIR says where")
}
