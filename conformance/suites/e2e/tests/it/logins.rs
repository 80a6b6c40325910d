//! A service that revokes a token whenever it issues another one.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::fs::read_to_string;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use e2e::{World, guest};
use event_receiver::Server;

use crate::verification::{ended, start};

#[tokio::test(flavor = "multi_thread")]
async fn a_health_check_revokes_no_token_and_a_worker_survives_commands_that_do() {
    let world = World::simulated(Default::default()).await.unwrap();
    let receiver = Server::start().await.unwrap();
    let token = world.file("token");
    let accepted = Arc::new(AtomicUsize::new(0));
    let valid = token.clone();
    let counter = accepted.clone();
    receiver.refuse(move |request| {
        let expected = format!("Bearer {}", read_to_string(&valid).unwrap().trim());
        let is_valid = request.header("authorization") == expected;
        counter.fetch_add(usize::from(is_valid), Relaxed);
        (!is_valid).then_some(401)
    });
    let component = guest("webhook").unwrap();
    let url = receiver.url();
    let config = format!(
        "sink_id = 's'\nmaterialize.url = '{}'\nsource = {{ object = 't', key = ['k'] }}
checkpoint.store = 'file:checkpoint'\ngrants.http = ['{url}']
secrets.token = {{ command = ['sh', '-c', 'echo token-of-$$ | tee {token:?}'], hosts = ['{url}'] }}
sink = {{ url = '{url}', headers.authorization = 'Bearer {{{{secret:token}}}}' }}
component = {{ file = {component:?}, cache_dir = {:?} }}\n",
        world.url(),
        e2e::cache(&component).unwrap(),
    );
    world.config_file(&config).unwrap();
    let create = "CREATE TABLE t (k int NOT NULL) WITH (RETAIN HISTORY FOR '1h')";
    world.sql(&[create]).await.unwrap();
    let mut host = start(&world, "run");
    host.until_logged("caught up").await;

    for (key, line) in ["status --check", "status", "status"]
        .into_iter()
        .enumerate()
    {
        let before = read_to_string(&token).unwrap();
        ended(&world, line).await.assert(0, &["running"]);
        assert_eq!(read_to_string(&token).unwrap() == before, key == 0);
        let insert = format!("INSERT INTO t VALUES ({key})");
        world.sql(&[&insert]).await.unwrap();
        host.until("a new login", async |_| accepted.load(Relaxed) > key)
            .await;
    }
}
