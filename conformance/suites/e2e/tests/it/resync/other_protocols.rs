//! The examples for MySQL and NATS, with real servers, kills and lost history.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use e2e::PATIENCE;
use redis_server::free_port;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::{ORDERS, Site};

/// Prints the messages of the stream.
const READ_STREAM: &str = "
import asyncio, sys, nats
async def main():
    jetstream = (await nats.connect(sys.argv[1])).jetstream()
    for number in range((await jetstream.stream_info('orders')).state.last_seq):
        print((await jetstream.get_msg('orders', number + 1)).data.decode())
asyncio.run(main())";

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../sinks/examples/other-protocols")
}

fn command(program: &str, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command
        .args(arguments.split(' '))
        .stderr(Stdio::null())
        .kill_on_drop(true);
    command
}

fn python(site: &Site, arguments: &[&str]) -> Command {
    let mut command = Command::new(examples().join(".venv/bin/python"));
    command
        .arg("-B")
        .args(arguments)
        .current_dir(examples())
        .env("MATERIALIZE_URL", site.world.url())
        .env("MZ_WASM_SINK_PROGRAM", e2e::program().unwrap())
        .env("PYTHONPATH", "../../../host/packages/python")
        .kill_on_drop(true);
    command
}

async fn output(command: &mut Command) -> String {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn listening(command: &mut Command, port: u16) -> Child {
    let child = command.spawn().unwrap();
    e2e::until("a server", async || {
        TcpStream::connect(("127.0.0.1", port)).await.is_ok()
    })
    .await;
    child
}

async fn orders(has_history: bool) -> Site {
    let site = Site::with_stock_flags(!has_history).await;
    let retention = if has_history {
        "WITH (RETAIN HISTORY FOR '1h')"
    } else {
        ""
    };
    site.sql(&[
        "DROP MATERIALIZED VIEW public.orders",
        &format!("CREATE TABLE public.orders (id bigint NOT NULL, state text) {retention}"),
        "INSERT INTO public.orders VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')",
    ])
    .await;
    site
}

/// Updates the order 1, and deletes another one.
async fn change(site: &Site, state: &str, deleted: u32) {
    site.sql(&[
        &format!("UPDATE public.orders SET state = '{state}' WHERE id = 1"),
        &format!("DELETE FROM public.orders WHERE id = {deleted}"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MariaDB"]
async fn mariadb_equals_the_view_after_kills_and_lost_history() {
    let site = orders(true).await;
    let port = free_port().unwrap();
    let folder = site.directory.display();
    // The server ignores `--user` unless it runs as root.
    let options = format!(
        "--no-defaults --user=root --skip-grant-tables --bind-address=127.0.0.1 --port={port} \
         --datadir={folder} --socket=socket --innodb-log-file-size=8M"
    );
    // New data files survive a kill only after a clean shutdown.
    output(
        command("/usr/sbin/mariadbd", &options)
            .arg("--bootstrap")
            .stdin(Stdio::null()),
    )
    .await;
    let mut server = command("/usr/sbin/mariadbd", &options);
    let mut running = listening(&mut server, port).await;
    let client = |sql: &str| {
        let mut client = command(
            "mariadb",
            &format!("--no-defaults -h 127.0.0.1 -P {port} -N -e"),
        );
        client.arg(sql);
        client
    };
    let query = async |sql: &str| output(&mut client(sql)).await.trim().to_owned();
    let rows = async || query("SELECT group_concat(id, state ORDER BY id) FROM app.orders").await;
    let equals =
        async |expected: &str| e2e::until(expected, async || rows().await == expected).await;
    let tables = std::fs::read_to_string(examples().join("mysql.sql")).unwrap();
    query(&format!("CREATE DATABASE app; USE app; {tables}")).await;
    let options = format!("{folder}/my.cnf");
    std::fs::write(
        &options,
        format!("[client]\nhost=127.0.0.1\nport={port}\nuser=root\ndatabase=app"),
    )
    .unwrap();
    let start = || python(&site, &["mysql_sync.py", &options]).spawn().unwrap();
    let mut program = start();
    equals("1a,2b,3c,4d").await;
    program.kill().await.unwrap();

    // A lock stops the program in the middle of a transaction, where it and the server are killed.
    let is_running = async |statement: &str| {
        query(&format!(
            "SELECT 1 FROM information_schema.processlist WHERE info LIKE '{statement}%'"
        ))
        .await
            == "1"
    };
    let _lock = client("BEGIN; DELETE FROM app.orders WHERE id = 4; DO sleep(600)")
        .spawn()
        .unwrap();
    e2e::until("the lock", async || is_running("DO sleep").await).await;
    site.sql(&["UPDATE public.orders SET state = 'x'"]).await;
    program = start();
    e2e::until("a blocked write", async || is_running("INSERT%(4,").await).await;
    program.kill().await.unwrap();
    running.kill().await.unwrap();
    let _running = listening(&mut server, port).await;
    assert_eq!(rows().await, "1a,2b,3c,4d");

    // Only a snapshot removes this row, so it shows that the program has resumed.
    query("INSERT INTO app.orders VALUES (9, 'marker')").await;
    change(&site, "y", 2).await;
    program = start();
    equals("1y,3x,4x,9marker").await;
    program.kill().await.unwrap();

    change(&site, "z", 3).await;
    let present = site.control.frontier(ORDERS).unwrap().unwrap() - 1;
    site.control.compact(ORDERS, present).unwrap();
    let mut first = start();
    let mut second = start();
    equals("1z,4x").await;
    change(&site, "w", 4).await;
    let either = async {
        tokio::select! { status = first.wait() => status, status = second.wait() => status }
    };
    assert_eq!(
        tokio::time::timeout(PATIENCE, either)
            .await
            .unwrap()
            .unwrap()
            .code(),
        Some(1)
    );
    equals("1w").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs NATS"]
async fn nats_gets_the_deletes_and_no_unchanged_rows_after_kills_and_lost_history() {
    let site = orders(false).await;
    let port = free_port().unwrap();
    let options = format!(
        "--jetstream -a 127.0.0.1 -p {port} --store_dir {}",
        site.directory.display()
    );
    let mut server = command("/usr/sbin/nats-server", &options);
    let mut running = listening(&mut server, port).await;
    let url = format!("nats://127.0.0.1:{port}");
    let http_port = free_port().unwrap();
    let mut gateway = python(&site, &["nats_gateway.py", &url, &http_port.to_string()]);
    let mut forwarding = listening(gateway.stderr(Stdio::null()), http_port).await;
    let events = async || -> Vec<Value> {
        let lines = output(&mut python(&site, &["-c", READ_STREAM, &url])).await;
        lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    };
    let states = async || {
        let rows = events()
            .await
            .into_iter()
            .map(|mut event| event["row"].take());
        let last: BTreeMap<_, _> = rows
            .map(|row| (row["id"].as_u64(), row["state"].clone()))
            .collect();
        last.values()
            .map(|state| state.as_str().unwrap_or("-"))
            .collect::<String>()
    };
    let equals =
        async |expected: &str| e2e::until(expected, async || states().await == expected).await;
    site.init(
        &format!("webhook --from public.orders --key id --to http://127.0.0.1:{http_port}"),
        "",
    )
    .await;
    site.command("run --once", 0).await;
    equals("abcd").await;

    running.kill().await.unwrap();
    let mut host = site.start("run");
    change(&site, "x", 2).await;
    host.until_logged("http-503").await;
    let _running = listening(&mut server, port).await;
    equals("x-cd").await;

    forwarding.kill().await.unwrap();
    change(&site, "y", 3).await;
    host.kill_9().unwrap();
    site.world.lose_history(ORDERS).await.unwrap();
    let _forwarding = listening(&mut gateway, http_port).await;
    site.command("run --once", 0).await;
    equals("y--d").await;
    assert_eq!(
        events()
            .await
            .iter()
            .filter(|event| event["row"]["id"] == 4)
            .count(),
        1
    );
}
