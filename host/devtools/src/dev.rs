//! The session behind `mz-wasm-sink dev`.

mod isolation;
mod tables;
mod tracebacks;

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use mz_sink_config::{ComponentPlace, Config};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::batch::SinkError;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::{Envelope, Guarantee, View};
use mz_sink_driver::{Progress, ReadBack as _, Sink as _};
use mz_sink_runtime::deployment::load_component;
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::escape::without_tokens;
use mz_sink_runtime::{Deployment, Failure, Worker, WorkerContext, load, random_seed};
use mz_sink_sandbox::Engine;
use mz_sink_source::Session;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::declared;
use crate::emulation::{Emulation, Server};
use crate::read_back::ReadableSink;

/// How often the clock of the simulated Materialize advances.
const TICK: Duration = Duration::from_millis(200);

/// How long the session waits for a sink to write the statements so far.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a sink may have been failing before the session stops waiting for it.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

/// Rows of each view that `rows;` requests from a real target.
const PAGE_ROWS: u32 = 100;

/// A simulated Materialize with a sink that reads it, across restarts of its worker.
pub struct DevSession {
    component: ComponentPlace,
    engine: Engine,
    deployment: Deployment,
    /// The lines of the banner about the tables that the sink declares.
    tables: String,
    /// The views for which a real target was found unused.
    claimed: Option<Vec<View>>,
    running: Option<WorkerTask>,
    on_failure: fn(Failure),
    session: Session,
    servers: Vec<Server>,
    simulator: simulators::materialize::Server,
    _folder: tempfile::TempDir,
}

impl DevSession {
    /// Starts the servers and loads the sink. `on_failure` is called whenever a worker fails.
    ///
    /// # Errors
    /// When a server cannot start, or the component or configuration is invalid.
    pub async fn start(
        component: ComponentPlace,
        emulation: &Emulation,
        on_failure: fn(Failure),
    ) -> Result<Self, Failure> {
        let options = simulators::materialize::Options {
            tick: TICK,
            ..simulators::materialize::Options::default()
        };
        let materialize = simulators::materialize::Server::start(options).await;
        let materialize =
            materialize.map_err(|error| Failure::failed("emulator", error.to_string()))?;
        let run = format!("dev{:06x}", random_seed() & 0xff_ffff);
        let folder =
            tempfile::tempdir().map_err(|error| Failure::failed("emulator", error.to_string()))?;
        let (mut config, servers) = emulation.start(&run).await?;
        let engine = load::development_engine(&config)?;
        let loaded = load_component(&component, &config, Some(&engine)).await?;
        let declared = declared::tables(&config, &loaded.1)?;
        isolation::isolate(&mut config, &run, folder.path());
        config.materialize.url = materialize.url();
        config.source.is_simulated = true;
        config.commit.idle_interval = TICK;
        let names = Names {
            url: "the URL".into(),
            password: "the password".into(),
        };
        let connect = ConnectOptions::parse(names, &materialize.url(), None);
        let connect = connect.map_err(|error| Failure::failed("emulator", error.message()))?;
        let session = Session::connect(&connect).await;
        let session = session.map_err(|error| Failure::failed("emulator", error.to_string()))?;
        let mut tables = String::new();
        let mut views = config.source.views();
        for (view, table) in views.iter_mut().zip(&declared) {
            // Nothing is known about the inputs of a query.
            if let Some(object) = view.object.name() {
                tables += &tables::create(&session, object, table).await;
            }
            // Unlike the real view, a table has no key that could be inferred.
            if config.source.envelope != Some(Envelope::Diff) {
                view.key.clone_from(&table.key);
            }
        }
        if !tables.is_empty() {
            config.source.set_views(views);
        }
        Ok(Self {
            deployment: Deployment::with(loaded, config)?,
            engine,
            tables,
            component,
            claimed: None,
            running: None,
            on_failure,
            session,
            servers,
            simulator: materialize,
            _folder: folder,
        })
    }

    /// The configuration after isolation.
    pub fn config(&self) -> &Config {
        &self.deployment.config
    }

    /// Example statements for the tables that the session has created, if any.
    pub fn example_statements(&self) -> Option<&str> {
        (!self.tables.is_empty()).then_some(&self.tables)
    }

    /// A connection to the simulated Materialize.
    pub fn materialize(&self) -> &Session {
        &self.session
    }

    /// The lines of the banner that say where the sink writes.
    ///
    /// # Errors
    /// When a connection setting is invalid.
    pub fn targets(&self) -> Result<String, Failure> {
        let config = self.config();
        let servers = &self.servers;
        let mut lines = String::new();
        if config.emulates_target() {
            for server in servers {
                lines += &format!("The target is {} (in memory)\n", server.url());
            }
        } else {
            let grants = config.grants.http.iter();
            for grant in grants.filter(|grant| Some(&*grant.url) != config.emulated_embeddings()) {
                lines += &format!(
                    "The target is the REAL server {}\n",
                    without_tokens(&grant.url)
                );
            }
        }
        for (name, connection) in &config.postgres {
            let options = load::connect_source(&Arc::new(config.clone()), name, connection)?();
            let options = options.map_err(|error| Failure::usage("config", error))?;
            lines += &format!(
                "The target is the REAL PostgreSQL server {} (postgres.{name})\n",
                options.target()
            );
        }
        for name in config.capability_names() {
            lines += &format!("The target is the REAL server in [capabilities.{name}]\n");
        }
        if self.sends_real_events() {
            lines += "Its events reach that server like those of a deployed sink. For HTTP, `--target receiver` keeps them local.\n";
        }
        if isolation::has_real_target(config) {
            let names = config
                .source
                .views()
                .into_iter()
                .filter_map(|view| view.name);
            let names = mz_sink_message::names::quoted(names);
            lines += &format!(
                "This session writes {names} as the sink {:?}.\n",
                config.sink_id
            );
        }
        Ok(lines)
    }

    /// Whether the session sends events to a real server, where they cannot be taken back.
    pub fn sends_real_events(&self) -> bool {
        isolation::has_real_target(self.config())
            && self.deployment.inspection.guarantee == Guarantee::AtLeastOnce
    }

    /// The rows of each view in the emulators.
    pub fn emulated_rows(&self) -> String {
        let views = self.config().source.views();
        let lines = views.iter().filter_map(|view| {
            let own = view.object.label().rsplit('.').next().unwrap_or_default();
            let name = view.name.as_deref().unwrap_or(own);
            let rows = self.servers.iter().find_map(|server| server.rows(name))?;
            Some(format!("{name}: {}\n", one_line(&rows)))
        });
        lines.collect()
    }

    /// Starts a worker if none runs: the objects did not exist yet, or the sink has failed.
    /// Returns the reason if it cannot start yet.
    ///
    /// # Errors
    /// When the target is in use, or the sink cannot be loaded.
    pub async fn ensure_running(&mut self) -> Result<Option<SessionError>, Failure> {
        let running = self.running.as_ref();
        if running.is_some_and(|worker| !worker.task.is_finished()) {
            return Ok(None);
        }
        let views = match isolation::views(&self.deployment).await {
            Ok(views) => views,
            Err(error) => return Ok(Some(error)),
        };
        if self.claimed.is_none() && isolation::has_real_target(&self.deployment.config) {
            isolation::claim(&self.deployment, &views).await?;
            self.claimed = Some(views);
        }
        self.running = Some(self.start_worker().await?);
        Ok(None)
    }

    async fn start_worker(&mut self) -> Result<WorkerTask, Failure> {
        let context = WorkerContext {
            engine: Some(self.engine.clone()),
            ..WorkerContext::default()
        };
        let mut worker = Worker::prepare(&self.component, self.config().clone(), context).await?;
        worker.interpose(Arc::new(tracebacks::Tracebacks::default()));
        let (shutdown, asked) = watch::channel(false);
        let on_failure = self.on_failure;
        let progress = worker.progress();
        let task = tokio::spawn(async move {
            match worker.run(asked).await {
                Err(error) if error.code() == "unknown-object" => {}
                Err(error) => on_failure(error),
                Ok(()) => {}
            }
        });
        Ok(WorkerTask {
            task,
            shutdown,
            progress,
        })
    }

    /// The response to `rows;`.
    ///
    /// # Errors
    /// When the sink cannot be instantiated.
    pub async fn rows(&self) -> Result<String, Failure> {
        let emulated = self.emulated_rows();
        // A sink for one view need not begin its keys with the view's name, as the emulator expects.
        let reads_itself = !self.tables.is_empty() && self.deployment.loaded().0.has_read_back();
        if !emulated.is_empty() && !reads_itself {
            return Ok(emulated);
        }
        let views = match &self.claimed {
            None if reads_itself => isolation::views(&self.deployment).await.ok(),
            claimed => claimed.clone(),
        };
        let Some(views) = &views else {
            return Ok("no rows to show\n".into());
        };
        let mut sink = isolation::readable(&self.deployment)?;
        let read = read_back(&mut sink, views).await;
        sink.close().await;
        Ok(read.unwrap_or_else(|error| {
            let error = SessionError::of_sink("read-back", error);
            format!("error: {}\n", one_line(&error.to_string()))
        }))
    }

    /// Waits until the statements so far have reached the target, or the worker has ended. Gives up
    /// with a warning after a minute, or sooner if the sink keeps failing.
    pub async fn settle(&self) {
        self.try_settle().await;
    }

    /// Like [`Self::settle`], but returns false if it gives up.
    pub async fn try_settle(&self) -> bool {
        let Some(WorkerTask { task, progress, .. }) = &self.running else {
            return true;
        };
        let started = Instant::now();
        let frontier = self.write_frontier();
        while progress.current_frontier() < frontier && !task.is_finished() {
            let failing = progress.snapshot().seen.failing;
            if started.elapsed() >= SETTLE_TIMEOUT || failing >= Some(FAILURE_TIMEOUT) {
                tracing::warn!("the sink is behind, so the target may lack the latest changes");
                return false;
            }
            tokio::time::sleep(TICK / 10).await;
        }
        true
    }

    /// Returns a timestamp after every write so far.
    fn write_frontier(&self) -> u64 {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        // Each write takes a millisecond of its own, so a fast script runs ahead of the clock.
        let control = self.simulator.control();
        let views = self.config().source.views().into_iter();
        let frontiers = views.filter_map(|view| control.frontier(view.object.name()?).ok()?);
        frontiers.fold(now + 1, u64::max)
    }

    /// Stops the worker and cleans a real target. Returns whether nothing is left there.
    ///
    /// # Errors
    /// When the sink cannot be instantiated.
    pub async fn finish(&mut self) -> Result<bool, Failure> {
        if let Some(running) = self.running.take() {
            running.shutdown.send_replace(true);
            // The task has reported any failure.
            let _ = running.task.await;
        }
        match self.claimed.take() {
            Some(views) => isolation::release(&self.deployment, &views).await,
            None => Ok(true),
        }
    }
}

/// The first rows that a real target has of each view.
async fn read_back(sink: &mut ReadableSink, views: &[View]) -> Result<String, SinkError> {
    sink.open(views).await?;
    let mut lines = String::new();
    for (view, index) in views.iter().zip(0..) {
        let Some(page) = sink.rows(index, None, PAGE_ROWS).await? else {
            return Ok(
                "the sink cannot read its target: add `list` or export `read-back`, or set `test.read`\n".into(),
            );
        };
        let more = page.next.map_or("", |_| " (first page)");
        lines += &format!("{}: {}{more}\n", view.name, one_line(&page.rows));
    }
    Ok(lines)
}

/// A worker.
struct WorkerTask {
    task: JoinHandle<()>,
    shutdown: watch::Sender<bool>,
    progress: Arc<Progress>,
}
