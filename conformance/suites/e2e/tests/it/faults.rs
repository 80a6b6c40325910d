//! If a request is applied and its response is lost, nothing is lost and nothing is committed
//! twice.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{Table, World};
use turbopuffer_sim::{Fault, FaultRule, Match};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// The request is applied, but its response is lost or replaced.
fn faults() -> [Fault; 2] {
    [
        Fault {
            drop_after_apply: true,
            ..Fault::default()
        },
        Fault {
            status: Some(500),
            after_apply: true,
            ..Fault::default()
        },
    ]
}

/// A name that ends with `-` matches all names with that prefix. The name of the control namespace
/// is complete, because a delayed read-back must not get the fault that is meant for the next
/// write.
fn rule(namespace: &str, skip: u64, fault: Fault) -> FaultRule {
    let path = Some(format!("/v2/namespaces/{namespace}"));
    let (path_prefix, path) = match namespace.ends_with('-') {
        true => (path, None),
        false => (None, path),
    };
    FaultRule {
        matches: Match {
            method: Some("POST".into()),
            path_prefix,
            path,
            ..Match::default()
        },
        skip,
        times: 1,
        fault,
    }
}

async fn world() -> (World, Table) {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a'), (2, 'b')", table.name);
    world.sql(&[&insert]).await.unwrap();
    (world, table)
}

/// Injects the fault into one request of the first run. `skip` requests to these namespaces come
/// before it.
async fn while_loading(namespace: &str, skip: u64) {
    for fault in faults() {
        let (world, table) = world().await;
        let told = format!("{fault:?}");
        world.turbopuffer.add_faults([rule(namespace, skip, fault)]);
        let mut host = world.host(&table).unwrap();
        let faulted = world.faulted(1, &mut host).await.unwrap();
        assert!(
            !faulted[0].ends_with("/query"),
            "no write met it: {faulted:?}"
        );
        let first = world.caught_up(&table, &mut host).await.expect(&told);
        goes_on(&world, &table, &mut host, first.frontier).await;
        if let Some(control) = world.control() {
            let statements = control.statements();
            let snapshots = statements
                .iter()
                .filter(|sql| e2e::subscribes_to_rows(sql) && sql.contains("WITH (PROGRESS)"));
            assert_eq!(snapshots.count(), 1, "{told}");
        }
    }
}

async fn goes_on(world: &World, table: &Table, host: &mut e2e::Host, frontier: u64) {
    let t = &table.name;
    let insert = format!("INSERT INTO {t} VALUES (3, 'c')");
    let delete = format!("DELETE FROM {t} WHERE k = 1");
    world.sql(&[&insert, &delete]).await.unwrap();
    let next = world.caught_up(table, host).await.unwrap();
    assert!(next.frontier > frontier);
}

#[tokio::test]
async fn the_answer_to_the_creation_of_the_control_document_may_be_lost() {
    // The first request reads the control document.
    while_loading("checkpoints", 0).await;
}

#[tokio::test]
async fn the_answer_to_the_creation_of_a_namespace_may_be_lost() {
    while_loading("e2e-", 0).await;
}

#[tokio::test]
async fn the_answer_to_the_load_of_a_snapshot_may_be_lost() {
    while_loading("e2e-", 1).await;
}

#[tokio::test]
async fn the_answer_to_the_switch_to_a_snapshot_may_be_lost() {
    while_loading("checkpoints", 1).await;
}

/// Injects the fault into the next requests to these namespaces, one by one.
async fn while_streaming(namespace: &str) {
    let (world, table) = world().await;
    let mut host = world.host(&table).unwrap();
    let mut last = world.caught_up(&table, &mut host).await.unwrap();
    for (round, fault) in faults().into_iter().cycle().take(6).enumerate() {
        world.turbopuffer.add_faults([rule(namespace, 0, fault)]);
        let insert = format!("INSERT INTO {} VALUES (1{round}, 'v')", table.name);
        world.sql(&[&insert]).await.unwrap();
        let faulted = world.faulted(round + 1, &mut host).await.unwrap();
        assert!(
            !faulted[round].ends_with("/query"),
            "no write met it: {faulted:?}"
        );
        let next = world.caught_up(&table, &mut host).await.unwrap();
        assert!(next.frontier > last.frontier);
        // The worker neither fenced itself nor started again with a snapshot.
        assert_eq!((next.epoch, &next.namespace), (last.epoch, &last.namespace));
        last = next;
    }
    host.terminate().unwrap();
    let ended = host.end(e2e::PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
}

#[tokio::test]
async fn the_answer_to_a_write_of_rows_may_be_lost() {
    while_streaming("e2e-").await;
}

#[tokio::test]
async fn the_answer_to_a_commit_may_be_lost() {
    while_streaming("checkpoints").await;
}
