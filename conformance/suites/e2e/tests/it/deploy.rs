//! The files in `host/deploy`.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::fs;
use std::path::Path;

use e2e::{Host, PATIENCE, cache, component, folder};
use serde_json::json;

#[tokio::test]
async fn the_example_of_a_configuration_starts_the_turbopuffer_sink() {
    let folder = folder().unwrap();
    let directory = folder.path().join("config");
    let write = |name: &str, text: &str| {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../host/deploy/config");
    for name in ["serve.toml", "tenants/acme.toml", "sinks/acme/orders.toml"] {
        let text = fs::read_to_string(example.join(name)).unwrap();
        let text = text
            .replace("/etc/mz-wasm-sink", directory.to_str().unwrap())
            .replace("/var/lib/mz-wasm-sink", "state")
            .replace("my.materialize.cloud:6875", "127.0.0.1:1");
        write(name, &text);
    }
    write("secrets/acme/materialize", "a password");
    write("secrets/acme/turbopuffer", "an API key");
    let component = component().unwrap();
    fs::copy(&component, directory.join("sinks/acme/orders.wasm")).unwrap();
    let process = fs::read_to_string(directory.join("serve.toml")).unwrap();
    let cache = json!(cache(&component).unwrap());
    write("serve.toml", &format!("cache_dir = {cache}\n{process}"));

    let arguments = [
        "serve".as_ref(),
        "--config-dir".as_ref(),
        directory.as_os_str(),
    ];
    let mut host = Host::start_with(&arguments, folder.path()).unwrap();
    // It has then accepted the component, its settings and the secrets. There is no Materialize.
    host.until("the start of the sink", async |host| {
        let output = host.output();
        let has_started = output.contains("starting") && output.contains("component=turbopuffer");
        assert!(has_started || !output.contains("ERROR"), "{output}");
        has_started
    })
    .await;
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
}
