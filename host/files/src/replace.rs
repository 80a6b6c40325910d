//! Writes a temporary file, and renames it over its destination.

use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::Builder;

/// The names of temporary files begin with this prefix. A crash can leave such a file behind.
pub const PARTIAL_PREFIX: &str = ".partial-";

/// The permissions of the new file.
#[derive(Clone, Debug)]
pub enum Mode {
    /// Only the owner can read and write the file.
    Private,
    /// The umask decides, as for any other new file.
    Default,
    /// These permissions, regardless of the umask.
    Exact(Permissions),
}

/// Whether a replacement must survive a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file and its folder are synced before [`replace`] returns.
    Synced,
    /// After a power failure, the file may be old, empty or damaged.
    Unsynced,
}

/// Creates or replaces the file `path`, so that a reader sees either the old or the new content.
/// The parent folder of `path` must exist.
///
/// # Errors
/// Returns the system's error. The old file is then intact, unless only syncing the folder failed.
pub fn replace(
    path: &Path,
    mut content: impl Read,
    mode: Mode,
    durability: Durability,
) -> io::Result<()> {
    let fill = |file: &mut File| io::copy(&mut content, file).map(drop);
    replace_with(path, fill, mode, durability).map(drop)
}

/// Like [`replace`], with content that `fill` writes. Returns the new file, which keeps any lock
/// that `fill` has taken.
///
/// # Errors
/// Returns the error of `fill`, or one of those of [`replace`].
pub fn replace_with(
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
    mode: Mode,
    durability: Durability,
) -> io::Result<File> {
    replace_through(
        Builder::new().prefix(PARTIAL_PREFIX),
        path,
        fill,
        mode,
        durability,
    )
}

/// Like [`replace_with`], for a caller whose lock excludes all other writers of `path`. The temporary
/// file is always `PATH.new`, so the next call removes one that a crash has left.
///
/// # Errors
/// Returns the errors of [`replace_with`].
pub fn replace_exclusively(
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
    mode: Mode,
) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    if temporary.is_symlink() || temporary.exists() {
        std::fs::remove_file(&temporary)?;
    }
    let name = temporary.file_name().unwrap_or_default();
    let mut builder = Builder::new();
    builder.prefix(name).rand_bytes(0);
    replace_through(&mut builder, path, fill, mode, Durability::Synced).map(drop)
}

fn replace_through(
    temporary: &mut Builder<'_, '_>,
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
    mode: Mode,
    durability: Durability,
) -> io::Result<File> {
    // A rename cannot cross file systems, so the temporary file is beside its destination.
    let folder = path.with_file_name(".");
    let initial_mode = match mode {
        Mode::Default => 0o666,
        Mode::Private | Mode::Exact(_) => 0o600,
    };
    let mut file = temporary
        .permissions(Permissions::from_mode(initial_mode))
        .tempfile_in(&folder)?;
    fill(file.as_file_mut())?;
    if let Mode::Exact(permissions) = mode {
        file.as_file().set_permissions(permissions)?;
    }
    if durability == Durability::Synced {
        file.as_file().sync_all()?;
    }
    let file = file.persist(path)?;
    if durability == Durability::Synced {
        File::open(folder)?.sync_all()?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use super::*;

    fn mode_of(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn the_new_file_has_the_requested_mode() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "old").unwrap();
        for (mode, expected) in [
            (Mode::Private, 0o600),
            (Mode::Default, mode_of(&path)),
            (Mode::Exact(Permissions::from_mode(0o766)), 0o766),
        ] {
            replace(&path, &b"new"[..], mode, Durability::Synced).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(mode_of(&path), expected);
        }
    }

    #[test]
    fn a_failed_write_leaves_only_the_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "old").unwrap();
        let unreadable = File::open(folder.path()).unwrap();
        let content = b"new".chain(unreadable);
        replace(&path, content, Mode::Private, Durability::Unsynced).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}
