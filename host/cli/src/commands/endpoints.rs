//! `--from` and `--to`: a built-in sink without a configuration file.

use std::path::Path;

use mz_sink_runtime::scaffold::{Scaffold, SourceObject};
use mz_sink_runtime::{Builtin, Failure};
use mz_sink_supervisor::locate::LocatedSink;

use crate::commands::runtime::block_on_thread;
use crate::config::ComponentPlace;

/// Stands for the configuration file in messages.
const ORIGIN: &str = "(command line)";

/// Follows an error, whose advice is written for a sink with a file.
pub const NOTE: &str = "\
note: with --from, passwords come from the URLs, or from MATERIALIZE_PASSWORD and the sink's variable, such as PGPASSWORD.
      Give other commands the same sink, --from, --key and --to. To change a setting, give them to `init`, and edit its file.";

/// Whether the command ran with a configuration derived from `--from` and `--to`.
pub fn is_used(matches: &clap::ArgMatches) -> bool {
    match matches.subcommand() {
        Some(("init", _)) => false,
        Some((_, inner)) => is_used(inner),
        None => matches.ids().any(|id| id == "to"),
    }
}

/// The source and the target.
#[derive(Default, clap::Args)]
pub struct Endpoints {
    /// Use no configuration file: read this object from MATERIALIZE_URL with a built-in sink.
    #[arg(
        long,
        value_name = "OBJECT",
        requires = "to",
        conflicts_with = "config"
    )]
    from: Option<String>,
    /// The target of `--from`: a URL, or a turbopuffer region.
    #[arg(long, value_name = "URL", requires = "from", conflicts_with = "config")]
    to: Option<String>,
    /// The key columns of `--from`, separated by commas. Default: the key that Materialize has proved.
    #[arg(
        long,
        value_name = "COLUMNS",
        value_delimiter = ',',
        requires = "from",
        conflicts_with = "config"
    )]
    key: Vec<String>,
}

impl Endpoints {
    /// Whether they are given.
    pub fn is_given(&self) -> bool {
        self.from.is_some()
    }

    /// Derives the sink if they are given.
    ///
    /// # Errors
    /// Returns an error if the component is not built in, or an endpoint cannot be used.
    pub fn derive(
        &self,
        component: Option<&ComponentPlace>,
    ) -> Result<Option<(LocatedSink, Scaffold)>, Failure> {
        let (Some(from), Some(to)) = (&self.from, &self.to) else {
            return Ok(None);
        };
        let builtin = component.and_then(|it| Builtin::named(&it.to_string()));
        let (component, builtin) = component.zip(builtin).ok_or_else(|| {
            let text = format!(
                "--from needs a built-in sink ({}); others need --config",
                Builtin::names()
            );
            Failure::usage("arguments", text)
        })?;
        let source = block_on_thread(SourceObject::look_up(from))?;
        let scaffold = Scaffold::new(builtin, &source, &self.key, to)?;
        let text = scaffold.toml();
        let config = scaffold.parse(&text, Path::new(ORIGIN))?;
        Ok(Some((
            LocatedSink::derived(component.clone(), config, text),
            scaffold,
        )))
    }
}

/// What was derived, one line each.
pub fn summary(scaffold: &Scaffold) -> [String; 4] {
    [
        format!("sink id  {}", scaffold.sink_id),
        format!("source   {}", scaffold.object),
        format!("key      {}", scaffold.key.join(", ")),
        format!("grant    {}", scaffold.preset.grant),
    ]
}
