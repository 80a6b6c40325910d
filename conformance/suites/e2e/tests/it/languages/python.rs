//! Python sinks without the full SDK interface: a `KeyedSink`, and a component built without the SDK.

use std::ffi::OsStr;
use std::path::Path;

use e2e::{Host, Kv, PATIENCE, guest};

use super::libraries::random_words;
use super::optional_exports::output_with;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_component_built_with_the_defaults_of_componentize_py_runs() {
    let kv = Kv::start("plain-python").await.unwrap();
    let columns = [("k", "int"), ("v", "text")];
    let table = kv.world.table(&columns).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'tea')", table.name);
    kv.world.sql(&[&insert]).await.unwrap();
    let mut words = Vec::new();
    for _ in 0..2 {
        let mut host = kv.host(&table).unwrap();
        words.push(random_words(&output_with(&mut host, "received tea").await));
    }
    assert_ne!(words[0], words[1]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_keyed_sink_example_passes_the_test_kit() {
    let component = guest("minimal-python").unwrap();
    let example = "../../../sinks/examples/minimal-python/mz-wasm-sink.toml";
    let example = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(example));
    let cache = serde_json::json!(e2e::cache(&component).unwrap());
    let folder = e2e::folder().unwrap();
    let config = format!("component.cache_dir = {cache}\n{}", example.unwrap());
    let file = folder.path().join("kit.toml");
    std::fs::write(&file, config).unwrap();
    let mut flags = vec!["--calls", "4", "--random", "0"];
    if !e2e::is_full() {
        flags.extend(["--only", "changes", "--only", "all-types"]);
    }
    let mut arguments = vec!["test".as_ref(), component.as_os_str()];
    arguments.extend(["--config".as_ref(), file.as_os_str()]);
    arguments.extend(flags.into_iter().map(OsStr::new));
    let host = Host::start_with(&arguments, folder.path()).unwrap();
    host.end(3 * PATIENCE).await.unwrap().assert_clean();
}
