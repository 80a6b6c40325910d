//! A worker is killed between any two requests to the target. The last request may have been
//! applied or not. The next worker must always make the target right.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use anyhow::Context;
use e2e::{Table, World, edited};
use turbopuffer_sim::{Fault, FaultRule, Match};

/// The number of rows in the table. Each request has [`ROWS_A_REQUEST`] of them.
const ROWS: u32 = 9;

const ROWS_A_REQUEST: u32 = 4;

/// The stage in which the worker is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Its first start: it takes an epoch, creates a namespace, loads the snapshot and switches
    /// readers.
    Start,
    /// A batch of changes and deletions.
    Changes,
    /// Another object has the name now, and is loaded into a new namespace.
    NewSnapshot,
    /// Maintenance: a retired namespace is deleted.
    Housekeeping,
    /// The start of a worker after another one.
    Restart,
}

/// Which requests are counted. Those to the control namespace never end, because the frontier also
/// advances when nothing changes.
#[derive(Clone, Copy, Debug)]
enum To {
    Views,
    Control,
}

/// The setup for one crash.
struct Crash {
    world: World,
    control: materialize_sim::Control,
    /// The table is in a schema that can be swapped.
    table: Table,
    schema: String,
    config: String,
}

impl Crash {
    async fn new() -> Self {
        let (world, control) = World::controlled().await.unwrap();
        let any = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
        let schema = format!("s_{}", any.name);
        let create = |side: &str| {
            format!("CREATE TABLE {schema}_{side}.t (k int, v text) WITH (RETAIN HISTORY FOR '1h')")
        };
        let statements = [
            format!("CREATE SCHEMA {schema}_a"),
            format!("CREATE SCHEMA {schema}_b"),
            create("a"),
            create("b"),
            insert(&format!("{schema}_a.t"), 0, "old"),
            insert(&format!("{schema}_b.t"), 3, "new"),
        ];
        let statements = statements.each_ref().map(String::as_str);
        world.sql(&statements).await.unwrap();
        let table = Table {
            name: format!("{schema}_a.t"),
            ..any
        };
        let config = world.config(&table).unwrap();
        let small = format!("[sink]\nmax_request_rows = {ROWS_A_REQUEST}\nretired_grace = \"0s\"");
        let config = edited(&config, "[sink]", &small);
        let config = edited(&config, "[source]", "[source]\nrefollow = true");
        let config = edited(
            &config,
            "[commit]",
            "[commit]\nmaintenance_interval = \"1s\"",
        );
        Self {
            world,
            control,
            table,
            schema,
            config,
        }
    }

    /// Replaces the table with another one of the same name.
    fn swap(&self) {
        let schema = &self.schema;
        let a = format!("{schema}_a");
        let b = format!("{schema}_b");
        self.control.swap_schemas(&a, &b).unwrap();
        self.control.drop_object(&format!("{b}.t")).unwrap();
    }

    /// Kills a worker in this stage, at the request after the first `requests` ones.
    async fn kill_at(&self, stage: Stage, to: To, requests: u64, is_applied: bool) {
        let world = &self.world;
        let table = &self.table;
        let mut host = None;
        // The deletion can follow the switch at once, so its fault must be set before the swap.
        let is_deletion = stage == Stage::Housekeeping && matches!(to, To::Views);
        if stage != Stage::Start {
            let mut first = world.host_with(&self.config).unwrap();
            world.caught_up(table, &mut first).await.unwrap();
            if stage == Stage::Housekeeping && !is_deletion {
                self.switch().await;
            }
            match stage {
                Stage::Restart => drop(first.kill_9().unwrap()),
                _ => host = Some(first),
            }
        }
        // After the crash point, no request gets a response, so all requests in flight are lost,
        // too.
        let prefix = match to {
            To::Views => "/v2/namespaces/e2e-",
            To::Control => "/v2/namespaces/checkpoints",
        };
        let rule = |skip, times, fault| FaultRule {
            matches: Match {
                method: is_deletion.then(|| "DELETE".into()),
                path_prefix: Some(prefix.into()),
                ..Match::default()
            },
            skip,
            times,
            fault,
        };
        let dropped = Fault {
            drop_after_apply: true,
            ..Fault::default()
        };
        let hang = Fault {
            hang: true,
            ..Fault::default()
        };
        if is_applied {
            world.turbopuffer.add_faults([rule(requests, 1, dropped)]);
        }
        world
            .turbopuffer
            .add_faults([rule(requests, u64::MAX, hang)]);
        match stage {
            Stage::Start | Stage::Restart => host = Some(world.host_with(&self.config).unwrap()),
            Stage::Changes => {
                let t = &table.name;
                let update = format!("UPDATE {t} SET v = 'changed'");
                let delete = |k: u32| format!("DELETE FROM {t} WHERE k = {k}");
                let changes = [update, delete(ROWS - 1), delete(ROWS - 2)];
                let changes = changes.each_ref().map(String::as_str);
                world.sql(&changes).await.unwrap();
            }
            Stage::NewSnapshot => self.swap(),
            Stage::Housekeeping if is_deletion => self.switch().await,
            Stage::Housekeeping => {}
        }
        let mut host = host.unwrap();
        let reached = world.faulted(1, &mut host).await;
        reached
            .with_context(|| format!("{stage:?} {to:?} {requests}"))
            .unwrap();
        host.kill_9().unwrap();
        world.turbopuffer.clear_faults();
    }

    /// Swaps the table, and waits until readers are switched to another namespace.
    async fn switch(&self) {
        let committed = self.world.target.committed().await.unwrap();
        let former = committed.unwrap().namespace;
        self.swap();
        let is_switched = async || {
            self.world
                .target
                .committed()
                .await
                .unwrap()
                .unwrap()
                .namespace
                != former
        };
        e2e::until(&format!("a successor of {former}"), is_switched).await;
    }

    /// Starts the next worker, and checks the target.
    async fn is_right_after(&self, before: Option<u64>) {
        let mut host = self.world.host_with(&self.config).unwrap();
        let after = self.world.caught_up(&self.table, &mut host).await.unwrap();
        assert!(before.is_none_or(|before| before <= after.frontier));
    }
}

fn insert(table: &str, from: u32, value: &str) -> String {
    let rows: Vec<_> = (from..from + ROWS)
        .map(|k| format!("({k}, '{value}')"))
        .collect();
    format!("INSERT INTO {table} VALUES {}", rows.join(", "))
}

/// Repeats the crash at each of the first requests of the stage.
async fn every_request(stage: Stage, to: To, requests: u64) {
    let cases = (0..requests).flat_map(|request| [(request, true), (request, false)]);
    for (request, is_applied) in e2e::share(cases) {
        let crash = Crash::new().await;
        crash.kill_at(stage, to, request, is_applied).await;
        let committed = crash.world.target.committed().await.unwrap();
        crash.is_right_after(committed.map(|c| c.frontier)).await;
    }
}

#[tokio::test]
#[ignore = "long-running"]
async fn a_first_start_may_be_killed_at_any_request() {
    // One request creates the namespace, and three load the rows.
    every_request(Stage::Start, To::Views, 4).await;
    every_request(Stage::Start, To::Control, 4).await;
}

#[tokio::test]
async fn a_batch_of_changes_may_be_killed_at_any_request() {
    every_request(Stage::Changes, To::Views, 3).await;
    every_request(Stage::Changes, To::Control, 4).await;
}

#[tokio::test]
#[ignore = "long-running"]
async fn a_new_snapshot_may_be_killed_at_any_request() {
    every_request(Stage::NewSnapshot, To::Views, 4).await;
    every_request(Stage::NewSnapshot, To::Control, 4).await;
}

#[tokio::test]
#[ignore = "long-running"]
async fn housekeeping_may_be_killed_at_any_request() {
    every_request(Stage::Housekeeping, To::Views, 1).await;
    every_request(Stage::Housekeeping, To::Control, 4).await;
}

#[tokio::test]
async fn a_restart_may_be_killed_at_any_request() {
    every_request(Stage::Restart, To::Views, 1).await;
    every_request(Stage::Restart, To::Control, 4).await;
}
