//! `mz-wasm-sink dlq`: rows that never reached the target.

mod discard;
mod list;
mod replay;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use mz_sink_admin::recovery::DeadLetterSummary;
use mz_sink_core::dead_letter::Selection;
use mz_sink_runtime::{Builtin, Failure};
use mz_sink_supervisor::locate;

use crate::commands::chosen::Scope;
use crate::commands::component;
use crate::commands::endpoints::Endpoints;
use crate::commands::remote::ProcessArguments;
use crate::commands::target::{Intent, Target};
use crate::config::ComponentPlace;
use crate::telemetry::{self, LogFormat};

/// As many ids as fit into the admin API's limit of 1 MiB.
const IDS_PER_REQUEST: usize = 10_000;

const NONE: &str = "no dead letters\n";

/// Arguments of `dlq`.
#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the dead letters with their keys, but without other values.
    #[command(mut_args(describe_sink_id))]
    List(list::ListArguments),
    /// Show one row with its values.
    Show(list::ShowArguments),
    /// Write dead letters to the target after fixing their cause.
    ///
    /// A sink that stores rows receives the view's row as of the committed frontier. An event sink
    /// receives the original event, with its idempotency key. Pause a running worker first, unless
    /// its dead letters are in a table or you use --server. A dead letter is kept if the sink rejects
    /// it again, and the command says why it keeps any other one.
    #[command(mut_args(describe_sink_id))]
    Replay(replay::Arguments),
    /// Delete dead letters without delivering their rows.
    #[command(mut_args(describe_sink_id))]
    Discard(discard::Arguments),
}

fn describe_sink_id(argument: clap::Arg) -> clap::Arg {
    if argument.get_id() != "sink_id" {
        return argument;
    }
    argument
        .help("Select only dead letters with this sink id. Also sets the id, as it does for `run`")
}

/// Runs one of the commands.
///
/// # Errors
/// With the exit code that fits.
pub fn run(arguments: Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    match arguments.command {
        Command::List(arguments) => list::list(arguments),
        Command::Show(arguments) => list::show(arguments),
        Command::Replay(arguments) => replay::run(arguments),
        Command::Discard(arguments) => discard::run(arguments),
    }
}

#[derive(Args)]
struct FileArgument {
    /// The dead-letter file. Default: `dead_letter.path` or `dead_letter.store` from the
    /// configuration.
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    file: Option<PathBuf>,
}

/// Whose dead letters they are.
#[derive(Args)]
struct SinkArguments {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    endpoints: Endpoints,
    #[command(flatten)]
    server: ProcessArguments,
    /// Use the dead letters under this key of the table, such as `ID@replaced`, instead of the sink's
    /// own. `dlq list` names the other keys.
    #[arg(long, value_name = "KEY")]
    partition: Option<String>,
}

impl SinkArguments {
    /// Also passes `--sink-id` to `filters`.
    fn target(
        &mut self,
        named: Option<&ComponentPlace>,
        file: Option<&Path>,
        filters: &mut Filters,
        intent: Intent,
    ) -> Result<Target, Failure> {
        let Self {
            scope,
            endpoints,
            server,
            partition,
        } = self;
        if partition.is_some() && (file.is_some() || server.is_explicit()) {
            let problem = "--partition cannot be combined with --file, --server or --socket";
            return Err(Failure::usage("arguments", problem)
                .advise("pass the sink's configuration instead"));
        }
        filters.sink_id = scope.sink_id_filter(named, endpoints, server);
        let is_local = file.is_some() || partition.is_some() || endpoints.is_given();
        if let Some(sink) = scope.on_server(named, is_local, server)? {
            return Ok(Target::remote(sink, intent));
        }
        let mut target = match file {
            Some(file) => Target::dead_letter_file(file, intent),
            None => {
                let (mut found, _) = scope.summarized(named, endpoints)?;
                found.config.provenance.partition.clone_from(partition);
                // The component may never be loaded, so a mistyped name or id would go unnoticed.
                if let Some(name) = named.and_then(locate::as_name)
                    && Builtin::named(name).is_none()
                    && found.component().ok().as_ref() == named
                {
                    let text = format!("{name:?} is neither this sink nor the id of a dead letter");
                    return Err(Failure::usage("arguments", text));
                }
                Target::local(found, server, intent)?
            }
        };
        if let Target::Local(executor) = &mut target {
            executor.other_sink_id.clone_from(&filters.sink_id);
        } else if partition.is_some() {
            return Err(Failure::usage(
                "arguments",
                "--partition needs a local sink",
            ));
        }
        Ok(target)
    }
}

/// Which dead letters are meant.
#[derive(Default, Args)]
struct Filters {
    /// Select only dead letters of this view.
    #[arg(long, value_name = "NAME")]
    view: Option<String>,
    /// Select only dead letters of this category.
    #[arg(long, value_name = "WORD")]
    category: Option<String>,
    /// From [`Scope::sink_id_filter`].
    #[arg(skip)]
    sink_id: Option<String>,
}

impl Filters {
    fn selection(&self, ids: &[String]) -> Selection {
        Selection {
            ids: ids.to_vec(),
            view: self.view.clone(),
            category: self.category.clone(),
            sink_id: self.sink_id.clone(),
        }
    }
}

/// Dead letters that something is done with: some must be named in some way.
#[derive(Args)]
struct Chosen {
    #[arg(value_name = "SINK", help = component::HELP, value_parser = component::argument())]
    first: Option<ComponentPlace>,
    /// Dead letter ids, or unique prefixes of them.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Select all dead letters.
    #[arg(long, conflicts_with_all = ["ids", "view", "category"])]
    all: bool,
    #[command(flatten)]
    filters: Filters,
}

/// The dead letters that [`Chosen`] selects.
struct Found {
    count: usize,
    superseded: usize,
    /// Their ids for each command. No ids stand for all dead letters.
    requests: Vec<Vec<String>>,
}

impl Chosen {
    /// Takes the first argument if it names a sink. It is an id if it is hexadecimal and not a file,
    /// or if an option has named the sink already.
    fn take_sink(&mut self, is_named: bool) -> Result<Option<ComponentPlace>, Failure> {
        let Some(first) = self.first.take() else {
            return Ok(None);
        };
        let is_id =
            locate::as_name(&first).is_some_and(|name| name.chars().all(|c| c.is_ascii_hexdigit()));
        if !is_named && !is_id {
            return Ok(Some(first));
        }
        if self.all {
            let text = format!("the id {first} cannot be used with --all");
            let failure = Failure::usage("arguments", text);
            return Err(failure.advise("if it is a sink, pass it with --sink"));
        }
        self.ids.insert(0, first.to_string());
        Ok(None)
    }

    /// Finds the selected dead letters. After a prompt, ids are always explicit, so that a dead letter
    /// that arrives meanwhile is not affected.
    async fn select(&self, target: &mut Target, is_unprompted: bool) -> Result<Found, Failure> {
        target.require_recovery()?;
        let needs_ids = !(self.all && self.filters.sink_id.is_none() && is_unprompted);
        let max_ids = match target {
            Target::Local(_) => usize::MAX,
            Target::Remote(_) => IDS_PER_REQUEST,
        };
        let mut found = Found {
            count: 0,
            superseded: 0,
            requests: vec![Vec::new()],
        };
        let add = |letter: DeadLetterSummary| {
            found.count += 1;
            found.superseded += usize::from(letter.is_superseded);
            match found.requests.last_mut() {
                _ if !needs_ids => {}
                Some(ids) if ids.len() < max_ids => ids.push(letter.id),
                _ => found.requests.push(vec![letter.id]),
            }
            Ok(())
        };
        target.dead_letters(&self.selection()?, add).await?;
        Ok(found)
    }

    fn selection(&self) -> Result<Selection, Failure> {
        let filters = &self.filters;
        let given = [&filters.view, &filters.category, &filters.sink_id];
        if !self.all && self.ids.is_empty() && given.iter().all(|filter| filter.is_none()) {
            return Err(Failure::usage("arguments", "no dead letters were selected")
                .advise("pass ids, --view, --category, --sink-id, or --all"));
        }
        Ok(filters.selection(&self.ids))
    }
}
