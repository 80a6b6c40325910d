//! A new project.

use std::fs;
use std::io;
use std::path::Path;

use crate::declare::{self, SourceView};
use crate::error::Error;
use crate::language::{Form, Language, install};
use crate::{name, template};

/// A project that was just made.
#[derive(Debug)]
pub struct Created {
    /// Its name.
    pub name: String,
    /// The commands to type next, one per line, from the parent of the project's folder.
    pub next: Vec<String>,
}

/// Makes a project with the full interface in `folder`, whose name becomes that of the project.
///
/// # Errors
/// When the name does not fit the language, or the folder is there and not empty: then nothing is
/// written. [`Error::File`] when a file cannot be written.
pub fn create(folder: &Path, language: Language) -> Result<Created, Error> {
    create_for(folder, language, Form::Full, &[])
}

/// Like [`create`], with a sink of this form. A sink in the short form declares the columns of
/// `views`, if there are any.
pub fn create_for(
    folder: &Path,
    language: Language,
    form: Form,
    views: &[SourceView],
) -> Result<Created, Error> {
    if !form.exists_in(language) {
        return Err(Error::NoShortForm(language));
    }
    // Paths like `.` do not contain the name of their folder.
    let named = match folder.file_name() {
        Some(_) => folder.to_owned(),
        None => fs::canonicalize(folder).map_err(Error::file(folder))?,
    };
    let name = named.file_name().unwrap_or_default().to_string_lossy();
    name::check(&name, language)?;
    let is_empty = match fs::read_dir(folder) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => false,
        Err(error) => return Err(Error::file(folder)(error)),
    };
    if !is_empty {
        let folder = folder.to_owned();
        return Err(Error::NotEmpty { folder });
    }
    for file in template::files(&name, language, form) {
        let path = folder.join(&file.path);
        let parent = path.parent().unwrap_or(folder);
        fs::create_dir_all(parent).map_err(Error::file(parent))?;
        let adapted = declare::adapt(&file.path, &file.text, language, views);
        fs::write(&path, adapted.as_deref().unwrap_or(&file.text)).map_err(Error::file(&path))?;
    }
    let mut next = Vec::new();
    if folder != Path::new(".") {
        next.push(format!("cd {}", quoted(folder)));
    }
    next.extend(install(language).map(str::to_owned));
    next.push("mz-wasm-sink test".into());
    Ok(Created {
        name: name.into_owned(),
        next,
    })
}

/// A path as one word of a shell.
#[must_use]
pub fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-~+".contains(c);
    match text.chars().all(is_plain) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_is_in_use_is_left_alone() {
        let parent = tempfile::tempdir().expect("a folder");
        let used = parent.path().join("used");
        fs::create_dir(&used).expect("a folder");
        fs::write(used.join("notes"), "mine").expect("a file");
        for folder in [&used, &used.join("notes")] {
            let refused = create(folder, Language::Python);
            assert!(
                matches!(refused, Err(Error::NotEmpty { .. })),
                "{refused:?}"
            );
        }
        assert_eq!(fs::read_dir(&used).expect("it").count(), 1);
        let refused = create(&parent.path().join("a b"), Language::Rust);
        assert!(matches!(refused, Err(Error::Name { .. })), "{refused:?}");
        assert!(!parent.path().join("a b").exists());
    }

    #[test]
    fn an_empty_folder_becomes_a_project_and_the_next_commands_are_told() {
        let parent = tempfile::tempdir().expect("a folder");
        let folder = parent.path().join("it's/my-sink");
        fs::create_dir_all(&folder).expect("a folder");
        let created = create(&folder, Language::Rust).expect("a project");
        assert_eq!(created.name, "my-sink");
        let first = &created.next[0];
        let last = &created.next[1];
        assert!(first.ends_with(r"/it'\''s/my-sink'"), "{first}");
        assert_eq!(last, "mz-wasm-sink test");
        let manifest = fs::read_to_string(folder.join("Cargo.toml")).expect("a manifest");
        assert!(manifest.contains("name = \"my-sink\""), "{manifest}");
    }
}
