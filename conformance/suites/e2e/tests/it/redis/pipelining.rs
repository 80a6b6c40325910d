//! Fencing while several pieces of a batch are in flight.

use e2e::{PATIENCE, Redis, edited};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{contains, filled, sql};

/// Five pieces before the one that commits, and more than one page of a scan.
const ROWS: usize = 5500;
const IN_FLIGHT: usize = 5;

/// Relays the sink's connection up to its first `stale` value. Returns the connection to the server, and the requests
/// from there on, once they hold all pieces before the commit.
async fn withhold(listener: TcpListener, port: u16) -> (TcpStream, String) {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let mut request = Vec::with_capacity(1 << 20);
    let mut reply = Vec::new();
    let mut withheld = String::new();
    // The first value may have been relayed in part.
    while withheld.matches("stale").count() < IN_FLIGHT * 1000 - 1 || !withheld.ends_with("}\r\n") {
        let read = tokio::select! {
            read = client.read_buf(&mut request) => read,
            read = server.read_buf(&mut reply) => read,
        };
        if read.unwrap() == 0 {
            // The host first asks on a connection of its own whether the server evicts keys.
            assert!(withheld.is_empty(), "the connection was closed");
            client = listener.accept().await.unwrap().0;
            server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            continue;
        }
        let text = str::from_utf8(&request).unwrap();
        if withheld.is_empty() && !text.contains("stale") {
            server.write_all(&request).await.unwrap();
        } else {
            withheld += text;
        }
        client.write_all(&reply).await.unwrap();
        request.clear();
        reply.clear();
    }
    (server, withheld)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_delayed_pieces_of_a_killed_worker_change_nothing() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, ROWS).await;
    let node = &redis.nodes[0];
    let config = redis.config(&[&table]);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let proxy = tokio::spawn(withhold(listener, node.port));
    let mut killed = redis
        .spawn("run", &edited(&config, &node.url(), &url))
        .unwrap();
    redis.committed(&table, &mut killed).await.unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'stale'").await;
    let (mut server, withheld) = timeout(PATIENCE, proxy).await.unwrap().unwrap();
    drop(killed);

    sql(&redis, &table, "DELETE FROM $t WHERE k = 2500").await;
    sql(&redis, &table, "UPDATE $t SET v = 'new'").await;
    redis.ends("resnapshot --yes", &config, 0).await.unwrap();
    let mut host = redis.spawn("run", &config).unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    server
        .write_all((withheld + "QUIT\r\n").as_bytes())
        .await
        .unwrap();
    let mut replies = String::new();
    server.read_to_string(&mut replies).await.unwrap();
    assert_eq!(replies.matches("conflict").count(), IN_FLIGHT, "{replies}");
    redis.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_piece_that_fails_halfway_prevents_the_commit_although_later_ones_succeed() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, ROWS).await;
    let node = &redis.nodes[0];
    // Only the piece with this rejected row deletes a key.
    let large = format!("UPDATE $t SET v = '{}' WHERE k = 2500", "x".repeat(200));
    sql(&redis, &table, &large).await;
    node.cli(&["ACL", "SETUSER", "default", "-unlink"])
        .await
        .unwrap();
    let config = redis.config(&[&table]) + "max_row_bytes = 200";
    contains(
        &redis.ends("run", &config, 1).await.unwrap(),
        "prints the ACL",
    );
    assert!(redis.keys("*").await.unwrap().len() > (IN_FLIGHT - 1) * 1000);
    assert_eq!(redis.frontier().await.unwrap(), 0);
}
