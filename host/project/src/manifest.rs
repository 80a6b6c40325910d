//! Finds a project's manifest, and reads it within limits of size and nesting.
//!
//! The configuration has its own check. `cargo xtask` uses this crate, and must not compile that one.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use crate::error::Error;
use crate::language::Language;

const MAX_BYTES: u64 = 16 << 20;

/// The TOML parser limits brackets and dotted keys separately, and their product overflows the stack.
const MAX_DEPTH: usize = 64;

/// The language of a project and its name, by its manifest. A Rust project may have a package.json
/// for its tools, and any project a script, so the order matters.
pub(crate) fn find(project: &Path) -> Result<(Language, String), Error> {
    for (language, manifest, table) in [
        (Language::Rust, "Cargo.toml", "package"),
        (Language::JavaScript, "package.json", ""),
        (Language::Python, "pyproject.toml", "project"),
        (Language::Go, "go.mod", ""),
        (Language::C, "compile_flags.txt", ""),
        (Language::Wit, "build.sh", ""),
    ] {
        let path = project.join(manifest);
        let text = match read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            text => text.map_err(Error::file(&path))?,
        };
        let name = match language {
            Language::JavaScript => serde_json::from_str::<serde_json::Value>(&text)
                .map(|manifest| manifest["name"].as_str().map(str::to_owned))
                .map_err(|error| error.to_string()),
            Language::Go => Ok(go_module(&text)),
            // These files have no name in them, so the folder's counts.
            Language::C | Language::Wit => Ok(project
                .file_name()
                .map(|name| name.to_string_lossy().into_owned())),
            _ => parse_toml(&text)
                .map(|manifest| Some(manifest.get(table)?.get("name")?.as_str()?.to_owned())),
        };
        let wrong = |reason| Error::Manifest { path, reason };
        return match name {
            Ok(Some(name)) if !name.contains(['/', '\\']) => Ok((language, name)),
            Ok(_) => Err(wrong(
                "the sink's name is missing, or is not a valid file name".into(),
            )),
            Err(reason) => Err(wrong(reason)),
        };
    }
    Err(Error::NoProject {
        folder: project.to_owned(),
    })
}

/// The last part of a module's path, such as `my-sink` in `module example.com/my-sink`.
fn go_module(manifest: &str) -> Option<String> {
    let mut lines = manifest.lines().map(str::trim);
    let path = lines.find_map(|line| line.strip_prefix("module "))?;
    Some(path.trim().rsplit('/').next()?.to_owned())
}

pub(crate) fn read(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    if File::open(path)?
        .take(MAX_BYTES + 1)
        .read_to_string(&mut text)? as u64
        > MAX_BYTES
    {
        let message = format!("it is larger than the limit of {MAX_BYTES} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(text)
}

pub(crate) fn parse_toml(text: &str) -> Result<toml::Table, String> {
    // The depth at each open bracket, and at the current token.
    let mut open = Vec::new();
    let mut depth = 0;
    for token in Source::new(text).lex() {
        match token.kind() {
            TokenKind::Dot => depth += 1,
            TokenKind::LeftCurlyBracket | TokenKind::LeftSquareBracket => {
                depth += 1;
                open.push(depth);
            }
            TokenKind::RightCurlyBracket | TokenKind::RightSquareBracket => {
                depth = open.pop().map_or(0, |inner| inner - 1);
            }
            TokenKind::Comma => depth = open.last().copied().unwrap_or(0),
            TokenKind::Newline if open.is_empty() => depth = 0,
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Err("tables are nested too deeply".into());
        }
    }
    text.parse()
        .map_err(|error: toml::de::Error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_project_is_found_by_its_manifest() {
        let folder = tempfile::tempdir().expect("a folder");
        let found = |file: &str, text: &str| {
            fs::write(folder.path().join(file), text).expect("a file");
            find(folder.path())
        };
        assert!(matches!(find(folder.path()), Err(Error::NoProject { .. })));
        let (language, name) = found("pyproject.toml", "[project]\nname = \"p\"").expect("one");
        assert_eq!((language, &*name), (Language::Python, "p"));
        let (language, name) = found("package.json", r#"{"name": "j"}"#).expect("one");
        assert_eq!((language, &*name), (Language::JavaScript, "j"));
        for wrong in ["{", "{}", r#"{"name": "../j"}"#] {
            let refused = found("package.json", wrong);
            assert!(
                matches!(refused, Err(Error::Manifest { .. })),
                "{refused:?}"
            );
        }
        let (language, name) = found("Cargo.toml", "[package]\nname = \"r\"").expect("one");
        assert_eq!((language, &*name), (Language::Rust, "r"));
    }

    #[test]
    fn only_a_deep_manifest_is_refused() {
        let wide = "[[a.b]]\nc.d = [1.5, { e.f = [] }]\n".repeat(200);
        assert!(parse_toml(&wide).is_ok());
        let open = format!("{{{}=", vec!["a"; 30].join("."));
        let deep = format!("x = {}1{}", open.repeat(70), "}".repeat(70));
        assert_eq!(
            parse_toml(&deep),
            Err("tables are nested too deeply".into())
        );
    }
}
