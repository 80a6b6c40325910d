//! The contract does not change, and what was built for it still loads.

use std::path::{Path, PathBuf};

use mz_sink_core::types::Guarantee;
use mz_sink_plugin::{Engine, EngineOptions, SinkComponent};
use sha2::{Digest, Sha256};

use crate::support::wit;

/// The hash of `wit/v0.1`. If this test fails, undo the change: a released version stays as it is.
/// `wit/README.md` says what can go into the next one.
const CONTRACT: &str = "e5ca42e86f17790a12a791771375216261daa5f2334184b2d183c96963fba6db";

/// The components in `conformance/fixtures/compat`.
fn kept() -> Vec<PathBuf> {
    let folder =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../conformance/fixtures/compat/v0.1");
    let files = std::fs::read_dir(folder).expect("kept components");
    let files = files.map(|entry| entry.expect("an entry").path());
    files.collect()
}

#[test]
fn the_contract_is_frozen() {
    let mut files = wit();
    files.sort();
    let mut hash = Sha256::new();
    for (name, text) in files {
        hash.update(format!("{name} {}\n{text}", text.len()));
    }
    assert_eq!(hex::encode(hash.finalize()), CONTRACT);
}

#[tokio::test]
async fn components_of_every_language_still_run() {
    let engine = Engine::new(EngineOptions::default()).expect("an engine");
    let mut described = Vec::new();
    for file in kept() {
        let component = SinkComponent::load(&engine, &file);
        let component = component.unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        let inspection = component.inspect().await;
        let inspection = inspection.unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        assert_eq!(inspection.wit_version, "0.1.0");
        described.push(inspection.guarantee);
    }
    described.sort_by_key(|guarantee| *guarantee as u8);
    let mut expected = [Guarantee::Convergent; 8];
    expected[7] = Guarantee::AtLeastOnce;
    assert_eq!(described, expected);
}
