//! When a leased sink waits for its predecessor.

use e2e::{Host, PATIENCE, World, guest};

const WAITING: &str = "for the previous lease to expire";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_worker_waits_after_a_crash_but_not_after_a_clean_stop() {
    let server = kv_sim::Server::start(kv_sim::Options::default());
    let server = server.await.unwrap();
    let world = World::start().await.unwrap();
    let table = world.table(&[("id", "int")]).await.unwrap();
    let component = guest("minimal-rust").unwrap();
    let url = server.url();
    let config = format!(
        "sink_id = 'lease'\nmaterialize.url = '{}'\nsource = {{ object = '{}', key = ['id'] }}\n\
         checkpoint.store = 'file:checkpoint'\ngrants.http = ['{url}']\ncomponent.cache_dir = {:?}\n\
         sink = {{ url = '{url}/stores/s', overwrite_on_snapshot = true }}\n",
        world.url(),
        table.name,
        e2e::cache(&component).unwrap(),
    );
    let config = world.config_file(&config).unwrap();
    let start = async |id: usize| {
        let insert = format!("INSERT INTO {} VALUES ({id})", table.name);
        world.sql(&[&insert]).await.unwrap();
        Host::start_component(&component, &config).unwrap()
    };
    let rows = || server.contents("s").map_or(0, |store| store.values.len());

    let mut first = start(1).await;
    first.until("one row", async |_| rows() == 1).await;
    first.terminate().unwrap();
    let stopped = first.end(PATIENCE).await.unwrap();
    assert_eq!(stopped.code, Some(0), "{}", stopped.output);

    let once = [
        "run".as_ref(),
        component.as_os_str(),
        "-c".as_ref(),
        config.as_os_str(),
        "--once".as_ref(),
    ];
    let once = Host::start_with(&once, &world.file("")).unwrap();
    let once = once.end(PATIENCE).await.unwrap();
    assert_eq!(once.code, Some(0), "{}", once.output);

    let mut second = start(2).await;
    second.until("two rows", async |_| rows() == 2).await;
    let output = second.kill_9().unwrap().output;
    assert!(!output.contains(WAITING), "{output}");

    let mut third = start(3).await;
    third.until_logged(WAITING).await;
    assert_eq!(rows(), 2);
}
