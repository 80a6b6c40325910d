//! What happens to files that are not, or not quite, sinks; and the cache of compiled ones.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::support::{Guest, default_engine, new_engine, save};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_sandbox::{Engine, EngineOptions, LoadError, SinkComponent};

fn engine() -> Engine {
    default_engine()
}

fn load(bytes: &[u8]) -> Result<SinkComponent, LoadError> {
    let dir = tempfile::tempdir().expect("a directory");
    SinkComponent::load(&engine(), &save(dir.path(), bytes))
}

fn refusal(bytes: &[u8]) -> LoadError {
    load(bytes).expect_err("this is no sink")
}

/// A component with these lines of text in it.
fn component(body: &str) -> Vec<u8> {
    wat::parse_str(format!("(component {body})")).expect("valid WAT")
}

#[tokio::test]
async fn a_sink_says_what_it_is_without_being_granted_anything() {
    let bytes = Guest::default().build();
    let component = load(&bytes).expect("a sink");
    let found = component.inspect().await.expect("a description");
    assert_eq!((&*found.name, &*found.version), ("hand-made", "1.2.3"));
    assert_eq!(found.guarantee, Guarantee::Convergent);
    assert_eq!(found.envelope, Envelope::Upsert);
    assert!(found.netted);
    assert_eq!(found.config_schema, "{}");
    assert_eq!(found.wit_version, "0.1.0");
    assert_eq!(found.size, bytes.len() as u64);
    assert!(found.digest.starts_with("sha256:") && found.digest.len() == 7 + 64);
    assert!(
        found
            .imports
            .contains(&"materialize:sink/changes@0.1.0".to_owned())
    );
    assert!(!found.imports.iter().any(|name| name.contains("http")));
    assert_eq!(found.exports, ["materialize:sink/sink@0.1.0"]);
}

#[test]
fn a_missing_file_is_named() {
    let error = SinkComponent::load(&engine(), Path::new("no/such.wasm")).expect_err("no file");
    assert!(error.to_string().contains("no/such.wasm"), "{error}");
}

#[test]
fn text_and_empty_files_are_not_wasm() {
    assert!(matches!(refusal(b"#!/bin/sh"), LoadError::NotWasm { .. }));
    assert!(matches!(refusal(b""), LoadError::NotWasm { .. }));
}

#[test]
fn a_core_module_is_refused_with_the_command_that_helps() {
    let error = refusal(&wat::parse_str("(module)").expect("valid WAT"));
    assert!(matches!(error, LoadError::CoreModule { .. }));
    assert!(error.to_string().contains("wasm-tools component new"));
}

#[test]
fn a_sink_cut_short_anywhere_is_refused() {
    let bytes = Guest::default().build();
    for len in [4, 6, 9, bytes.len() / 2, bytes.len() - 1] {
        let error = refusal(&bytes[..len]);
        assert!(
            matches!(error, LoadError::Invalid { .. }),
            "{len} bytes: {error}"
        );
    }
}

#[test]
fn a_component_for_another_world_is_told_which_export_is_missing() {
    let error = refusal(&component(""));
    assert!(
        error.to_string().contains("`materialize:sink/sink@0.1.0`"),
        "{error}"
    );
}

#[test]
fn a_component_for_another_world_is_refused_before_its_code_is_looked_at() {
    // A function without the result that it promises: compiling it fails.
    let error = refusal(&component("(core module (func (result i32)))"));
    assert!(matches!(error, LoadError::NotASink { .. }), "{error}");
}

#[test]
fn what_a_nested_component_exports_does_not_make_a_sink() {
    let error = refusal(&component(
        r#"(component (instance $i) (export "materialize:sink/sink@0.1.0" (instance $i)))"#,
    ));
    assert!(matches!(error, LoadError::NotASink { .. }), "{error}");
}

#[test]
fn another_version_of_the_contract_is_refused_with_the_versions_found_and_supported() {
    let error = refusal(&component(
        r#"(instance $i) (export "materialize:sink/sink@0.2.0" (instance $i))"#,
    ));
    let text = error.to_string();
    assert!(text.contains("materialize:sink/sink@0.2.0"), "{text}");
    assert!(text.contains("0.1.x"), "{text}");
}

#[test]
fn every_unknown_import_is_named() {
    let error = refusal(&component(
        r#"(import "wasi:cli/environment@0.2.0" (instance))
           (import "wasi:keyvalue/store@0.2.0" (instance))
           (import "materialize:sink/telepathy@0.1.0" (instance))
           (instance $i) (export "materialize:sink/sink@0.1.0" (instance $i))"#,
    ));
    let LoadError::UnknownImports { imports, .. } = error else {
        panic!("{error}")
    };
    assert_eq!(
        imports,
        [
            "materialize:sink/telepathy@0.1.0",
            "wasi:keyvalue/store@0.2.0"
        ]
    );
}

#[test]
fn wasi_0_3_is_refused_by_name() {
    let error = refusal(&component(
        r#"(import "wasi:http/client@0.3.0" (instance
             (type $body (stream u8))
             (export "send" (func async (param "body" $body)))))
           (instance $i) (export "materialize:sink/sink@0.1.0" (instance $i))"#,
    ));
    let text = error.to_string();
    assert!(text.contains("wasi:http/client@0.3.0"), "{text}");
    assert!(text.contains("WASI 0.3 is not supported"), "{text}");
}

#[test]
fn the_right_names_with_the_wrong_shapes_are_refused() {
    let error = refusal(&component(
        r#"(instance $i) (export "materialize:sink/sink@0.1.0" (instance $i))"#,
    ));
    assert!(matches!(error, LoadError::Shape(_)), "{error}");
}

/// A cache directory, a file with a sink, and a way to load it afresh.
struct Cached {
    root: tempfile::TempDir,
    file: PathBuf,
}

impl Cached {
    fn new() -> Self {
        let root = tempfile::tempdir().expect("a directory");
        let file = save(root.path(), &Guest::default().build());
        Self { root, file }
    }

    fn dir(&self) -> PathBuf {
        self.root.path().join("cache/inner")
    }

    fn engine(&self) -> Result<Engine, LoadError> {
        new_engine(EngineOptions {
            cache_dir: Some(self.dir()),
            ..EngineOptions::default()
        })
    }

    async fn load(&self) {
        let engine = self.engine().expect("an engine");
        let component = SinkComponent::load(&engine, &self.file).expect("a sink");
        component.inspect().await.expect("it runs");
    }

    /// The only entry.
    fn entry(&self) -> PathBuf {
        let entries: Vec<PathBuf> = std::fs::read_dir(self.dir())
            .expect("the cache")
            .map(|entry| entry.expect("an entry").path())
            .collect();
        let [entry] = &entries[..] else {
            panic!("one entry, not {entries:?}")
        };
        entry.clone()
    }
}

fn inode(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata(path).expect("a file").ino()
}

#[tokio::test]
async fn a_compiled_sink_is_kept_and_used_again() {
    let cached = Cached::new();
    cached.load().await;
    let mode = std::fs::metadata(cached.dir()).expect("it").permissions();
    assert_eq!(mode.mode() & 0o777, 0o700);
    let before = inode(&cached.entry());
    cached.load().await;
    assert_eq!(inode(&cached.entry()), before, "nothing was written again");
}

#[tokio::test]
async fn a_damaged_cut_or_foreign_entry_is_compiled_again_and_written_over() {
    let cached = Cached::new();
    cached.load().await;
    let sound = std::fs::read(cached.entry()).expect("an entry");
    let mut flipped = sound.clone();
    flipped[sound.len() / 2] ^= 1;
    // A right seal, which covers the name of the entry, on something that no compiler made.
    let mut foreign = {
        use xxhash_rust::xxh3::xxh3_128;
        let entry = cached.entry();
        let name = entry.file_stem().expect("a name").as_encoded_bytes();
        (xxh3_128(name) ^ xxh3_128(b"no artifact"))
            .to_le_bytes()
            .to_vec()
    };
    foreign.extend_from_slice(b"no artifact");
    for bad in [flipped, sound[..40].to_vec(), Vec::new(), foreign] {
        std::fs::write(cached.entry(), &bad).expect("written");
        cached.load().await;
        assert_ne!(std::fs::read(cached.entry()).expect("an entry"), bad);
        let before = inode(&cached.entry());
        cached.load().await;
        assert_eq!(inode(&cached.entry()), before, "the new entry is sound");
    }
}

#[tokio::test]
async fn an_entry_that_is_a_pipe_or_has_no_end_is_not_read() {
    let cached = Cached::new();
    cached.load().await;
    let entry = cached.entry();
    std::fs::remove_file(&entry).expect("removed");
    let made = std::process::Command::new("mkfifo").arg(&entry).status();
    assert!(made.expect("mkfifo").success());
    cached.load().await;
    let file = File::create(&entry).expect("an entry");
    file.set_len(1 << 40).expect("a file with a hole");
    cached.load().await;
    assert!(std::fs::metadata(&entry).expect("an entry").len() < 1 << 30);
}

#[test]
fn the_entries_that_were_not_used_for_longest_go_when_the_cache_is_full() {
    let root = tempfile::tempdir().expect("a directory");
    // Three sinks that differ, and are compiled to about the same size.
    let files = ["a", "b", "c"].map(|name| {
        let mut bytes = Guest::default().build();
        // A custom section: length, length of its name, name.
        bytes.extend_from_slice(&[0, 2, 1, name.as_bytes()[0]]);
        let dir = root.path().join(name);
        std::fs::create_dir(&dir).expect("a directory");
        save(&dir, &bytes)
    });
    let cache = root.path().join("cache");
    let load = |file: &Path, cache_size: u64| {
        let engine = new_engine(EngineOptions {
            cache_dir: Some(cache.clone()),
            cache_size,
            ..EngineOptions::default()
        });
        SinkComponent::load(&engine.expect("an engine"), file).expect("a sink");
    };
    let entries = || {
        let entries = std::fs::read_dir(&cache).expect("the cache");
        entries.map(|entry| entry.expect("an entry").path())
    };
    let entry_of = |file: &Path| {
        let digest = SinkComponent::load(&engine(), file).expect("a sink");
        let digest = digest.digest().trim_start_matches("sha256:").to_owned();
        entries().find(|entry| entry.to_string_lossy().contains(&digest))
    };
    load(&files[0], u64::MAX);
    load(&files[1], u64::MAX);
    let size: u64 = entries()
        .map(|e| std::fs::metadata(e).expect("a size").len())
        .sum();
    // The first is used again, an hour after the second.
    let hours_ago = |file: &Path, hours: u64| {
        let time = std::time::SystemTime::now() - std::time::Duration::from_secs(3600 * hours);
        let entry = File::open(entry_of(file).expect("an entry")).expect("it");
        entry.set_modified(time).expect("a time");
    };
    hours_ago(&files[0], 3);
    hours_ago(&files[1], 2);
    load(&files[0], u64::MAX);
    load(&files[2], size + size / 4);
    assert!(entry_of(&files[0]).is_some(), "it was used just now");
    assert!(entry_of(&files[1]).is_none(), "it was not used for longest");
    assert!(entry_of(&files[2]).is_some(), "it is new");
}

#[test]
fn a_directory_that_others_can_write_to_is_refused() {
    for mode in [0o777, 0o770, 0o702] {
        let cached = Cached::new();
        std::fs::create_dir_all(cached.dir()).expect("a directory");
        std::fs::set_permissions(cached.dir(), std::fs::Permissions::from_mode(mode))
            .expect("a mode");
        let error = cached.engine().expect_err("refused");
        assert!(matches!(error, LoadError::CacheDirectory { .. }));
        assert!(error.to_string().contains("chmod go-w"), "{error}");
    }
}

#[tokio::test]
async fn a_directory_opened_up_later_is_not_used() {
    let cached = Cached::new();
    let engine = cached.engine().expect("an engine");
    SinkComponent::load(&engine, &cached.file).expect("a sink");
    let before = inode(&cached.entry());
    std::fs::set_permissions(cached.dir(), std::fs::Permissions::from_mode(0o777)).expect("a mode");
    let component = SinkComponent::load(&engine, &cached.file).expect("it is compiled again");
    component.inspect().await.expect("it runs");
    assert_ne!(inode(&cached.entry()), before);
}

#[tokio::test]
async fn an_entry_that_others_could_have_written_is_compiled_again() {
    let cached = Cached::new();
    cached.load().await;
    for mode in [0o666, 0o620, 0o602, 0o755] {
        let before = inode(&cached.entry());
        std::fs::set_permissions(cached.entry(), std::fs::Permissions::from_mode(mode))
            .expect("a mode");
        cached.load().await;
        assert_ne!(inode(&cached.entry()), before, "mode {mode:o}");
    }
    std::fs::set_permissions(cached.entry(), std::fs::Permissions::from_mode(0o644))
        .expect("a mode");
    let before = inode(&cached.entry());
    cached.load().await;
    assert_eq!(inode(&cached.entry()), before, "0644 is as good as 0600");
}

#[test]
fn a_file_in_place_of_the_directory_is_refused() {
    let root = tempfile::tempdir().expect("a directory");
    let file = root.path().join("file");
    std::fs::write(&file, "").expect("a file");
    let options = EngineOptions {
        cache_dir: Some(file),
        ..EngineOptions::default()
    };
    assert!(matches!(
        new_engine(options).expect_err("refused"),
        LoadError::CacheDirectory { .. }
    ));
}
