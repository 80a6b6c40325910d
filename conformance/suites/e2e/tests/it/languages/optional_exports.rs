//! Read-back, retirement and maintenance in C, Go and Python. The templates have the same code for
//! the first two as these examples.

use std::ffi::OsStr;

use e2e::{Ended, Host, Kv, PATIENCE, edited};
use serde_json::json;

/// More than one page of `verify`.
const ROWS: usize = 5100;

async fn command(kv: &Kv, config: &str, name: &str, flags: &[&str]) -> Ended {
    let file = kv.world.config_file(config).unwrap();
    let mut arguments = vec![name.as_ref(), kv.component().as_os_str()];
    arguments.extend(["--config".as_ref(), file.as_os_str()]);
    arguments.extend(flags.iter().map(OsStr::new));
    let host = Host::start_with(&arguments, file.parent().unwrap()).unwrap();
    host.end(PATIENCE).await.unwrap()
}

/// Waits until the program has printed `text`, and returns all its output.
pub(super) async fn output_with(host: &mut Host, text: &str) -> String {
    host.until_logged(text).await;
    host.output()
}

/// The number of keys in the only store.
fn key_count(kv: &Kv) -> usize {
    let stores = kv.server.all();
    stores.values().map(|store| store.values.len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn verify_and_retire_work_in_each_sdk() {
    for component in ["kv-c", "kv-go", "kv-python"] {
        let kv = Kv::start(component).await.unwrap();
        let columns = [("k", "text"), ("v", "bigint")];
        let table = kv.world.table(&columns).await.unwrap();
        // These keys need escaping in the URL of the next page.
        let rows = (0..ROWS).map(|k| format!("('é +&{k}', 9007199254740993)"));
        let rows = rows.collect::<Vec<_>>().join(", ");
        let insert = format!("INSERT INTO {} VALUES {rows}", table.name);
        kv.world.sql(&[&insert]).await.unwrap();
        let config = kv.config(&table).unwrap();
        let load = async || {
            let mut host = kv.host_with(&config).unwrap();
            kv.caught_up(&table, &mut host).await.unwrap();
            host.kill_9().unwrap();
        };
        load().await;
        command(&kv, &config, "verify", &[]).await.assert_clean();

        let (name, store) = kv.server.all().pop_first().unwrap();
        let last = store.values.keys().rfind(|key| *key != "checkpoint");
        let request = reqwest::Client::new().patch(format!("{}/stores/{name}", kv.server.url()));
        let request = request.header("if-match", format!("\"{}\"", store.version));
        let deleted = request.json(&json!({ "set": { last.unwrap(): null } }));
        deleted.send().await.unwrap().error_for_status().unwrap();
        let verified = command(&kv, &config, "verify", &[]).await;
        assert_eq!(verified.code, Some(1), "{}", verified.output);
        assert!(verified.output.contains("missing"), "{}", verified.output);

        let retired = command(&kv, &config, "retire", &["--yes", "--keep-data"]).await;
        retired.assert_clean();
        assert_eq!(key_count(&kv), ROWS - 1, "{component}");
        load().await;
        let retired = command(&kv, &config, "retire", &["--yes"]).await;
        let output = retired.assert_clean();
        assert!(output.contains("keys "), "{output}");
        assert_eq!(key_count(&kv), 0, "{component}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn maintenance_gets_the_committed_frontier_in_each_sdk() {
    for component in ["trouble-c", "trouble-go", "trouble-python"] {
        let kv = Kv::start(component).await.unwrap();
        let table = kv.world.table(&[("k", "int")]).await.unwrap();
        let insert = format!("INSERT INTO {} VALUES (1)", table.name);
        kv.world.sql(&[&insert]).await.unwrap();
        let before = kv.world.now(&table).await.unwrap();
        let url = kv.server.url();
        let sink = "in = \"\"\ntrouble = \"maintenance\"\n";
        let config = kv.world.config_for(kv.component(), &table, &url, sink);
        let often = "[commit]\nmaintenance_interval = \"1s\"";
        let config = edited(&config.unwrap(), "[commit]", often);
        let mut host = kv.host_with(&config).unwrap();
        let output = output_with(&mut host, "maintained up to ").await;
        let (_, rest) = output.split_once("maintained up to ").unwrap();
        let committed: u64 = rest.split('.').next().unwrap().parse().unwrap();
        let after = kv.world.now(&table).await.unwrap();
        assert!((before..=after + 1).contains(&committed), "{output}");
    }
}
