//! Dead letters: rows that never reached the target are listed, discarded or replayed.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod backlog;
mod file;
mod replay;
mod table;

use e2e::{Ended, Host, PATIENCE, Table, World, component, edited};
use std::ffi::OsStr;
use turbopuffer_sim::{Fault, FaultRule, Match};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// Runs `dlq` with these arguments. `COMPONENT` and `CONFIG` are replaced by the paths of the
/// files.
fn start(world: &World, arguments: &str) -> Host {
    let component = component().unwrap();
    let config = world.file("mz-wasm-sink.toml");
    let words: Vec<&OsStr> = ["dlq"]
        .into_iter()
        .chain(arguments.split(' '))
        .map(|word| match word {
            "COMPONENT" => component.as_os_str(),
            "CONFIG" => config.as_os_str(),
            word => word.as_ref(),
        })
        .collect();
    Host::start_with(&words, config.parent().unwrap()).unwrap()
}

async fn dlq(world: &World, arguments: &str) -> Ended {
    start(world, arguments).end(PATIENCE).await.unwrap()
}

#[track_caller]
fn says(ended: &Ended, code: i32, text: &str) {
    let output = &ended.output;
    assert_eq!(ended.code, Some(code), "{output}");
    assert!(output.contains(text), "{text:?} is not in:\n{output}");
    assert!(!output.contains("panicked"), "{output}");
}

fn letters(world: &World) -> usize {
    let text = std::fs::read_to_string(world.file("dead-letters.jsonl")).unwrap();
    text.lines().count()
}

/// Creates a table with five rows, and a sink that could not write the insert of one row, the
/// update of another and the delete of a third. The sink has stopped.
async fn given_up() -> (World, Table, String) {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let t = &table.name;
    let config = edited(
        &world.config(&table).unwrap(),
        "attempts = 10\n",
        "attempts = 2\non_failure = \"skip\"\n",
    );
    let insert = format!("INSERT INTO {t} VALUES (1,'a'), (2,'b'), (3,'c'), (4,'d'), (5,'e')");
    world.sql(&[&insert]).await.unwrap();
    let mut host = world.host_with(&config).unwrap();
    let committed = world.caught_up(&table, &mut host).await.unwrap();
    world.turbopuffer.add_faults([FaultRule {
        matches: Match {
            method: Some("POST".into()),
            path: Some(format!("/v2/namespaces/{}", committed.namespace)),
            ..Match::default()
        },
        skip: 0,
        times: 1000,
        fault: Fault {
            status: Some(503),
            ..Fault::default()
        },
    }]);
    for change in [
        format!("INSERT INTO {t} VALUES (6, 'given-up')"),
        format!("UPDATE {t} SET v = 'given-up' WHERE k = 2"),
        format!("DELETE FROM {t} WHERE k = 3"),
    ] {
        world.sql(&[&change]).await.unwrap();
    }
    let now = world.now(&table).await.unwrap();
    world.committed(now, &mut host).await.unwrap();
    world.turbopuffer.clear_faults();
    // Rows that are written later must be newer than these dead letters.
    let now = world.now(&table).await.unwrap();
    world.committed(now + 50, &mut host).await.unwrap();
    stop(host).await;
    assert_eq!(letters(&world), 3);
    world.proof(&table, None).await.unwrap_err();
    (world, table, config)
}

async fn stop(host: Host) {
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
}
