//! Kills, freezes and scales the pods of the chart, and restarts their API server, while rows change.
//! After each step, every table in PostgreSQL must equal its view.

mod commits;
pub mod kubelet;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use e2e::kubernetes::{self, Cluster, NAMESPACE, Pod, eventually, ready};
use e2e::{Random, World};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio::sync::Mutex;
use tokio_postgres::{Client, IsolationLevel};

use commits::CommitLog;

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// Sinks, half of them for each of two tenants.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(10..=500))]
    sinks: u16,
    /// The chart's `leaseDurationSeconds`.
    #[arg(long, default_value_t = 15)]
    lease_seconds: u32,
}

/// How often the views advance, and so how often sinks commit.
const TICK: Duration = Duration::from_millis(500);

const TENANTS: [&str; 2] = ["acme", "other"];

/// The views that the sinks share. Only the first has `RETAIN HISTORY`.
const TABLES: [&str; 3] = ["retained", "plain_a", "plain_b"];

/// The pod of each sink, by its id.
type Owners = BTreeMap<String, String>;

struct Soak {
    cluster: Cluster,
    world: Arc<World>,
    target: Client,
    commits: CommitLog,
    /// Locking it stops the changes.
    changes: Arc<Mutex<u64>>,
    /// Each sink's id, table in PostgreSQL, and view.
    sinks: Vec<(String, String, &'static str)>,
    pods: Vec<Pod>,
    started_pods: usize,
    owners: Owners,
}

/// Fails at the first table that differs, and at any snapshot that a planned move causes.
pub async fn run(options: &Options) -> Result<()> {
    let materialize = materialize_sim::Options {
        tick: TICK,
        ..Default::default()
    };
    let world = Arc::new(World::ticking(materialize).await?);
    let server = postgres_server::Options {
        settings: vec![("max_connections", "1100")],
        ..Default::default()
    };
    let server = postgres_server::Cluster::start(server).await?;
    let target = server.database().await?;
    let state = server.database().await?;
    let cluster = Cluster::start(options.lease_seconds).await?;

    for table in TABLES {
        let retain = if table == TABLES[0] {
            "WITH (RETAIN HISTORY FOR '1h')"
        } else {
            ""
        };
        world
            .sql(&[&format!("CREATE TABLE {table} (k int, v text) {retain}")])
            .await?;
    }
    let changes = Arc::new(Mutex::new(0));
    let writer = tokio::spawn(change(world.clone(), changes.clone()));
    let mut resources = Vec::new();
    for tenant in TENANTS {
        resources.push(kubernetes::namespace(tenant));
        resources.push(kubernetes::secret(tenant, &state.url()));
        let mut tenant = kubernetes::tenant(tenant, world.url(), &target.url());
        // A frozen pod keeps the locks of its open transactions for this long.
        for connection in ["main", "state"] {
            tenant["spec"]["postgres"][connection]["idle_timeout"] = "20s".into();
        }
        resources.push(tenant);
    }
    let mut sinks = Vec::new();
    for at in 0..usize::from(options.sinks) {
        let tenant = TENANTS[at % 2];
        let name = format!("s{at}");
        let view = TABLES[at % 3];
        resources.push(kubernetes::sink(tenant, &name, view));
        sinks.push((format!("{tenant}.{name}"), name, view));
    }
    let mut soak = Soak {
        cluster,
        world,
        target: target.connect().await?,
        commits: CommitLog::follow(target.connect().await?),
        changes,
        sinks,
        pods: Vec::new(),
        started_pods: 0,
        owners: Owners::new(),
    };
    let outcome = soak.run(&resources, options).await;
    if outcome.is_err() {
        for pod in &soak.pods {
            let log = pod.host.output();
            let lines: Vec<_> = log.lines().collect();
            eprintln!(
                "{}:\n{}",
                pod.name,
                lines[lines.len().saturating_sub(40)..].join("\n")
            );
        }
    }
    outcome?;
    if writer.is_finished() {
        writer.await??;
    }
    let changes = soak.changes.lock().await;
    println!(
        "all {} tables equalled their views after each step; {changes} changes were made meanwhile",
        options.sinks
    );
    Ok(())
}

/// Changes every view about once in each tick, and ends only with an error. The views stay small, so
/// that the times are those of moves and not of writing rows.
async fn change(world: Arc<World>, changes: Arc<Mutex<u64>>) -> Result<()> {
    let session = world.session().await?;
    let mut random = Random::new();
    loop {
        tokio::time::sleep(TICK).await;
        let mut count = changes.lock().await;
        for table in TABLES {
            let old = random.below(*count + 1);
            let sql = match random.below(4) {
                0 => format!("UPDATE {table} SET v = 'u{count}' WHERE k > {old}"),
                1 => format!("DELETE FROM {table} WHERE k = {old}"),
                _ => format!("INSERT INTO {table} VALUES ({count}, 'i')"),
            };
            session.query(&sql).await?;
            *count += 1;
        }
    }
}

/// Fails if a paused pod has resumed or ended. A resumed pod renews its Lease, which would look as if
/// the others had failed to expire it.
fn ensure_still_frozen(pod: &Pod) -> Result<()> {
    let id = Pid::from_raw(pod.host.id().try_into()?);
    match waitpid(id, Some(WaitPidFlag::WCONTINUED | WaitPidFlag::WNOHANG))? {
        WaitStatus::StillAlive => Ok(()),
        WaitStatus::Continued(_) => bail!(
            "{} was resumed by a SIGCONT from outside the soak, so the freeze proves nothing. The \
             kernel can send one when the script that started the soak ends; keep that script \
             running",
            pod.name
        ),
        status => bail!("{} ended while it was frozen: {status:?}", pod.name),
    }
}

impl Soak {
    async fn run(&mut self, resources: &[serde_json::Value], options: &Options) -> Result<()> {
        for _ in 0..3 {
            self.add_pod().await?;
        }
        self.cluster.plane.apply(resources).await?;
        self.settle().await?;
        println!("{} sinks run on 3 pods", self.sinks.len());

        self.kill().await?;
        self.scale_up().await?;
        self.freeze().await?;
        self.scale_up().await?;
        self.scale_up().await?;
        self.scale_down(2).await?;
        self.restart_api_server(Duration::from_secs((options.lease_seconds + 1).into()))
            .await
    }

    async fn add_pod(&mut self) -> Result<()> {
        let name = format!("pod-{}", self.started_pods);
        self.started_pods += 1;
        let mut pod = self.cluster.start_pod(&name).await?;
        pod.ready().await?;
        self.pods.push(pod);
        Ok(())
    }

    fn sinks_of(&self, pod: &str) -> Vec<String> {
        let owned = self.owners.iter().filter(|(_, owner)| *owner == pod);
        owned.map(|(id, _)| id.clone()).collect()
    }

    /// Removes the pod with the most sinks from the list, and returns it with them.
    fn take_busiest(&mut self) -> Result<(Pod, Vec<String>)> {
        let busiest =
            (0..self.pods.len()).max_by_key(|at| self.sinks_of(&self.pods[*at].name).len());
        let pod = self.pods.remove(busiest.context("no pods")?);
        let sinks = self.sinks_of(&pod.name);
        Ok((pod, sinks))
    }

    fn snapshots(&self) -> usize {
        let logs = self.pods.iter().map(|pod| pod.host.output());
        logs.map(|log| log.matches("with a snapshot").count()).sum()
    }

    async fn kill(&mut self) -> Result<()> {
        let (pod, sinks) = self.take_busiest()?;
        let killed = Instant::now();
        pod.host.kill_9()?;
        ensure!(self.settle().await? == sinks, "other sinks have moved");
        let takeover = self.commits.takeovers(&sinks, killed)?.last_commit - killed;
        println!(
            "kill: all {} sinks of the pod committed again within {takeover:.1?}",
            sinks.len()
        );
        Ok(())
    }

    async fn freeze(&mut self) -> Result<()> {
        let (pod, sinks) = self.take_busiest()?;
        pod.host.pause(true)?;
        let moved = self.settle().await;
        let woken = ensure_still_frozen(&pod).and_then(|()| pod.host.pause(false));
        // A failure prints the logs of the pods in the list.
        self.pods.push(pod);
        woken?;
        ensure!(moved? == sinks, "other sinks have moved");
        ensure!(
            self.settle().await? == sinks,
            "the woken pod took other sinks"
        );
        println!(
            "freeze: {} sinks moved away, and back when the pod woke",
            sinks.len()
        );
        Ok(())
    }

    async fn scale_up(&mut self) -> Result<()> {
        let snapshots = self.snapshots();
        let started = Instant::now();
        self.add_pod().await?;
        let moved = self.settle().await?;
        let count = self.pods.len();
        let new = &self.pods[self.pods.len() - 1].name;
        ensure!(
            moved == self.sinks_of(new),
            "sinks have moved between old pods"
        );
        ensure!(
            self.snapshots() == snapshots,
            "a planned move took a snapshot"
        );
        let share = (moved.len() * count) as f64 / self.sinks.len() as f64;
        let takeovers = self.commits.takeovers(&moved, started)?;
        println!(
            "scale to {count}: {} sinks moved ({share:.2}/n); {takeovers}",
            moved.len()
        );
        Ok(())
    }

    async fn scale_down(&mut self, count: usize) -> Result<()> {
        let leaving = self.pods.split_off(count);
        let mut sinks: Vec<_> = leaving
            .iter()
            .flat_map(|pod| self.sinks_of(&pod.name))
            .collect();
        sinks.sort();
        let snapshots = self.snapshots();
        let started = Instant::now();
        for pod in &leaving {
            pod.host.terminate()?;
        }
        for pod in leaving {
            let ended = pod.host.end(e2e::PATIENCE).await?;
            ensure!(ended.code == Some(0), "{:?}:\n{}", ended.code, ended.output);
        }
        let exited = started.elapsed();
        ensure!(self.settle().await? == sinks, "other sinks have moved");
        ensure!(
            self.snapshots() == snapshots,
            "a planned move took a snapshot"
        );
        let takeovers = self.commits.takeovers(&sinks, started)?;
        println!(
            "scale to {count}: {} sinks moved, and the pods exited after {exited:.1?}; {takeovers}",
            sinks.len()
        );
        Ok(())
    }

    async fn restart_api_server(&mut self, outage: Duration) -> Result<()> {
        let epochs = self.commits.epochs();
        self.cluster.plane.kill_api_server();
        tokio::time::sleep(outage).await;
        self.compare().await.context("without an API server")?;
        self.cluster.plane.start_api_server().await?;
        // A pod reports on a new resource only when its watches and its Lease work again.
        let strays = (0..10).map(|at| kubernetes::sink("default", &format!("stray-{at}"), "t"));
        let strays: Vec<_> = strays.collect();
        self.cluster.plane.apply(&strays).await?;
        for stray in &strays {
            self.cluster.wait_for(stray, "NoTenant").await?;
        }
        ensure!(self.settle().await?.is_empty(), "sinks have moved");
        ensure!(self.commits.epochs() == epochs, "sinks were restarted");
        println!("API server: down for longer than a Lease, and no sink stopped or moved");
        Ok(())
    }

    /// Waits until the pods in the list are the members and the owners of all sinks, and compares the
    /// tables. Returns the sinks whose owner has changed.
    async fn settle(&mut self) -> Result<Vec<String>> {
        let owners = eventually(async || self.settled_owners().await).await?;
        self.compare().await?;
        let before = std::mem::replace(&mut self.owners, owners);
        let moved = self
            .owners
            .iter()
            .filter(|(id, pod)| before.get(*id) != Some(pod));
        Ok(moved.map(|(id, _)| id.clone()).collect())
    }

    async fn settled_owners(&self) -> Result<Result<Owners, String>> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases");
        let leases = self.cluster.plane.get(&path).await?;
        let mut renewals = BTreeMap::new();
        for lease in leases["items"].as_array().into_iter().flatten() {
            let name = lease["metadata"]["name"].as_str().context("no name")?;
            let renewed = lease["spec"]["renewTime"].as_str().unwrap_or("never");
            renewals.insert(name, renewed);
        }
        let pods: Vec<_> = self.pods.iter().map(|pod| pod.name.as_str()).collect();
        let expected: BTreeSet<_> = pods.iter().collect();
        if !renewals.keys().eq(expected) {
            return Ok(Err(format!(
                "the pods are {pods:?}, but the Leases and their last renewals are {renewals:?}"
            )));
        }
        let mut owners = Owners::new();
        for sink in self.cluster.sinks().await? {
            let metadata = &sink["metadata"];
            let status = &sink["status"];
            let [Some(namespace), Some(name)] =
                ["namespace", "name"].map(|key| metadata[key].as_str())
            else {
                continue;
            };
            if !TENANTS.contains(&namespace) {
                continue;
            }
            let owner =
                mz_sink_kubernetes::preferred_pod(namespace, name, &pods).context("no pods")?;
            if ready(&sink)["status"] != "True" || status["pod"] != owner {
                return Ok(Err(format!("{name} is not ready on {owner}: {status:#}")));
            }
            owners.insert(format!("{namespace}.{name}"), owner.into());
        }
        Ok(Ok(owners))
    }

    /// Stops the changes, waits until every sink has committed all of them, and compares its table.
    async fn compare(&mut self) -> Result<()> {
        let _quiet = self.changes.clone().lock_owned().await;
        let mut views = BTreeMap::new();
        let mut now = 0;
        for view in TABLES {
            let mut rows = self
                .world
                .sql(&[&format!("SELECT k, v FROM {view}")])
                .await?;
            rows.sort();
            views.insert(view, rows);
            let time = self
                .world
                .sql(&[&format!("SELECT mz_now(), count(*) FROM {view}")])
                .await?;
            now = now.max(time[0][0].as_deref().context("no time")?.parse()?);
        }
        eventually(async || {
            let mut sinks = self.sinks.iter();
            let behind = sinks.find(|(id, ..)| self.commits.frontier(id) <= now);
            Ok(behind.map_or(Ok(()), |(id, ..)| Err(format!("{id} is behind"))))
        })
        .await?;
        self.commits.check()?;
        let reader = self.target.build_transaction();
        let reader = reader
            .isolation_level(IsolationLevel::RepeatableRead)
            .start()
            .await?;
        for (id, table, view) in &self.sinks {
            let rows = reader
                .query(&format!("SELECT k::text, v FROM {table}"), &[])
                .await?;
            let mut rows: Vec<Vec<Option<String>>> = rows
                .iter()
                .map(|row| vec![row.get(0), row.get(1)])
                .collect();
            rows.sort();
            ensure!(rows == views[view], "the table of {id} differs from {view}");
        }
        Ok(())
    }
}
