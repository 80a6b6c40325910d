//! When a leased sink waits for its predecessor.

use std::time::{Duration, Instant};

use e2e::{Host, PATIENCE, World, guest};

const WAITING: &str = "for the previous lease to expire";

async fn until(host: &Host, is_done: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < PATIENCE, "{}", host.output());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_worker_waits_after_a_crash_but_not_after_a_clean_stop() {
    let server = kv_sim::Server::start(kv_sim::Options::default());
    let server = server.await.unwrap();
    let world = World::start().await.unwrap();
    let table = world.table(&[("id", "int")]).await.unwrap();
    let (component, url) = (guest("minimal-rust").unwrap(), server.url());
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

    let first = start(1).await;
    until(&first, || rows() == 1).await;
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

    let second = start(2).await;
    until(&second, || rows() == 2).await;
    let output = second.kill_9().unwrap().output;
    assert!(!output.contains(WAITING), "{output}");

    let third = start(3).await;
    until(&third, || third.output().contains(WAITING)).await;
    assert_eq!(rows(), 2);
}
