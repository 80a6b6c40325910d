//! `mz-wasm-sink test` finds the mistakes of sinks, and none in sinks that are right.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod corpus;
mod declared_columns;
mod dev;
mod files;
mod lossy;
mod mistakes;
mod sinks;
mod targets;

use std::path::PathBuf;
use std::time::Duration;

use e2e::{Ended, Host, guest};
use serde_json::Value;

/// The longest wait for a result, which only detects a hang. With `--json`, the whole run has one
/// result, and the machine may be busy.
const LIMIT: Duration = Duration::from_secs(1200);

/// The configuration of a sink for the key-value store.
const KV: &str = r#"sink_id = "kit"
[source]
object = "materialize.public.items"
key = ["id"]
[grants]
http = ["http://127.0.0.1:7070"]
[test]
emulate = { "http://127.0.0.1:7070" = "kv" }
[sink]
url = "http://127.0.0.1:7070"
store = "kit"
"#;

/// The configuration of a sink that sends events. Its settings follow.
const EVENTS: &str = r#"sink_id = "kit"
[source]
object = "materialize.public.items"
key = ["id"]
[grants]
http = ["https://example.com"]
[secrets.matrix_token]
env = "NOT_SET"
hosts = ["https://example.com"]
[test.emulate]
"https://example.com" = "receiver"
[sink]
"#;

/// A folder with a configuration.
struct Kit {
    folder: tempfile::TempDir,
    component: PathBuf,
}

impl Kit {
    fn new(component: &str, config: &str) -> Self {
        let component = guest(component).unwrap();
        let folder = e2e::folder().unwrap();
        let cache = serde_json::json!(e2e::cache(&component).unwrap());
        // The kit's own limits are too short for a debug build on a busy machine.
        let limits = if config.contains("_timeout") {
            ""
        } else {
            "limits.idle_timeout = '300s'\nlimits.call_timeout = '300s'\nlimits.cpu_timeout = '300s'\n"
        };
        let config = format!("component.cache_dir = {cache}\n{limits}{config}");
        std::fs::write(folder.path().join("kit.toml"), config).unwrap();
        Self { folder, component }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs `mz-wasm-sink test`.
    async fn run(&self, arguments: &[&str]) -> Ended {
        let config = self.file("kit.toml");
        let first = [
            "test".as_ref(),
            self.component.as_os_str(),
            "--config".as_ref(),
        ];
        let rest = arguments.iter().map(AsRef::as_ref);
        let all: Vec<_> = first
            .into_iter()
            .chain([config.as_os_str()])
            .chain(rest)
            .collect();
        let host = Host::start_with(&all, self.folder.path()).unwrap();
        host.end_unless_stalled(LIMIT).await.unwrap()
    }

    /// The same with `--json`: the tests with a finding.
    async fn findings(&self, arguments: &[&str]) -> Vec<Value> {
        let ended = self.run(&[&["--json"], arguments].concat()).await;
        let json: Value = serde_json::from_str(&ended.stdout).expect(&ended.output);
        let tests = json["tests"].as_array().unwrap().iter();
        let findings: Vec<_> = tests.filter(|test| !test["finding"].is_null()).collect();
        assert_eq!(
            ended.code,
            Some(i32::from(!findings.is_empty())),
            "{}",
            ended.output
        );
        findings
            .into_iter()
            .map(|test| test["finding"].clone())
            .collect()
    }
}

/// Checks the exit code, and that the output has these texts.
#[track_caller]
fn says(ended: &Ended, code: i32, texts: &[&str]) {
    assert_eq!(ended.code, Some(code), "{}", ended.output);
    for text in texts {
        assert!(
            ended.output.contains(text),
            "{text:?} is not in:\n{}",
            ended.output
        );
    }
}
