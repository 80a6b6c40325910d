//! `mz-wasm-sink dev`.

use std::io::{BufRead as _, BufReader, IsTerminal as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use clap::Args;
use mz_sink_core::catalog::{CatalogError, Table};
use mz_sink_core::session::SessionError;
use mz_sink_devtools::{DevSession, Emulation, take_statement};
use mz_sink_message::plural::counted;
use mz_sink_runtime::Failure;
use tokio::sync::mpsc;

use crate::commands::build;
use crate::commands::confirm::require;
use crate::commands::emulated;
use crate::commands::phase::Phase;
use crate::commands::runtime::block_on;
use crate::commands::test::locate;
use crate::config::{ComponentPlace, Emulator};
use crate::output::{self, one_line};
use crate::signals;
use crate::telemetry::{self, LogFormat};

/// How long cleaning up may take after Ctrl-C.
const CLEAN_UP: Duration = Duration::from_secs(30);

/// Rows of an answer that are shown.
const ROWS: usize = 100;

/// How often to look for objects that do not exist yet.
const RECHECK: Duration = Duration::from_secs(1);

/// Arguments of `dev`.
#[derive(Args)]
pub struct Arguments {
    /// The sink component, or a project directory, which is built first.
    #[arg(default_value = ".")]
    sink: PathBuf,
    /// The sink's configuration file. Default: `mz-wasm-sink.toml` next to the sink.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Write to an in-memory emulator instead of the granted servers.
    #[arg(long, value_name = "NAME", value_parser = emulated::argument())]
    target: Option<Emulator>,
    /// Skip the confirmation before sending events to a real server. The prompt only appears on a
    /// terminal.
    #[arg(long, short)]
    yes: bool,
}

/// Runs the sink, and the statements on standard input, until there are no more.
///
/// # Errors
/// When the component or the configuration cannot be used.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let (mut component, file, candidate) = locate(&arguments.sink, arguments.config.as_deref())?;
    let emulation = Emulation::read(&file, arguments.target)?;
    if let Some(candidate) = candidate {
        let built = build::load_and_install(candidate, Some(&emulation.config()?))?;
        component = ComponentPlace::File(built.component);
    }
    block_on(interact(component, &emulation, arguments.yes))
}

/// Whether a statement or the sink has failed, or the sink could not start. That fails a script.
static HAS_FAILED: AtomicBool = AtomicBool::new(false);

async fn interact(
    component: ComponentPlace,
    emulation: &Emulation,
    is_sure: bool,
) -> Result<(), Failure> {
    let on_failure = |error: Failure| {
        HAS_FAILED.store(true, Relaxed);
        output::tell(&format!(
            "the sink stopped: {} ({})",
            error.text(),
            error.code()
        ));
    };
    let phase = Phase::compiling();
    let mut session = DevSession::start(component, emulation, on_failure).await?;
    drop(phase);
    output::print(&greeting(&session, &session.targets()?))?;
    // A script's standard input holds its statements, and it has chosen its configuration.
    let is_sure = is_sure || !std::io::stdin().is_terminal();
    let question = "send your test rows to the REAL server? This cannot be undone.";
    if session.sends_real_events() {
        require(question, is_sure, "nothing was sent")?;
    }
    let mut interrupted = signals::watch(CLEAN_UP)?;
    let result = tokio::select! {
        result = execute_input(&mut session) => result,
        _ = interrupted.changed() => Ok(()),
    };
    if !session.finish().await? {
        output::print("The data written by this session remains in the target.\n")?;
    }
    result?;
    if !session.emulated_rows().is_empty() {
        output::print(&session.rows().await?)?;
    }
    if HAS_FAILED.load(Relaxed) && !std::io::stdin().is_terminal() {
        let problem = "a statement has failed, or the sink has failed or could not start";
        return Err(Failure::failed("script", problem).advise("see above"));
    }
    Ok(())
}

async fn execute_input(session: &mut DevSession) -> Result<(), Failure> {
    let mut statements = statements();
    let mut reported = None;
    let mut has_statements = false;
    loop {
        let obstacle = session.ensure_running().await?.map(|error| match error {
            SessionError::Catalog(CatalogError::Unknown(name)) => {
                let name = mz_sink_message::names::quoted_if_bare(&name);
                format!("waiting for {name}: the sink starts once you create it\n")
            }
            error => format!("the sink cannot start: {error}\n"),
        });
        if obstacle != reported {
            output::print(obstacle.as_deref().unwrap_or("starting the sink\n"))?;
            reported = obstacle;
        }
        let statement = tokio::select! {
        statement = statements.recv() => statement,
        // Another client may create the object.
        () = tokio::time::sleep(RECHECK), if reported.is_some() => continue,
        };
        let Some(statement) = statement else { break };
        has_statements = true;
        let statement = statement.map_err(|error| {
            Failure::usage(
                "arguments",
                format!("standard input cannot be read: {error}"),
            )
        })?;
        let response = match statement.trim() {
            "rows" => {
                session.settle().await;
                session.rows().await?
            }
            statement => match session.materialize().query(statement).await {
                Ok(table) => shown(&table),
                Err(error) => {
                    HAS_FAILED.store(true, Relaxed);
                    format!("error: {}\n", one_line(&error.to_string()))
                }
            },
        };
        output::print(&response)?;
    }
    HAS_FAILED.fetch_or(!session.try_settle().await, Relaxed);
    // Without a statement, nothing could have created the object that the sink waits for.
    HAS_FAILED.fetch_or(has_statements && reported.is_some(), Relaxed);
    Ok(())
}

fn greeting(session: &DevSession, targets: &str) -> String {
    let config = session.config();
    let views = config.source.views();
    let objects: Vec<_> = views.iter().map(|view| view.object.label()).collect();
    let name = objects[0].rsplit('.').next().unwrap_or_default();
    let generic = format!(
        "  CREATE TABLE {name} (id int, name text) WITH (RETAIN HISTORY FOR '1h');\n  INSERT INTO \
         {name} VALUES (1, 'tea');\n"
    );
    let examples = session.example_statements().unwrap_or(&generic);
    format!(
        "A simulated Materialize is listening on {}\n{}The sink reads {}. Type SQL, such as\n\
         {examples}and `rows;` to show the target's contents.\n",
        config.materialize.url,
        targets,
        mz_sink_message::names::quoted(&objects),
    )
}

/// Reads the statements on standard input. Each but the last one must end with a semicolon.
fn statements() -> mpsc::Receiver<std::io::Result<String>> {
    let (typed, statements) = mpsc::channel(1);
    let is_person = std::io::stdin().is_terminal();
    // Reading cannot be interrupted, so it has a thread of its own, which ends with the program.
    std::thread::spawn(move || {
        let mut input = String::new();
        if is_person {
            let _ = output::print("> ");
        }
        let mut stdin = BufReader::with_capacity(1 << 16, std::io::stdin());
        let mut is_end = false;
        while !is_end {
            match stdin.read_line(&mut input) {
                Ok(0) => is_end = true,
                // Each attempt lexes the statement from its start, so take all waiting lines first.
                Ok(_) if stdin.buffer().contains(&b'\n') => continue,
                Ok(_) => input = mz_sink_files::without_bom(&input).into(),
                Err(error) => return typed.blocking_send(Err(error)),
            }
            while let Some(statement) = take_statement(&mut input, is_end) {
                typed.blocking_send(Ok(statement))?;
            }
        }
        Ok(())
    });
    statements
}

/// An answer, with a tab between two values.
fn shown(table: &Table) -> String {
    let rows = table.rows.iter().take(ROWS).map(|row| {
        let values = row.iter().map(|value| value.as_deref().unwrap_or("NULL"));
        format!("{}\n", values.map(one_line).collect::<Vec<_>>().join("\t"))
    });
    let mut text: String = rows.collect();
    if table.rows.len() > ROWS {
        text += &format!(
            "({})\n",
            counted(table.rows.len() - ROWS, "more row", "more rows")
        );
    }
    text + "ok\n"
}
