//! Files and folders, as far as they can be trusted: tenants write some of them.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use mz_sink_message::Message;

use crate::error::{ConfigError, refused};
use crate::input::read_text;
use crate::parse::line_of;

/// The longest file, in bytes. The time for reading a larger one could delay changes of others.
pub const LONGEST: u64 = 128 << 10;

/// The longest name of a tenant or a sink. Both together are a `sink_id`.
const NAME: usize = 60;

/// A file with its text.
#[derive(Clone)]
pub(super) struct File {
    /// Its name without `.toml`.
    pub name: String,
    pub path: PathBuf,
    pub text: String,
    /// When it was written, in nanoseconds since the epoch.
    pub written: i128,
}

/// The text can have secrets.
impl std::fmt::Debug for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("File").field(&self.path).finish()
    }
}

/// A folder inside the directory.
pub(super) struct Folder {
    path: PathBuf,
    /// `path` without symbolic links.
    resolved: PathBuf,
    /// Without symbolic links. Nothing outside of it is read: it is the directory, or the folder of a
    /// tenant for the files in there.
    root: PathBuf,
}

/// A folder in another one, by name, if it can be used.
type Named = (String, Result<Folder, ConfigError>);

impl File {
    /// A document from memory, with the same limits as the file `NAME.toml` in `folder`.
    pub fn in_memory(folder: &Path, name: &str, text: &str) -> Result<Self, ConfigError> {
        let path = folder.join(format!("{name}.toml"));
        check_name(name, &path)?;
        check_length(text.len() as u64, &path)?;
        Ok(Self {
            name: name.into(),
            path,
            text: text.into(),
            written: 0,
        })
    }

    /// An error about this file.
    pub fn refused(&self, message: impl Into<Message>) -> ConfigError {
        refused(&self.path, message)
    }

    /// An error about a field of this file, with the field's line.
    pub fn invalid(&self, field: &str, message: impl Into<Message>) -> ConfigError {
        ConfigError::at(&self.path, line_of(&self.text, field), field, message)
    }
}

impl Folder {
    /// The directory itself.
    pub fn open(path: &Path) -> Result<Self, ConfigError> {
        let root = fs::canonicalize(path).map_err(|error| {
            let text = Message::new(error).advise("specify the directory with --config-dir");
            refused(path, text)
        })?;
        Ok(Self {
            path: path.to_owned(),
            resolved: root.clone(),
            root,
        })
    }

    /// A folder that must exist.
    pub fn folder(&self, name: &str) -> Result<Self, ConfigError> {
        let path = self.path.join(name);
        let resolved = self.resolve(&path)?;
        if !resolved.is_dir() {
            return Err(refused(
                &path,
                Message::new("is not a directory").advise("create one"),
            ));
        }
        let root = self.root.clone();
        Ok(Self {
            path,
            resolved,
            root,
        })
    }

    /// A file that may be missing.
    pub fn file(&self, name: &str) -> Result<Option<File>, ConfigError> {
        let path = self.path.join(name);
        match path.exists() {
            true => self.read(name, &path).map(Some),
            false => Ok(None),
        }
    }

    /// The names of all files `NAME.toml`, without the ending. Hidden files and those of editors are
    /// left out. A name that is not allowed is a problem.
    pub fn names(&self, problems: &mut Vec<ConfigError>) -> Result<Vec<String>, ConfigError> {
        let mut names = Vec::new();
        for (name, path) in self.entries(problems)? {
            let Some(name) = name.strip_suffix(".toml") else {
                continue;
            };
            match check_name(name, &path) {
                Ok(()) => names.push(name.to_owned()),
                Err(error) => problems.push(error),
            }
        }
        Ok(names)
    }

    /// The path of `NAME.toml`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.toml"))
    }

    /// The file `NAME.toml`.
    pub fn toml(&self, name: &str) -> Result<File, ConfigError> {
        self.read(name, &self.path(name))
    }

    /// All folders, by name. Links may lead to others in the directory.
    pub fn folders(&self, problems: &mut Vec<ConfigError>) -> Result<Vec<Named>, ConfigError> {
        let mut folders = Vec::new();
        for (name, path) in self.entries(problems)? {
            let found = match self.resolve(&path) {
                Ok(found) if !found.is_dir() => continue,
                found => found,
            };
            match check_name(&name, &path) {
                Ok(()) => {
                    let folder = found.map(|root| Self {
                        path,
                        resolved: root.clone(),
                        root,
                    });
                    folders.push((name, folder));
                }
                Err(error) => problems.push(error),
            }
        }
        Ok(folders)
    }

    fn entries(
        &self,
        problems: &mut Vec<ConfigError>,
    ) -> Result<Vec<(String, PathBuf)>, ConfigError> {
        let entries = fs::read_dir(&self.path)
            .map_err(|error| refused(&self.path, format!("cannot be read: {error}")))?;
        let mut found = Vec::new();
        for entry in entries.flatten() {
            let path = entry.path();
            match entry.file_name().into_string() {
                Ok(name) if name.starts_with('.') => {}
                Ok(name) => found.push((name, path)),
                Err(_) => problems.push(refused(
                    &path,
                    Message::new("its name is not UTF-8").advise("rename it"),
                )),
            }
        }
        found.sort();
        Ok(found)
    }

    /// The path without symbolic links, which must be inside `root`. Kubernetes mounts a ConfigMap as
    /// such links.
    fn resolve(&self, path: &Path) -> Result<PathBuf, ConfigError> {
        let entry = name_in(&self.path, path).map(|name| self.resolved.join(name));
        let is_no_link = |path: &Path| {
            path.symlink_metadata()
                .is_ok_and(|about| !about.is_symlink())
        };
        // This folder may have been replaced by a link since it was resolved.
        if let Some(entry) = entry.filter(|entry| is_no_link(&self.resolved) && is_no_link(entry)) {
            return Ok(entry);
        }
        match fs::canonicalize(path) {
            Ok(found) if found.starts_with(&self.root) => Ok(found),
            Err(error) if !path.is_symlink() => {
                Err(refused(path, format!("cannot be found: {error}")))
            }
            // The message must not reveal whether the target exists.
            _ => {
                let text = Message::new(
                    "is a symbolic link that points outside its directory, or to nothing",
                )
                .advise("replace it with the file itself");
                Err(refused(path, text))
            }
        }
    }

    fn read(&self, name: &str, path: &Path) -> Result<File, ConfigError> {
        let cannot = |error: std::io::Error| {
            refused(
                path,
                match error.kind() {
                    ErrorKind::InvalidData => {
                        Message::new("is not UTF-8").advise("save it as plain text")
                    }
                    _ => Message::new(format!("cannot be read: {error}"))
                        .advise("check its permissions"),
                },
            )
        };
        let found = self.resolve(path)?;
        let about = fs::metadata(&found).map_err(cannot)?;
        if !about.is_file() {
            return Err(refused(
                path,
                Message::new("is not a regular file").advise("remove it"),
            ));
        }
        check_length(about.len(), path)?;
        let text = read_text(&found, LONGEST).map_err(cannot)?;
        Ok(File {
            name: name.into(),
            path: path.into(),
            text,
            written: written(&about),
        })
    }
}

/// The name of `path`, if that is directly in `folder`. Unless such an entry is a link, it need not be
/// resolved, which takes a system call for each component of the path.
fn name_in<'a>(folder: &Path, path: &'a Path) -> Option<&'a OsStr> {
    if path.parent() == Some(folder) {
        path.file_name()
    } else {
        None
    }
}

/// The metadata of `path`, if that is a regular file in `folder`.
pub(super) fn file_inside(folder: &Path, path: &Path) -> Option<Metadata> {
    let entry = name_in(folder, path).and_then(|_| path.symlink_metadata().ok());
    if let Some(file) = entry.filter(Metadata::is_file) {
        return Some(file);
    }
    let root = fs::canonicalize(folder).ok()?;
    // If `../other/../own/a.wasm` worked, it would reveal that `other` exists.
    for part in path.ancestors().take_while(|part| *part != folder) {
        if part.components().next_back() == Some(Component::ParentDir) {
            let left = fs::canonicalize(part.parent()?).ok()?;
            if !left.starts_with(&root) && !root.starts_with(&left) {
                return None;
            }
        }
    }
    let found = fs::canonicalize(path)
        .ok()
        .filter(|found| found.starts_with(&root))?;
    fs::metadata(found).ok().filter(Metadata::is_file)
}

/// When a file was written, in nanoseconds since the epoch.
pub(super) fn written(about: &Metadata) -> i128 {
    i128::from(about.mtime()) * 1_000_000_000 + i128::from(about.mtime_nsec())
}

/// A number that changes with `value`. It does not outlive the process.
pub(super) fn fingerprint(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

fn check_name(name: &str, path: &Path) -> Result<(), ConfigError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    if (1..=NAME).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let text = Message::new(format!(
        "the name must be 1 to {NAME} characters from A-Z a-z 0-9 _ -"
    ))
    .advise("rename it");
    Err(refused(path, text))
}

fn check_length(length: u64, path: &Path) -> Result<(), ConfigError> {
    if length > LONGEST {
        return Err(refused(
            path,
            Message::new(format!("is larger than {LONGEST} bytes")).advise("shorten it"),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_refusal_reveals_whether_a_file_outside_the_tenants_folder_exists() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for folder in ["tenants", "sinks/acme/sub"] {
            fs::create_dir_all(path(folder)).unwrap();
        }
        let tenant = "objects = ['*']\nsinks = 99\nmaterialize.url = 'postgres://h'";
        fs::write(path("tenants/acme.toml"), tenant).unwrap();
        fs::write(path("sinks/acme/a.wasm"), "").unwrap();
        for link in ["link.wasm", "link.toml"] {
            symlink("../other/x.wasm", path("sinks/acme").join(link)).unwrap();
        }
        let [own, other] = ["acme/a", "other/x"].map(|name| path(&format!("sinks/{name}.wasm")));
        let usable = [
            "a.wasm",
            "sub/../a.wasm",
            "../acme/a.wasm",
            own.to_str().unwrap(),
        ];
        let outside = [
            "../other/x.wasm",
            "../other/x.wasm/y",
            "../other",
            "../other/../acme/a.wasm",
            "link.wasm",
            other.to_str().unwrap(),
        ];
        for (at, file) in usable.iter().chain(&outside).enumerate() {
            let text = format!("source.object = 'a'\ncomponent.file = '{file}'");
            fs::write(path(&format!("sinks/acme/s{at}.toml")), text).unwrap();
        }
        let errors = || -> Vec<_> {
            let listing = crate::tenants::read(directory.path(), None, |_| None).unwrap();
            let errors = listing.sinks.into_values().filter_map(Result::err);
            errors.map(|error| error.to_string()).collect()
        };
        let without = errors();
        assert_eq!(without.len(), outside.len() + 1, "{without:#?}");
        fs::create_dir(path("sinks/other")).unwrap();
        fs::write(&other, "").unwrap();
        assert_eq!(errors(), without);
    }

    #[test]
    fn a_folder_that_has_become_a_link_is_not_followed_out_of_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let path = directory.path().join("tenant");
        fs::create_dir(&path).unwrap();
        let folder = Folder::open(directory.path())
            .unwrap()
            .folder("tenant")
            .unwrap();
        fs::remove_dir(&path).unwrap();
        fs::write(outside.path().join("s.toml"), "").unwrap();
        symlink(outside.path(), path).unwrap();
        let error = folder.toml("s").unwrap_err().to_string();
        assert!(error.contains("outside"), "{error}");
    }
}
