//! Files of one tenant that are made to disturb others, and grants that are withdrawn meanwhile.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use e2e::{Directory, PATIENCE};

/// Sinks 0 and 1 are of the tenant `acme`, 2 and 3 of `other`.
async fn two_of_each() -> Directory {
    Directory::new(2).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn files_and_links_of_a_tenant_do_not_keep_others_from_starting() {
    let directory = two_of_each().await;
    let nested = "{a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a=".repeat(30);
    let deep = format!("source.object = 'o'\nsink.x = {nested}1{}", "}".repeat(30));
    directory.write("sinks/acme/s0.toml", &deep).unwrap();
    let mut long = format!("source.object = 'o'\n[sink.{}]\n", "b".repeat(60_000));
    (0..6000).for_each(|n| long += &format!("a{n}=1\n"));
    directory.write("sinks/acme/s1.toml", &long).unwrap();
    for depth in 0..30 {
        let folder = directory.path(&format!("sinks/acme/links/d{depth}"));
        fs::create_dir_all(&folder).unwrap();
        for link in ["a", "b"] {
            symlink(format!("../d{}", depth + 1), folder.join(link)).unwrap();
        }
    }
    let mut host = directory.serve(&[]).unwrap();
    for good in [2, 3] {
        directory.insert(good, 1).await.unwrap();
        directory.caught_up(good, &mut host).await.unwrap();
    }
    host.until_logged("tables are nested too deep").await;
    host.until_logged("the key path to this value is too long")
        .await;
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
}

/// The tenant touches its file all the time, so that it never counts as written.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn what_is_withdrawn_ends_a_sink_whose_file_is_never_at_rest() {
    let directory = two_of_each().await;
    let mut host = directory.serve(&[]).unwrap();
    for sink in 0..4 {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    let own = directory.path("sinks/acme/s0.toml");
    let text = fs::read_to_string(&own).unwrap();
    let touching = tokio::spawn(async move {
        for count in 0.. {
            fs::write(&own, format!("{text}\n# {count}")).unwrap();
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    });
    // Nothing in serve.toml can delay it either.
    directory.write("serve.toml", "half a fi").unwrap();
    fs::remove_file(directory.path("tenants/acme.toml")).unwrap();
    host.until_logged("sink=acme/s0").await;
    host.until_logged("because of the operator's current grants")
        .await;
    touching.abort();
    let (_, table, kv) = &directory.sinks[0];
    kv.world.unsubscribed(table).await.unwrap();
    directory.insert(0, 2).await.unwrap();
    directory.insert(2, 2).await.unwrap();
    directory.caught_up(2, &mut host).await.unwrap();
    // A write in flight may still have advanced the frontier.
    let rows = kv.stored().unwrap().unwrap().texts(&table.name).count();
    assert_eq!(rows, 1, "no later row is written");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_with_a_mistake_goes_on_when_the_operator_writes_a_comment() {
    let directory = two_of_each().await;
    let mut host = directory.serve(&[]).unwrap();
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    directory.write("sinks/acme/s0.toml", "half a fi").unwrap();
    host.until_logged("s0.toml:1: invalid TOML").await;
    let file = "tenants/acme.toml";
    let text = fs::read_to_string(directory.path(file)).unwrap();
    directory
        .write(file, &format!("{text}\n# no change"))
        .unwrap();
    super::reloaded(&directory, &mut host).await;
    directory.insert(0, 2).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    assert!(
        !host.output().contains("current grants"),
        "{}",
        host.output()
    );

    // With a component that was cut, it goes on, too, and even if the operator grants more.
    let component = directory.path("sinks/acme/s1.wasm");
    directory.insert(1, 1).await.unwrap();
    directory.caught_up(1, &mut host).await.unwrap();
    fs::write(&component, "cut").unwrap();
    host.until_logged("the change is invalid, so the sink continues unchanged")
        .await;
    let more = text.replacen(
        "grants.http = [",
        "grants.http = ['https://other.example', ",
        1,
    );
    assert_ne!(more, text);
    directory.write(file, &more).unwrap();
    host.until_logged("with the operator's current grants")
        .await;
    directory.insert(1, 2).await.unwrap();
    directory.caught_up(1, &mut host).await.unwrap();
}
