//! Checks that no test is hidden by `test = false` or `doctest = false`.
//!
//! Crates without unit tests or doctests set these, because cargo would otherwise compile and run an
//! empty program for each.

use std::fs;

use anyhow::{Result, ensure};

use crate::{process, sources, workspace};

/// Fails if a crate has tests that cargo would not run.
pub fn check() -> Result<()> {
    for package in workspace::packages(&process::root()?)? {
        let folder = package.folder()?;
        // The server program shares its source with `mz-wasm-sink`, which runs the tests.
        if folder.join("src").is_symlink() {
            continue;
        }
        let targets = || package.targets.iter();
        let runs_tests = targets().any(|target| target.is(&["lib", "bin"]) && target.test);
        let hides_doctests = targets().any(|target| target.is(&["lib"]) && !target.doctest);
        for file in sources::list(folder, &["src"])? {
            if file.extension().is_none_or(|extension| extension != "rs") {
                continue;
            }
            let source = fs::read_to_string(folder.join(&file))?;
            let name = &package.name;
            let file = file.display();
            ensure!(
                runs_tests || !source.contains("#[cfg(test)]"),
                "{name}: {file} has unit tests; remove `test = false` from its Cargo.toml"
            );
            ensure!(
                !hides_doctests || !has_doctest(&source),
                "{name}: {file} has a doctest; remove `doctest = false` from its Cargo.toml"
            );
        }
    }
    println!("test targets: no test is hidden");
    Ok(())
}

fn has_doctest(source: &str) -> bool {
    let docs = source.lines().map(str::trim_start).filter_map(|line| {
        let text = line.strip_prefix("///").or(line.strip_prefix("//!"))?;
        text.trim_start().strip_prefix("```")
    });
    let is_rust = |tag: &str| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&tag);
    // Every second fence closes a block.
    docs.step_by(2).any(|tags| tags.split(',').all(is_rust))
}

#[cfg(test)]
mod tests {
    use super::has_doctest;

    #[test]
    fn only_rust_blocks_are_doctests() {
        assert!(has_doctest("/// ```\n/// f();\n/// ```"));
        assert!(has_doctest(
            "//! ```text\n//! ```\n//! ```rust,no_run\n//! ```"
        ));
        assert!(!has_doctest("//! ```text\n//! a\n//! ```"));
        assert!(!has_doctest("/// ```rust,ignore\n/// ```"));
    }
}
