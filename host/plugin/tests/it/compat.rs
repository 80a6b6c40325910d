//! The contract does not change, and what was built for it still loads.

use std::path::{Path, PathBuf};

use mz_sink_core::batch::SinkError;
use mz_sink_core::types::Guarantee;
use mz_sink_sandbox::SinkComponent;
use sha2::{Digest, Sha256};

use crate::support::{Guest, OK, Rows, default_engine, view, wit_of};

/// The hash of each released folder of `wit`. If this test fails, undo the change: a released
/// version stays as it is. `wit/README.md` says what can go into the next one.
const RELEASED: [(&str, &str); 4] = [
    (
        "v0.1",
        "e5ca42e86f17790a12a791771375216261daa5f2334184b2d183c96963fba6db",
    ),
    (
        "v0.1.1",
        "0a8472709859742ccc5c3037bd33cbc87a7f9631fef16e427bb8cf0d1263884d",
    ),
    (
        "v0.1.2",
        "f7ff38fc889223898da200e3f8b462e9f7ab7281cffe374e02abd526f1f6ba3b",
    ),
    (
        "v0.1.3",
        "fedd0e4f2d0ecb4302cba96533d09ea7b7bdbf0a5866340c5299196159785659",
    ),
];

/// The components in a folder of `conformance/fixtures/compat`.
fn kept(name: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../conformance/fixtures/compat");
    let files = std::fs::read_dir(folder.join(name)).expect("kept components");
    let files = files.map(|entry| entry.expect("an entry").path());
    files.collect()
}

#[test]
fn the_contract_is_frozen() {
    for (folder, expected) in RELEASED {
        let mut files = wit_of(folder);
        files.sort();
        let mut hash = Sha256::new();
        for (name, text) in files {
            hash.update(format!("{name} {}\n{text}", text.len()));
        }
        assert_eq!(hex::encode(hash.finalize()), expected, "{folder}");
    }
}

#[tokio::test]
#[ignore = "long-running"]
async fn components_of_every_language_still_run() {
    let mut engine = default_engine();
    // Optimising the interpreters takes minutes.
    if std::env::var_os("E2E_FULL").is_none() {
        engine = engine.with_baseline_compiler();
    }
    for (folder, version, keyed) in [("v0.1", "0.1.0", 7), ("v0.1.3", "0.1.3", 4)] {
        let mut described = Vec::new();
        for file in kept(folder) {
            let component = SinkComponent::load(&engine, &file);
            let component = component.unwrap_or_else(|e| panic!("{}: {e}", file.display()));
            let inspection = component.inspect().await;
            let inspection = inspection.unwrap_or_else(|e| panic!("{}: {e}", file.display()));
            // The C SDK targets the first version.
            let is_rust = file.ends_with("events.wasm") || file.ends_with("kv-rust.wasm");
            let version = if is_rust { version } else { "0.1.0" };
            assert_eq!(inspection.wit_version, version, "{}", file.display());
            described.push(inspection.guarantee);
        }
        described.sort_by_key(|guarantee| *guarantee as u8);
        let mut expected = vec![Guarantee::Convergent; keyed];
        expected.push(Guarantee::AtLeastOnce);
        assert_eq!(described, expected);
    }
}

#[tokio::test]
async fn components_of_every_version_accept_a_resync() {
    for folder in ["v0.1", "v0.1.1", "v0.1.2", "v0.1.3"] {
        let mut sink = Guest::default().sink_for(folder);
        assert_eq!(sink.open(&[view()]).await, Ok(None), "{folder}");
        let rows = Rows::resyncing(&[1], &[0]);
        let written = sink.write(rows, None, "next".to_owned()).await;
        assert_eq!(written, Ok(()), "{folder}");
    }
}

#[tokio::test]
async fn a_sink_learns_which_views_are_resynced() {
    // Fails with the message "echo" if view 0 is a resync.
    let write = format!(
        "(if (call $is_resync (local.get $batch) (i32.const 0))
           (then (return (call $echo (i32.const 96) (i32.const 4))))) {OK}"
    );
    let guest = Guest {
        imports: r#"(import "materialize:sink/changes@0.1.2" "[method]batch.is-resync"
            (func $is_resync (param i32 i32) (result i32)))"#,
        write: &write,
        ..Guest::default()
    };
    for (views, expected) in [(&[][..], false), (&[1], false), (&[0, 1], true)] {
        let mut sink = guest.sink_for("v0.1.2");
        assert_eq!(sink.open(&[view()]).await, Ok(None));
        let rows = Rows::resyncing(&[1], views);
        let is_resync = match sink.write(rows, None, "next".to_owned()).await {
            Ok(()) => false,
            Err(SinkError::Permanent(failure)) if failure.code == "echo" => true,
            Err(other) => panic!("{views:?}: {other:?}"),
        };
        assert_eq!(is_resync, expected, "{views:?}");
    }
}
