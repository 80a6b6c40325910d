//! Lists the files of new projects, so that the program can embed them.
//!
//! `embedded` mirrors the repository with symbolic links, so that the packaged crate has these files.
//! Links to single files end in `.in`, because cargo leaves out any folder with a `Cargo.toml`.

use std::fmt::Write;
use std::path::Path;
use std::{env, fs, io};

/// Files that are left out: what tools create, and the tests of the SDKs.
const LEFT_OUT: [&str; 14] = [
    "node_modules",
    "__pycache__",
    ".venv",
    "dist",
    "target",
    "guest-sdk/c/requirements.lock",
    "guest-sdk/c/test",
    "guest-sdk/go/nethttp/transport_test.go",
    "guest-sdk/go/postgres_test.go",
    "guest-sdk/go/redis_test.go",
    "guest-sdk/go/requirements.lock",
    "guest-sdk/go/sdk_test.go",
    "guest-sdk/javascript/test",
    "guest-sdk/python/tests",
];

fn main() -> io::Result<()> {
    let manifest = env::var("CARGO_MANIFEST_DIR").map_err(io::Error::other)?;
    let root = Path::new(&manifest).join("embedded");
    let mut files = Vec::new();
    collect(&root, "", &mut files)?;
    files.sort();
    let mut list = String::from("&[\n");
    for file in files {
        let name = file.strip_suffix(".in").unwrap_or(&file);
        // Writing to a string cannot fail.
        let _ = writeln!(list, "({name:?}, include_str!({:?})),", root.join(&file));
    }
    list.push(']');
    let out = env::var("OUT_DIR").map_err(io::Error::other)?;
    fs::write(Path::new(&out).join("files.rs"), list)
}

fn collect(root: &Path, path: &str, files: &mut Vec<String>) -> io::Result<()> {
    let name = path.rsplit('/').next().unwrap_or(path);
    // Hidden files belong to editors and checkers. A template's `.gitignore` has another name here.
    if name.starts_with('.') || LEFT_OUT.contains(&name) || LEFT_OUT.contains(&path) {
        return Ok(());
    }
    let full = root.join(path);
    // cargo watches a folder recursively, but tools install packages at the top of an SDK, and Python
    // writes bytecode anywhere. A new file in those places is noticed when another one changes.
    let is_tool_free =
        path.starts_with("wit") || path.matches('/').count() >= 2 && !path.contains("python");
    if is_tool_free || !full.is_dir() {
        println!("cargo::rerun-if-changed=embedded/{path}");
    }
    if !full.is_dir() {
        files.push(path.to_owned());
        return Ok(());
    }
    for entry in fs::read_dir(full)? {
        let name = entry?.file_name().into_string();
        let name = name.map_err(|name| io::Error::other(format!("{name:?} is not UTF-8")))?;
        collect(
            root,
            format!("{path}/{name}").trim_start_matches('/'),
            files,
        )?;
    }
    Ok(())
}
