//! A setting or a component that could exhaust the host's memory or stack is refused with an error.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::path::Path;

use e2e::{Ended, Host, PATIENCE, folder};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

async fn run(arguments: &[&Path], folder: &Path) -> Ended {
    let arguments = Vec::from_iter(arguments.iter().map(|argument| argument.as_os_str()));
    let host = Host::start_with(&arguments, folder).unwrap();
    host.end(PATIENCE).await.unwrap()
}

#[tokio::test]
async fn a_url_that_repeats_blob_for_80_kb_is_refused() {
    let folder = folder().unwrap();
    let file = folder.path().join("config.toml");
    let url = "blob:".repeat(16_000) + "http://127.0.0.1:1";
    for (field, settings) in [
        ("sink.url", format!("sink.url = '{url}'")),
        ("sink.delete.url", format!("sink.delete.url = '{url}'")),
        ("grants.http[0]", format!("grants.http = ['{url}']")),
    ] {
        let config = format!(
            "sink_id = 'e2e'\ncomponent.file = 'webhook'\nsource.object = 't'\n\
             materialize.url = 'postgres://u@127.0.0.1:1/db'\n{settings}"
        );
        std::fs::write(&file, config).unwrap();
        let ended = run(&["run".as_ref(), "--config".as_ref(), &file], folder.path()).await;
        ended.assert(2, &["error[config]", field, "the limit for a URL is 65536"]);
    }
}

#[tokio::test]
async fn serve_refuses_such_a_url_of_a_tenant() {
    let folder = folder().unwrap();
    let tenant = "objects = ['materialize.public.*']\ngrants.http = ['http://127.0.0.1:1']\n\
                  materialize.url = 'postgres://u@127.0.0.1:1/db'";
    let sink = format!(
        "component.file = 'webhook'\nsource.object = 'materialize.public.t'\nsink.url = '{}'",
        "blob:".repeat(16_000)
    );
    for (file, text) in [("tenants/acme.toml", tenant), ("sinks/acme/s.toml", &sink)] {
        let file = folder.path().join(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    let arguments = [
        "serve".as_ref(),
        "--config-dir".as_ref(),
        folder.path().as_os_str(),
    ];
    let mut host = Host::start_with(&arguments, folder.path()).unwrap();
    host.until_logged("the limit for a URL is 65536").await;
}

/// A component that can only describe itself.
fn with_schema(schema: &str) -> Vec<u8> {
    let text = schema.as_bytes().escape_ascii();
    let length = schema.len();
    let module = format!(
        r#"(module
  (memory (export "memory") 8)
  (data (i32.const 16) "a")
  (data (i32.const 64) "\10\00\00\00\01\00\00\00\10\00\00\00\01\00\00\00\01\00\01\00\00\10\00\00")
  (data (i32.const 4096) "{text}")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) unreachable)
  (func (export "materialize:sink/sink@0.1.1#describe") (result i32)
    (i32.store (i32.const 88) (i32.const {length}))
    (i32.const 64))
  (func (export "materialize:sink/sink@0.1.1#open") (param i32 i32 i32 i32 i32 i32) (result i32) unreachable)
  (func (export "materialize:sink/sink@0.1.1#checkpoint") (result i32) unreachable)
  (func (export "materialize:sink/sink@0.1.1#write") (param i32 i32 i32 i32 i32 i32) (result i32) unreachable)
  (func (export "materialize:sink/sink@0.1.1#close")))"#
    );
    let mut module = wat::parse_str(module).unwrap();
    let mut resolve = Resolve::default();
    let contract = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../wit/v0.1.1");
    let (package, _) = resolve.push_dir(contract).unwrap();
    let world = resolve.select_world(&[package], Some("core")).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8).unwrap();
    let encoder = ComponentEncoder::default().module(&module);
    encoder.unwrap().encode().unwrap()
}

/// Nests arrays `layers * 120` deep. Each layer is a JSON string under the key with which `serde_json` marks raw
/// JSON, so a parser that decodes that string and restarts its count sees only 120 levels at a time.
fn nested_in_raw_values(layers: usize) -> String {
    let mut json = "0".to_owned();
    for _ in 0..layers {
        // These escapes keep the growth quadratic, where `\\` and `\"` would double with each layer.
        let quoted = json.replace('\\', "\\u005c").replace('"', "\\u0022");
        let raw = format!(r#"{{"$serde_json::private::RawValue":"{quoted}"}}"#);
        json = "[".repeat(120) + &raw + &"]".repeat(120);
    }
    json
}

#[tokio::test]
async fn inspect_refuses_a_deeply_nested_schema() {
    let folder = folder().unwrap();
    let file = folder.path().join("nested.wasm");
    let inspect = async |schema: &str| {
        std::fs::write(&file, with_schema(schema)).unwrap();
        run(&["inspect".as_ref(), &file], folder.path()).await
    };
    assert_eq!(inspect("{}").await.code, Some(0));
    for nested in [
        "[".repeat(100_000) + &"]".repeat(100_000),
        r#"{"not":"#.repeat(20_000) + "{}" + &"}".repeat(20_000),
        nested_in_raw_values(120),
    ] {
        let ended = inspect(&format!(r#"{{"not":{nested}}}"#)).await;
        ended.assert(2, &["error[component]", "schema is invalid"]);
    }
}
