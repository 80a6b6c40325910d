//! Tests of `tail`, which prints closed batches as JSON lines.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use e2e::{PATIENCE, Table, World, edited, program};
use nix::sys::signal::Signal;
use serde_json::Value;

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// A running `tail`. Reading its output blocks, so the servers need their own threads.
struct Tail {
    child: Child,
    out: BufReader<ChildStdout>,
}

impl Tail {
    fn start(world: &World, arguments: &[&str]) -> Self {
        let mut child = Command::new(program().unwrap())
            .arg("tail")
            .args(arguments)
            .env("MATERIALIZE_URL", world.url())
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        Self { child, out }
    }

    /// Returns the next line; `None` at the end.
    fn next(&mut self) -> Option<Value> {
        let mut line = String::new();
        self.out.read_line(&mut line).unwrap();
        (!line.is_empty()).then(|| serde_json::from_str(&line).unwrap())
    }

    /// Returns the next lines, up to one with a row that has this value in `column`.
    fn until(&mut self, column: &str, value: Value) -> Vec<Value> {
        let mut rows = Vec::new();
        while let Some(batch) = self.next() {
            let lower = batch["lower"].as_u64();
            let upper = batch["upper"].as_u64().unwrap();
            for row in batch["rows"].as_array().unwrap() {
                let time = row["ts"].as_u64().unwrap();
                assert!(lower.is_none_or(|lower| lower <= time) && time < upper);
                rows.push(row.clone());
            }
            if rows.iter().any(|row| row["row"][column] == value) {
                return rows;
            }
        }
        panic!("it ended:\n{}", self.end(None).1);
    }

    fn signal(&self, signal: Signal) {
        let pid = nix::unistd::Pid::from_raw(self.child.id().try_into().unwrap());
        nix::sys::signal::kill(pid, signal).unwrap();
    }

    /// Waits for the end. Returns the exit code and the error output.
    fn end(&mut self, signal: Option<Signal>) -> (Option<i32>, String) {
        if let Some(signal) = signal {
            self.signal(signal);
        }
        let started = Instant::now();
        while self.child.try_wait().unwrap().is_none() {
            if started.elapsed() > PATIENCE {
                self.child.kill().unwrap();
                panic!("it does not end");
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        let mut said = String::new();
        let mut stderr = self.child.stderr.take().unwrap();
        stderr.read_to_string(&mut said).unwrap();
        assert!(!said.contains("panicked"), "{said}");
        (self.child.wait().unwrap().code(), said)
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        // Both calls fail when the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn table(world: &World) -> Table {
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a'), (2, 'b')", table.name);
    world.sql(&[&insert]).await.unwrap();
    table
}

async fn insert(world: &World, table: &Table, key: u32) {
    let insert = format!("INSERT INTO {} VALUES ({key}, 'later')", table.name);
    world.sql(&[&insert]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_overrides_the_variable_but_not_the_flag() {
    let world = World::start().await.unwrap();
    let table = table(&world).await;
    let config = world.config_file(&world.config(&table).unwrap()).unwrap();
    let arguments = [&table.name, "--config", config.to_str().unwrap()];
    let snapshot = Tail::start(&world, &arguments).next().unwrap();
    assert_eq!(snapshot["rows"].as_array().unwrap().len(), 2);
    let both = [&arguments[..], &["--url", "postgres://localhost/other"]].concat();
    let (code, said) = Tail::start(&world, &both).end(None);
    assert!(code == Some(2) && said.contains("--url"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_is_shown_with_its_snapshot_and_then_its_changes() {
    let world = World::start().await.unwrap();
    let table = table(&world).await;
    let mut tail = Tail::start(&world, &[&table.name]);
    let snapshot = tail.next().unwrap();
    assert_eq!(snapshot["format"], 1);
    assert_eq!(
        (&snapshot["snapshot"], &snapshot["last"]),
        (&true.into(), &true.into())
    );
    let mut keys: Vec<_> = snapshot["rows"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r["row"]["k"].as_u64())
        .collect();
    keys.sort_unstable();
    assert_eq!(keys, [Some(1), Some(2)]);
    insert(&world, &table, 3).await;
    let delete = format!("DELETE FROM {} WHERE k = 1", table.name);
    world.sql(&[&delete]).await.unwrap();
    insert(&world, &table, 4).await;
    let rows = tail.until("k", 4.into());
    let told: Vec<_> = rows
        .iter()
        .map(|r| (r["op"].as_str().unwrap(), r["row"]["k"].as_u64().unwrap()))
        .collect();
    assert_eq!(told, [("put", 3), ("delete", 1), ("put", 4)]);
    let (code, said) = tail.end(Some(nix::sys::signal::SIGTERM));
    assert_eq!(code, Some(0), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_snapshot_is_read_within_the_budget_while_rows_and_a_column_are_added() {
    for key in [&[][..], &["--key", "k"]] {
        let world = World::simulated(Default::default()).await.unwrap();
        let control = world.control().unwrap();
        let table = table(&world).await;
        let rows = "SELECT g, repeat('x', 5000) FROM generate_series(3, 200) g";
        let fill = format!("INSERT INTO {} {rows}", table.name);
        world.sql(&[&fill]).await.unwrap();
        let budget = "[materialize]\nmemory_budget = '1MiB'\n";
        let config = edited(&world.config(&table).unwrap(), "[materialize]\n", budget);
        let config = world.config_file(&config).unwrap();
        let arguments = [&table.name, "--config", config.to_str().unwrap()];
        control.stall_slice(&table.name, Some(2)).unwrap();
        let mut tail = Tail::start(&world, &[&arguments, key].concat());
        e2e::until("the third slice", async || {
            control.statements().concat().contains("= 2::uint4")
        })
        .await;
        insert(&world, &table, 201).await;
        // The stall could not be ended on the table's old version, so `tail` is frozen instead.
        tail.signal(Signal::SIGSTOP);
        control.stall_slice(&table.name, None).unwrap();
        let alter = format!("ALTER TABLE {} ADD COLUMN z int", table.name);
        world.sql(&[&alter]).await.unwrap();
        tail.signal(Signal::SIGCONT);
        let rows = tail.until("k", 201.into());
        let mut keys = Vec::from_iter(rows.iter().map(|row| row["row"]["k"].as_u64().unwrap()));
        keys.sort_unstable();
        assert_eq!(keys, Vec::from_iter(1..=201));
        assert!((1..=512 << 10).contains(&control.take_peak_buffered_bytes()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_is_shown_in_texts_and_keys_make_it_upserts() {
    let world = World::start().await.unwrap();
    let table = table(&world).await;
    let query = format!("SELECT k + 1 AS next FROM {}; -- all", table.name);
    let mut tail = Tail::start(&world, &[query.trim_end_matches("; -- all")]);
    tail.until("next", "2".into());
    let query = format!("SELECT k, v FROM {} -- all", table.name);
    let mut keyed = Tail::start(&world, &[&query, "--key", "k"]);
    keyed.until("k", "2".into());
    let update = format!("UPDATE {} SET v = 'new' WHERE k = 2", table.name);
    world.sql(&[&update]).await.unwrap();
    let rows = keyed.until("v", "new".into());
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0]["op"], "put");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_key_column_counts_once() {
    let world = World::start().await.unwrap();
    let table = table(&world).await;
    let mut tail = Tail::start(&world, &[&table.name, "--key", "k,K"]);
    assert_eq!(tail.until("k", 2.into())[0]["op"], "put");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_begins_and_ends_when_it_is_told_to() {
    let world = World::start().await.unwrap();
    let table = table(&world).await;
    let from = world.read_time(&table).await.unwrap();
    insert(&world, &table, 3).await;
    let bound = world.now(&table).await.unwrap() + 1_500 * world.pace();
    let from = from.to_string();
    let bound = bound.to_string();
    let arguments = [
        &table.name,
        "--no-snapshot",
        "--as-of",
        &from,
        "--up-to",
        &bound,
    ];
    let mut tail = Tail::start(&world, &arguments);
    let rows = tail.until("k", 3.into());
    assert_eq!(rows.len(), 1, "{rows:?}");
    let mut upper = Value::Null;
    while let Some(batch) = tail.next() {
        upper = batch["upper"].clone();
    }
    assert_eq!(upper.to_string(), bound);
    let (code, said) = tail.end(None);
    assert_eq!(code, Some(0), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constant_collection_ends() {
    let world = World::start().await.unwrap();
    let mut tail = Tail::start(&world, &["VALUES (1, 'a')"]);
    let mut last = Value::Null;
    let mut rows = 0;
    while let Some(batch) = tail.next() {
        rows += batch["rows"].as_array().unwrap().len();
        last = batch;
    }
    assert_eq!((rows, &last["upper"]), (1, &u64::MAX.to_string().into()));
    assert_eq!(tail.end(None).0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_has_seen_enough_ends_it_quietly() {
    let world = World::start().await.unwrap();
    let table = table(&world).await;
    let mut tail = Tail::start(&world, &[&table.name, "--idle-interval", "10ms"]);
    tail.next().unwrap();
    // The reader closes the pipe, as `head` does.
    let devnull = std::fs::File::open("/dev/null").unwrap();
    let Tail { child, out } = &mut tail;
    drop(std::mem::replace(
        out,
        BufReader::new(ChildStdout::from(std::os::fd::OwnedFd::from(devnull))),
    ));
    assert!(
        child
            .try_wait()
            .unwrap()
            .is_none_or(|status| status.success())
    );
    let (code, said) = tail.end(None);
    assert_eq!((code, said.as_str()), (Some(0), ""));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_slow_reader_does_not_make_the_server_keep_rows() {
    let (world, control) = World::controlled().await.unwrap();
    let table = table(&world).await;
    control.set_max_buffered_bytes(Some(256 << 10));
    let mut tail = Tail::start(&world, &[&table.name, "--memory", "1MiB"]);
    tail.next().unwrap();
    let large = "x".repeat(100_000);
    // Nobody reads the output meanwhile.
    for key in 10..100 {
        let with_row = control.sent_bytes() + large.len() as u64;
        let insert = format!("INSERT INTO {} VALUES ({key}, '{large}')", table.name);
        world.sql(&[&insert]).await.unwrap();
        e2e::until("the fetch of a row", async || {
            control.sent_bytes() >= with_row
        })
        .await;
    }
    insert(&world, &table, 5).await;
    let rows = tail.until("k", 5.into());
    assert_eq!(rows.len(), 91);

    // If the rows do not fit on disk either, the program ends. It must not skip rows.
    let mut tail = Tail::start(
        &world,
        &[&table.name, "--memory", "100KB", "--spill", "1MB"],
    );
    let (code, said) = tail.end(None);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("raise --spill"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_shown_is_told_with_the_next_step() {
    let (world, control) = World::controlled().await.unwrap();
    let table = table(&world).await;
    let t = &table.name;
    let old = world.now(&table).await.unwrap();
    control.compact(t, old + 1_000_000).ok();
    for (arguments, text) in [
        (vec!["no_such_object"], "error[unknown-object]"),
        (vec!["SELECT * FROM no_such_object"], "no_such_object"),
        (vec!["(SELEC 1)"], "error[server-error]"),
        (vec!["a.b.c.d"], "error[catalog]"),
        (vec![t, "--key", "nope"], "nope"),
        (vec![t, "--as-of", "1"], "a later --as-of"),
    ] {
        let mut tail = Tail::start(&world, &arguments);
        let (code, said) = tail.end(None);
        assert_eq!(code, Some(1), "{arguments:?}: {said}");
        assert!(said.contains(text), "{arguments:?}: {said}");
        let unindented = said.lines().filter(|line| !line.starts_with("  "));
        assert_eq!(unindented.count(), 1, "{said}");
    }
    let mut tail = Tail::start(&world, &[t]);
    tail.next().unwrap();
    control.kill_connections();
    let (code, said) = tail.end(None);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("`tail` cannot resume"), "{said}");

    let mut tail = Tail::start(&world, &[t]);
    tail.next().unwrap();
    control.drop_object(t).unwrap();
    let (code, said) = tail.end(None);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("error[object-dropped]"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constant_collection_is_shown_at_the_requested_time() {
    let world = World::start().await.unwrap();
    let mut tail = Tail::start(&world, &["VALUES (1)", "--as-of", "5", "--up-to", "6"]);
    let batch = tail.next().unwrap();
    assert_eq!(batch["rows"].as_array().unwrap().len(), 1);
    assert_eq!(batch["upper"], 6);
    assert_eq!(tail.end(None).0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn several_objects_share_their_batches_and_resume_from_a_token() {
    let world = World::start().await.unwrap();
    let a = table(&world).await;
    let b = table(&world).await;
    let mut tail = Tail::start(&world, &[&a.name, &b.name]);
    let snapshot = tail.next().unwrap();
    assert_eq!(snapshot["replace"], serde_json::json!([a.name, b.name]));
    assert_eq!(snapshot["rows"].as_array().unwrap().len(), 4);
    assert_eq!(tail.end(Some(nix::sys::signal::SIGTERM)).0, Some(0));

    insert(&world, &b, 3).await;
    let token = snapshot["token"].as_str().unwrap();
    let rows = Tail::start(&world, &[&a.name, &b.name, "--resume", token]).until("k", 3.into());
    assert_eq!((rows.len(), &rows[0]["view"]), (1, &1.into()));

    for (arguments, code) in [
        (&["t", "--resume", ""][..], "bad-token"),
        (&["t", "--resumable", "--no-snapshot"], "arguments"),
        (&["t", "SELECT 1"], "arguments"),
        (&["t", "t"], "arguments"),
    ] {
        let (exit, said) = Tail::start(&world, arguments).end(None);
        assert!(
            exit == Some(2) && said.contains(&format!("error[{code}]")),
            "{said}"
        );
    }
}
