//! Lints Python, JavaScript, TypeScript and Go. Linters cover tests, type checkers only source, and
//! neither covers the files in `exempt.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{packages, process};

/// The folder with the tools' lock files and configuration.
pub const TOOLS: &str = "conformance/xtask/linters";

const EXEMPT: &str = include_str!("../linters/exempt.txt");

const TSC: &str = "--noEmit --strict --allowJs --checkJs --skipLibCheck --allowImportingTsExtensions \
                   --target es2022 --module esnext --moduleResolution bundler --pretty false \
                   --typeRoots conformance/xtask/linters/node_modules/@types --types node";

/// Runs every linter that has files to check.
pub fn run() -> Result<()> {
    let root = process::root()?;
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard"]);
    let listed = process::output(git.current_dir(&root))?;
    let files = |extensions: &[&str]| -> Vec<&str> {
        let has_extension = |file: &&str| {
            file.rsplit_once('.')
                .is_some_and(|(_, own)| extensions.contains(&own))
        };
        let is_checked = |file: &&str| !is_exempt(file) && root.join(file).exists();
        let files: Vec<_> = listed
            .lines()
            .filter(has_extension)
            .filter(is_checked)
            .collect();
        println!("{}: {} files", extensions.join(", "), files.len());
        files
    };
    python(&root, &files(&["py", "pyi"]))?;
    javascript(&root, &files(&["js", "mjs", "cjs", "ts", "mts", "cts"]))?;
    go(&root, &files(&["go"]))
}

fn python(root: &Path, files: &[&str]) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let python = packages::environment(TOOLS)?;
    let mut ruff = Command::new(&python);
    process::run(
        ruff.args(["-m", "ruff", "check", "--no-cache"])
            .args(files)
            .current_dir(root),
    )?;
    // One folder at a time, because modules of different projects can have the same name.
    let mut folders = BTreeMap::<_, Vec<_>>::new();
    for file in files.iter().filter(|file| !is_test(file)) {
        let folder = Path::new(file).parent();
        folders.entry(folder).or_default().push(file);
    }
    for files in folders.into_values() {
        let mut mypy = Command::new(&python);
        mypy.args([
            "-m",
            "mypy",
            "--disallow-untyped-defs",
            "--follow-imports=silent",
            "--ignore-missing-imports",
        ]);
        mypy.args(files);
        mypy.env("MYPYPATH", "guest-sdk/python/src:host/packages/python")
            .env("MYPY_CACHE_DIR", process::target()?.join("mypy"));
        process::run(mypy.current_dir(root))?;
    }
    Ok(())
}

fn javascript(root: &Path, files: &[&str]) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    packages::all_npm()?;
    let tools = root.join(TOOLS);
    let mut eslint = Command::new(tools.join("node_modules/.bin/eslint"));
    eslint
        .args(["--max-warnings=0", "--config"])
        .arg(tools.join("eslint.config.js"));
    process::run(eslint.args(files).current_dir(root))?;
    let mut tsc = Command::new(tools.join("node_modules/.bin/tsc"));
    tsc.args(TSC.split_whitespace())
        .args(files.iter().filter(|file| !is_test(file)));
    run_filtered(tsc.current_dir(root), "")
}

fn go(root: &Path, files: &[&str]) -> Result<()> {
    let folders: BTreeSet<_> = files
        .iter()
        .filter_map(|file| Some(file.rsplit_once('/')?.0))
        .collect();
    for folder in folders {
        // Bindings are compiled only for WebAssembly, and their test doubles only natively.
        for target in [&[][..], &[("GOOS", "wasip1"), ("GOARCH", "wasm")]] {
            let mut vet = Command::new(packages::go()?.join("go"));
            vet.arg("vet").envs(target.iter().copied());
            run_filtered(vet.current_dir(root.join(folder)), &format!("{folder}/"))?;
        }
    }
    Ok(())
}

/// Runs a tool that also reports on the files around those it is given, and ignores exempt ones.
fn run_filtered(command: &mut Command, folder: &str) -> Result<()> {
    let shown = process::shown(command);
    let output = command
        .output()
        .with_context(|| format!("could not start `{shown}`"))?;
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let findings = findings(&report, folder);
    let is_excused = !report.is_empty() && findings.is_empty();
    ensure!(
        output.status.success() || is_excused,
        "`{shown}` failed:\n{}",
        findings.join("\n")
    );
    Ok(())
}

/// The lines of a report that are not about an exempt file, without headings and continuations.
fn findings<'a>(report: &'a str, folder: &str) -> Vec<&'a str> {
    let counts = |line: &&str| {
        let file = line
            .trim_start_matches("./")
            .split([':', '('])
            .next()
            .unwrap_or_default();
        !line.starts_with([' ', '\t', '#'])
            && !resolve(folder, file).is_some_and(|file| is_exempt(&file))
    };
    report.lines().filter(counts).collect()
}

/// The path from the root. `go vet` also reports on imported packages, by paths that leave `folder`.
fn resolve(folder: &str, file: &str) -> Option<String> {
    let root = process::root().ok()?;
    let path = root.join(folder).join(file).canonicalize().ok()?;
    Some(path.strip_prefix(root).ok()?.to_str()?.to_owned())
}

fn is_exempt(file: &str) -> bool {
    EXEMPT.lines().any(|exempt| exempt == file)
}

fn is_test(file: &str) -> bool {
    file.split('/').any(|part| matches!(part, "test" | "tests")) || file.contains(".test.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_findings_in_exempt_files_are_ignored() {
        let report = "# package\n./sink.ts(1,2): old\n  more\nurl.ts:3:4: new\nthe tool crashed\n";
        assert_eq!(
            findings(report, "sinks/examples/kv/typescript/src/"),
            ["url.ts:3:4: new", "the tool crashed"]
        );
        assert!(findings("../memory.go:1:2: old", "guest-sdk/go/nethttp/").is_empty());
    }

    #[test]
    fn every_exempt_file_exists() {
        for file in EXEMPT.lines().filter(|line| !line.starts_with('#')) {
            assert!(
                process::root().expect("a root").join(file).exists(),
                "{file}"
            );
        }
    }
}
