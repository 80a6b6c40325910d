//! A connection to PostgreSQL ends when its peer is gone, and not when the peer is slow.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use bytes::Bytes;
use futures::SinkExt as _;
use mz_sink_connect::{ConnectOptions, Connected, Names, connect};
use postgres_server::{Cluster, Options, SUPERUSER, url};
use socket2::{SockFilter, SockRef, Socket};
use tokio::net::{TcpListener, TcpStream};

async fn open(url: &str) -> Connected {
    let options = ConnectOptions::parse(Names::materialize(), url, None).unwrap();
    connect(&options).await.unwrap()
}

/// Connects through a relay, and also returns the relay's end of the connection.
async fn relayed(cluster: &Cluster) -> (Connected, Socket) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = url(listener.local_addr().unwrap(), SUPERUSER, "postgres");
    tokio::join!(open(&url), async {
        let (mut near, _) = listener.accept().await.unwrap();
        let mut far = TcpStream::connect(cluster.address()).await.unwrap();
        let socket = SockRef::from(&near).try_clone().unwrap();
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        socket
    })
}

fn drop_all_packets(socket: &Socket) {
    const BPF_RET: u16 = 6;
    let program = [SockFilter::new(BPF_RET, 0, 0, 0)];
    socket.attach_filter(&program).unwrap();
}

/// The cases run together, because each waits for more than half a minute.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_dead_peer_is_detected_and_a_slow_one_is_not() {
    let cluster = Cluster::start(Options::default()).await.unwrap();
    let direct = cluster.url(SUPERUSER, "postgres");
    let lost_before_the_statement = async {
        let (connected, relay) = relayed(&cluster).await;
        drop_all_packets(&relay);
        let error = connected.client.batch_execute("SELECT").await.unwrap_err();
        connected.lost.explain(&error).message
    };
    let lost_during_the_statement = async {
        let (connected, relay) = relayed(&cluster).await;
        let sleep = "SELECT pg_sleep(600)";
        let (result, ()) = tokio::join!(connected.client.batch_execute(sleep), async {
            let observer = cluster.connect().await.unwrap();
            let running = "SELECT FROM pg_stat_activity WHERE query = $1";
            test_wait::until("the statement", async || {
                !observer.query(running, &[&sleep]).await.unwrap().is_empty()
            })
            .await;
            drop_all_packets(&relay);
        });
        connected.lost.explain(&result.unwrap_err()).message
    };
    let slow_statement = async {
        let connected = open(&direct).await;
        connected.client.batch_execute("SELECT pg_sleep(42)").await
    };
    // The server reads nothing while the trigger sleeps, so the receive window closes.
    let slow_copy = async {
        let connected = open(&direct).await;
        let create = "CREATE UNLOGGED TABLE t (v text); \
            CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS \
                'BEGIN IF NEW.v = ''slow'' THEN PERFORM pg_sleep(42); END IF; RETURN NEW; END'; \
            CREATE TRIGGER slow BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()";
        connected.client.batch_execute(create).await?;
        let copy = connected.client.copy_in("COPY t FROM STDIN").await?;
        let mut copy = std::pin::pin!(copy);
        copy.send(Bytes::from("slow\n")).await?;
        for _ in 0..32 {
            copy.send(Bytes::from("x".repeat(1 << 20) + "\n")).await?;
        }
        copy.finish().await
    };
    let (before, during, statement, copy) = tokio::join!(
        lost_before_the_statement,
        lost_during_the_statement,
        slow_statement,
        slow_copy
    );
    for message in [before, during] {
        assert!(message.contains("unreachable for 30s"), "{message}");
    }
    statement.unwrap();
    assert_eq!(copy.unwrap(), 33);
}

#[test]
fn an_endless_certificate_file_is_refused() {
    let url = "postgres://u@localhost/db?sslrootcert=/dev/zero";
    let error = ConnectOptions::parse(Names::materialize(), url, None).unwrap_err();
    assert!(
        error.to_string().contains("larger than the limit"),
        "{error}"
    );
}

#[test]
fn tcp_user_timeout_is_read_as_seconds_with_a_warning() {
    let url = "postgres://u@localhost/db?tcp_user_timeout=9000";
    ConnectOptions::parse(Names::materialize(), url, None).unwrap();
    let warnings = mz_sink_connect::warnings().join("\n");
    let expected = "tcp_user_timeout in materialize.url is read as 9000 seconds";
    assert!(warnings.contains(expected), "{warnings}");
}
