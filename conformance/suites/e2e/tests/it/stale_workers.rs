//! A worker that was replaced may continue at any time, and its requests may arrive at any time.
//! Readers must always see exactly the rows that the new worker has committed.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use anyhow::{Context, ensure};
use e2e::{API_KEY, Host, PATIENCE, Table, World, edited, late};
use materialize_sim::Control;
use serde_json::json;
use turbopuffer_sim::FaultRule;

/// The request that the old worker sends when it is paused. The tests use each kind of request that
/// changes something, and the listing that maintenance uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Upsert,
    Tombstone,
    /// Hides the document of a row that the sink has rejected.
    Refusal,
    NewNamespace,
    SnapshotLoad,
    Switch,
    Checkpoint,
    Listing,
    CleanUp,
    Sweep,
}

const REQUESTS: [Request; 10] = [
    Request::Upsert,
    Request::Tombstone,
    Request::Refusal,
    Request::NewNamespace,
    Request::SnapshotLoad,
    Request::Switch,
    Request::Checkpoint,
    Request::Listing,
    Request::CleanUp,
    Request::Sweep,
];

impl Request {
    /// Whether the worker sends it because another table has the name now.
    fn is_of_a_snapshot(self) -> bool {
        use Request::{CleanUp, NewNamespace, SnapshotLoad, Switch};
        matches!(self, NewNamespace | SnapshotLoad | Switch | CleanUp)
    }
}

/// When the request arrives, and what happens to the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// Both arrive when the old worker continues.
    Comes,
    /// The request arrives when the old worker continues, and the response is lost. The old worker
    /// must find out whether the request was applied, or retry.
    IsLost,
    /// The request arrives before the new worker starts, and the response is lost.
    WasLost,
}

/// What the new worker does before the old one continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Takeover {
    /// It resumes from the old worker's checkpoint.
    Resumes,
    /// It has loaded a snapshot of another object, which has the name now.
    HasReloaded,
    /// It is loading such a snapshot.
    IsReloading,
}

/// The combinations that are tested for each request.
const CASES: [(Takeover, Answer); 9] = [
    (Takeover::Resumes, Answer::Comes),
    (Takeover::Resumes, Answer::IsLost),
    (Takeover::Resumes, Answer::WasLost),
    (Takeover::HasReloaded, Answer::Comes),
    (Takeover::HasReloaded, Answer::IsLost),
    (Takeover::HasReloaded, Answer::WasLost),
    (Takeover::IsReloading, Answer::Comes),
    (Takeover::IsReloading, Answer::IsLost),
    (Takeover::IsReloading, Answer::WasLost),
];

/// All cases in a full run, and otherwise a share that varies both the takeover and the response.
fn cases() -> impl Iterator<Item = (Takeover, Answer)> {
    e2e::every(4, CASES)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn whatever_a_replaced_worker_was_doing_readers_see_what_the_new_one_has_committed() {
    let tasks = REQUESTS.map(|request| tokio::spawn(every_case(request)));
    let mut matrix = format!("{:<14}", "stopped before");
    for (takeover, answer) in cases() {
        matrix += &format!(" | {:<20}", format!("{takeover:?}, {answer:?}"));
    }
    let mut failures = Vec::new();
    for (request, task) in REQUESTS.into_iter().zip(tasks) {
        let results = task.await.unwrap();
        matrix += &format!("\n{:<14}", format!("{request:?}"));
        for (result, case) in results.iter().zip(cases()) {
            matrix += &format!(
                " | {:<20}",
                if result.is_ok() { "passed" } else { "FAILED" }
            );
            if let Err(error) = result {
                failures.push(format!("{request:?}, {case:?}: {error:#}"));
            }
        }
    }
    println!("{matrix}");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Tests one request with all combinations. The new worker of one case is the old worker of the
/// next.
async fn every_case(request: Request) -> Vec<anyhow::Result<()>> {
    let mut deployment = None;
    let mut results = Vec::new();
    for (takeover, answer) in cases() {
        let mut present = match deployment.take() {
            Some(present) => present,
            None => Deployment::start().await.unwrap(),
        };
        let result = present.replace_worker(request, answer, takeover).await;
        // After a failure, the state is unknown, so the deployment is not used again.
        deployment = result.is_ok().then_some(present);
        results.push(result);
    }
    results
}

/// A sink with one table, which can be replaced with another one of the same name.
struct Deployment {
    world: World,
    control: Control,
    table: Table,
    schema: String,
    config: String,
    worker: Host,
    /// Makes the values of each change different.
    changes: u32,
}

impl Deployment {
    async fn start() -> anyhow::Result<Self> {
        let (world, control) = World::controlled().await?;
        let any = world.table(&[("k", "int"), ("v", "text")]).await?;
        let schema = format!("s_{}", any.name);
        let table = Table {
            name: format!("{schema}_a.t"),
            ..any
        };
        let schemas = ["a", "b"].map(|side| format!("CREATE SCHEMA {schema}_{side}"));
        world.sql(&[&schemas[0], &schemas[1]]).await?;
        world
            .sql(&[&create(&table.name), &insert(&table.name, 0)])
            .await?;
        let config = [
            // With this setting, a snapshot needs several requests.
            ("[sink]", "[sink]\nmax_request_rows = 4"),
            ("[sink]", "[sink]\nretired_grace = \"0s\""),
            ("[sink]", "[sink]\ntombstone_grace = \"15m\""),
            // With this setting, long values are rejected.
            ("[sink]", "[sink]\nfilterable = [\"v\"]"),
            ("[source]", "[source]\nrefollow = true"),
            ("[commit]", "[commit]\nmaintenance_interval = \"1s\""),
        ];
        let config = config
            .iter()
            .fold(world.config(&table)?, |config, (from, to)| {
                edited(&config, from, to)
            });
        let mut worker = world.host_with(&config)?;
        world.exact_look(&table, &mut worker).await?;
        Ok(Self {
            world,
            control,
            table,
            schema,
            config,
            worker,
            changes: 0,
        })
    }

    /// Tests one case.
    async fn replace_worker(
        &mut self,
        request: Request,
        answer: Answer,
        takeover: Takeover,
    ) -> anyhow::Result<()> {
        self.stop_before(request, answer).await?;
        if request == Request::Refusal {
            // The change must not contain long values, because the new worker must not reject any
            // rows.
            self.change().await?;
        }
        let reloads = takeover != Takeover::Resumes;
        if reloads {
            self.replace_table().await?;
        }
        let world = &self.world;
        if takeover == Takeover::IsReloading {
            world
                .turbopuffer
                .add_faults([held(Request::SnapshotLoad, Answer::Comes)]);
        }
        let mut new = world.host_with(&self.config)?;
        if takeover == Takeover::IsReloading {
            world.held(2, &mut new).await.context("the new one")?;
            new.pause(true)?;
        } else {
            world
                .exact_look(&self.table, &mut new)
                .await
                .context("taken over")?;
            self.change().await?;
            self.world
                .exact_look(&self.table, &mut new)
                .await
                .context("gone on")?;
        }

        // Now the delayed request arrives, and the old worker continues.
        self.world.turbopuffer.clear_faults();
        self.worker.pause(false)?;
        let old = std::mem::replace(&mut self.worker, new);
        let ended = old.end(PATIENCE).await.context("the old one")?;
        ensure!(ended.code == Some(3), "not fenced:\n{}", ended.output);
        let is_skipped = request.is_of_a_snapshot() || request == Request::Refusal;
        if takeover == Takeover::IsReloading && !is_skipped {
            // Readers still use the namespace of the former table.
            let former = Table {
                name: format!("{}_b.t", self.schema),
                ..self.table.clone()
            };
            let look = self
                .world
                .look(&former)
                .await
                .context("before the new one")?;
            let has_rows = matches!(request, Request::Upsert | Request::Tombstone);
            ensure!(
                !has_rows || !look.newer.is_empty(),
                "the late rows are not there"
            );
        }
        let world = &self.world;
        let new = &mut self.worker;
        new.pause(false)?;
        world
            .exact_look(&self.table, new)
            .await
            .context("with the old one gone")?;
        self.change().await?;
        let new = &mut self.worker;
        self.world
            .exact_look(&self.table, new)
            .await
            .context("changed again")?;
        Ok(())
    }

    /// Makes the worker send such a request, and pauses it before the request arrives.
    async fn stop_before(&mut self, request: Request, answer: Answer) -> anyhow::Result<()> {
        let t = self.table.name.clone();
        let turbopuffer = &self.world.turbopuffer;
        match request {
            Request::Upsert => {
                turbopuffer.add_faults([held(request, answer)]);
                self.world
                    .sql(&[&format!("UPDATE {t} SET v = 'late'")])
                    .await?;
            }
            Request::Tombstone => {
                turbopuffer.add_faults([held(request, answer)]);
                self.world
                    .sql(&[&format!("DELETE FROM {t} WHERE k = 1")])
                    .await?;
            }
            Request::Refusal => {
                turbopuffer.add_faults([held(request, answer)]);
                let long = "x".repeat(5000);
                self.world
                    .sql(&[&format!("UPDATE {t} SET v = '{long}' WHERE k = 1")])
                    .await?;
            }
            Request::Checkpoint => {
                // The checkpoint is written after the rows.
                turbopuffer.add_faults([held(Request::Upsert, Answer::Comes)]);
                self.world
                    .sql(&[&format!("UPDATE {t} SET v = 'early'")])
                    .await?;
                self.world.held(1, &mut self.worker).await?;
                turbopuffer.clear_faults();
                turbopuffer.add_faults([held(request, answer)]);
            }
            Request::NewNamespace | Request::SnapshotLoad | Request::Switch | Request::CleanUp => {
                turbopuffer.add_faults([held(request, answer)]);
                // `CleanUp` follows the switch, because only then is there a namespace that nobody
                // reads.
                self.replace_table().await?;
                self.control.drop_object(&format!("{}_b.t", self.schema))?;
            }
            Request::Listing => turbopuffer.add_faults([held(request, answer)]),
            Request::Sweep => {
                self.world
                    .sql(&[&format!("DELETE FROM {t} WHERE k = 2")])
                    .await?;
                self.world.exact_look(&self.table, &mut self.worker).await?;
                self.world.turbopuffer.add_faults([held(request, answer)]);
                self.age_tombstones().await?;
            }
        }
        self.world.held(1, &mut self.worker).await?;
        self.worker.pause(true)
    }

    /// Changes all rows, including those that the old worker may have changed. Some are deleted,
    /// and some are inserted again.
    async fn change(&mut self) -> anyhow::Result<()> {
        self.changes += 1;
        let t = &self.table.name;
        let n = self.changes;
        let statements = [
            format!("UPDATE {t} SET v = 'change {n}'"),
            format!("DELETE FROM {t} WHERE k = 1"),
            format!("DELETE FROM {t} WHERE k = 2"),
            format!("DELETE FROM {t} WHERE k = 3"),
            format!("INSERT INTO {t} VALUES (1, 'again {n}'), (2, 'again {n}')"),
        ];
        self.world
            .sql(&statements.each_ref().map(String::as_str))
            .await?;
        Ok(())
    }

    /// Replaces the table with another one. Some keys are in both.
    async fn replace_table(&mut self) -> anyhow::Result<()> {
        self.changes += 1;
        let a = format!("{}_a", self.schema);
        let b = format!("{}_b", self.schema);
        let other = format!("{b}.t");
        // The table of the previous case is still there, because a worker may have read it until
        // now.
        let _ = self.control.drop_object(&other);
        self.world
            .sql(&[&create(&other), &insert(&other, self.changes % 5)])
            .await?;
        self.control.swap_schemas(&a, &b)?;
        Ok(())
    }

    /// Makes the tombstones so old that maintenance deletes them.
    async fn age_tombstones(&self) -> anyhow::Result<()> {
        let committed = self
            .world
            .target
            .committed()
            .await?
            .context("nothing committed")?;
        let url = format!(
            "{}/v2/namespaces/{}",
            self.world.turbopuffer.url(),
            committed.namespace
        );
        let patch = json!({
            "patch_by_filter": { "filters": ["deleted", "Eq", true], "patch": { "written_at": 1 } },
        });
        let request = reqwest::Client::new().post(url).bearer_auth(API_KEY);
        let answer = request.json(&patch).send().await?;
        let answer: serde_json::Value = answer.error_for_status()?.json().await?;
        ensure!(
            answer["rows_patched"].as_u64() > Some(0),
            "no tombstone: {answer}"
        );
        Ok(())
    }
}

fn create(table: &str) -> String {
    format!("CREATE TABLE {table} (k int, v text) WITH (RETAIN HISTORY FOR '1h')")
}

fn insert(table: &str, from: u32) -> String {
    let rows = (from..from + 9).map(|k| format!("({k}, 'first')"));
    format!(
        "INSERT INTO {table} VALUES {}",
        rows.collect::<Vec<_>>().join(", ")
    )
}

/// Delays the next request of this kind.
fn held(request: Request, answer: Answer) -> FaultRule {
    let (method, path, body) = match request {
        Request::Upsert => ("POST", "/v2/namespaces/e2e-", "\"deleted\":[false"),
        // A rejected row leaves a tombstone, too.
        Request::Tombstone | Request::Refusal => {
            ("POST", "/v2/namespaces/e2e-", "\"deleted\":[true")
        }
        Request::NewNamespace => ("POST", "/v2/namespaces/e2e-", "\"create_namespace\":true"),
        // Only the rows of a new table have this value.
        Request::SnapshotLoad => ("POST", "/v2/namespaces/e2e-", "\"v\":[\"first\""),
        Request::Switch => ("POST", "/v2/namespaces/checkpoints", "\"active\":\"e2e-"),
        Request::Checkpoint => ("POST", "/v2/namespaces/checkpoints", "\"patch_rows\""),
        Request::Listing => ("GET", "/v1/namespaces", ""),
        Request::CleanUp => ("DELETE", "/v2/namespaces/e2e-", ""),
        Request::Sweep => ("POST", "/v2/namespaces/e2e-", "\"delete_by_filter\""),
    };
    let mut rule = late(method, path, body);
    rule.fault.drop_after_apply = answer != Answer::Comes;
    rule.fault.hold = answer != Answer::WasLost;
    rule.fault.hold_answer = answer == Answer::WasLost;
    rule
}
