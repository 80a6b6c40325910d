//! What the host has found out about a configuration that its text does not say.

use std::path::PathBuf;
use std::time::Instant;

use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::owner::{Hex, ReceiverDigest, TargetDigest};
use serde::{Deserialize, Serialize};

/// How a configuration came about.
#[derive(Clone, Debug, Default)]
pub struct Provenance {
    /// Set if flags have edited the settings that say where the sink writes.
    pub overrides: Option<Overridden>,
    /// The part of the configuration that comes from flags. `None` if no flag does, or if the
    /// command names its sink id, and so may change that sink.
    pub command_line: Option<CommandLine>,
    /// What `--from` or `--query` has resolved to.
    pub names: Vec<Resolution>,
    /// The objects behind those names, and when they were looked up.
    pub lookup: Option<(Instant, Vec<ResolvedObject>)>,
    /// Whether the sink has read its objects before, so that a missing one is not a typo.
    pub has_read_objects: bool,
    /// Set once the sink's part of the store of dead letters is known.
    pub dead_letters: Option<LocatedDeadLetters>,
    /// The key in the table of dead letters that `--partition` selects instead of the sink's own.
    pub partition: Option<String>,
    /// The directory that replaces the user's state directory, as for a session of `dev`.
    pub state_directory: Option<PathBuf>,
    /// The connections to Materialize that both the sink's tenant and its process allow.
    pub sessions: Option<usize>,
}

/// The settings that a command takes from its flags instead of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandLine {
    /// All settings, and the sink id is derived from some of them.
    Derived,
    /// The keys that `--set` has changed in a file, each split at its dots.
    Edits(Vec<Vec<String>>),
}

/// Digests of a configuration without its flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overridden {
    /// Of the receiver; `None` if only flags name one.
    pub receiver: Option<ReceiverDigest>,
    /// Of the target.
    pub target: TargetDigest,
    /// Whether a flag names the sink id.
    pub has_sink_id: bool,
}

/// The object that a name on the command line has resolved to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolution {
    /// A digest of the name, the environment, the database, the search path and the target.
    pub scope: Hex<8>,
    /// Database, schema and name. A query has only the last.
    pub full_name: [String; 3],
    /// The names of its columns.
    pub columns: Vec<String>,
    /// The configured key.
    pub key: Vec<String>,
}

/// Accompanies a `dead_letter.path` that the host has replaced by the sink's own file.
#[derive(Clone, Debug)]
pub struct LocatedDeadLetters {
    /// The value that was replaced.
    pub configured: Option<PathBuf>,
    /// Whether that was the host's default.
    pub is_default: bool,
    /// The sink's value of the column `sink_id` in a table.
    pub key: String,
}
