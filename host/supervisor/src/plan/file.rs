//! A plan as a file, for `apply`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use mz_sink_config::input;
use mz_sink_config::tenants::{self, Listing};
use mz_sink_runtime::Failure;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The format that this version writes, and the newest that it reads.
const FORMAT: u32 = 1;

/// The file with the process's settings. A plan without it keeps the existing one.
pub const SERVE: &str = "serve.toml";

/// The digest of each file of a directory, by its path in there.
pub type Files = BTreeMap<PathBuf, String>;

/// The current and proposed files of a configuration directory.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    format: u32,
    /// The directory that `serve` reads.
    pub config_dir: PathBuf,
    /// The directory with the new files.
    pub from: PathBuf,
    /// The files in `config_dir` when the plan was made.
    pub now: Files,
    /// The files in `from` when the plan was made.
    pub new: Files,
}

impl Plan {
    /// A plan to make the files of one directory those of another.
    pub fn new(config_dir: PathBuf, now: Files, from: PathBuf, new: Files) -> Self {
        Self {
            format: FORMAT,
            config_dir,
            from,
            now,
            new,
        }
    }

    /// Whether the plan changes `serve.toml`, which is only read at startup.
    pub fn needs_restart(&self) -> bool {
        let new = self.new.get(Path::new(SERVE));
        new.is_some() && new != self.now.get(Path::new(SERVE))
    }

    /// Makes both paths absolute, so that the plan can be applied from any working directory.
    ///
    /// # Errors
    /// Returns an error if a directory does not exist.
    pub fn canonicalize(mut self) -> Result<Self, Failure> {
        for path in [&mut self.config_dir, &mut self.from] {
            *path = path.canonicalize().map_err(|error| {
                Failure::usage("config", format!("{}: {error}", path.display()))
            })?;
        }
        Ok(self)
    }

    /// Reads a plan.
    ///
    /// # Errors
    /// Returns an error if the file is missing, is no plan, or is one of a later version.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let shown = path.display();
        let wrong = |error: &dyn std::fmt::Display| {
            Failure::usage("plan", format!("{shown} is not a plan ({error})"))
                .advise("create one with `plan --out`")
        };
        let text = input::read_text(path, input::MAX_GENERATED_FILE)
            .map_err(|error| Failure::usage("plan", format!("{shown} cannot be read: {error}")))?;
        let Versioned { format } = serde_json::from_str(&text).map_err(|error| wrong(&error))?;
        if format > FORMAT {
            let text =
                format!("{shown} has format {format}, but this version reads only up to {FORMAT}");
            return Err(Failure::usage("plan", text).advise("use the version that wrote it"));
        }
        serde_json::from_str(&text).map_err(|error| wrong(&error))
    }

    /// Writes the plan.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        let written = serde_json::to_string_pretty(self)
            .map_err(io::Error::other)
            .and_then(|text| std::fs::write(path, text + "\n"));
        written.map_err(|error| {
            let text = format!("{} cannot be written: {error}", path.display());
            Failure::usage("plan", text)
        })
    }
}

/// The digests of all files in a directory's listing. Omits anything but regular files: the listing
/// reports those as errors, and `apply` leaves them alone.
///
/// # Errors
/// Returns an error if a file cannot be read.
pub fn files(directory: &Path, listing: &Listing) -> Result<Files, Failure> {
    let digest = |path: &PathBuf| {
        let content = std::fs::read(path).map_err(|error| {
            let text = format!("{} cannot be read: {error}", path.display());
            Failure::failed("config", text)
        })?;
        let name = path.strip_prefix(directory).unwrap_or(path).to_owned();
        Ok((name, hex::encode(Sha256::digest(content))))
    };
    // Skip oversized TOML files, which are errors. The tenant's limit already bounds components.
    let most = |path: &Path| {
        if path.extension().is_some_and(|end| end == "toml") {
            tenants::LONGEST
        } else {
            u64::MAX
        }
    };
    let is_usable = |path: &&PathBuf| {
        std::fs::metadata(path).is_ok_and(|about| about.is_file() && about.len() <= most(path))
    };
    listing.files.iter().filter(is_usable).map(digest).collect()
}
