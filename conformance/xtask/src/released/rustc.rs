//! Type-checks the packages of a release against libraries that are already built.
//!
//! `cargo check` cannot use the results of `cargo build`, so it would compile every dependency again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result, ensure};

use crate::process;
use crate::workspace::{Package, Target};

const LIBRARY: &[&str] = &["lib", "rlib", "cdylib"];

pub struct Checker<'a> {
    /// The exported release.
    pub folder: &'a Path,
    /// Where cargo has put indirect dependencies.
    pub search_path: &'a Path,
    /// Today's libraries, by crate name. Those of the release replace the unpublished ones.
    pub libraries: BTreeMap<String, PathBuf>,
}

impl Checker<'_> {
    /// Checks every target but the libraries of the `replaced` packages, and returns the errors. As
    /// with cargo, a target is left out if a library that it needs has errors.
    pub fn errors(mut self, packages: &[Package], replaced: &[&str]) -> Result<Vec<String>> {
        let mut pending = Vec::new();
        for package in packages {
            for target in &package.targets {
                let is_library = target.is(LIBRARY);
                if target.is(&["custom-build"])
                    || !target.required_features.is_empty()
                    || is_library && replaced.contains(&&*package.name)
                {
                    continue;
                }
                if is_library {
                    self.libraries
                        .insert(crate_name(&target.name), self.output(target));
                    pending.push(Unit {
                        package,
                        target,
                        is_test: false,
                    });
                }
                if target.test || !is_library {
                    pending.push(Unit {
                        package,
                        target,
                        is_test: true,
                    });
                }
            }
        }
        let mut errors = Vec::new();
        loop {
            let is_ready = |unit: &mut Unit| self.externs(unit).all(|(_, file)| file.exists());
            let ready: Vec<_> = pending.extract_if(.., is_ready).collect();
            if ready.is_empty() {
                ensure!(
                    pending.is_empty() || !errors.is_empty(),
                    "a library is missing"
                );
                return Ok(errors);
            }
            errors.extend(self.check_all(ready)?);
        }
    }

    fn check_all(&self, units: Vec<Unit>) -> Result<Vec<String>> {
        let units = Mutex::new(units);
        let next = || units.lock().ok()?.pop();
        let work = || Vec::from_iter(std::iter::from_fn(next).map(|unit| self.check(&unit)));
        thread::scope(|scope| {
            let cores = thread::available_parallelism()?.get();
            let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
            let mut errors = Vec::new();
            for thread in threads {
                for result in thread.join().ok().context("a thread panicked")? {
                    errors.extend(result?);
                }
            }
            Ok(errors)
        })
    }

    fn output(&self, library: &Target) -> PathBuf {
        self.folder
            .join(format!("lib{}.rmeta", crate_name(&library.name)))
    }

    /// Dependencies for other platforms have no build. If code uses a missing one, rustc reports it.
    fn externs(&self, unit: &Unit) -> impl Iterator<Item = (&String, &PathBuf)> {
        let dependencies = unit.package.dependencies.iter();
        let dependencies = dependencies.filter(|it| unit.is_test || it.kind.is_none());
        let own = unit.package.targets.iter();
        let own = own.filter(|it| it.is(LIBRARY) && !unit.target.is(LIBRARY));
        let names = dependencies
            .map(|it| &it.name)
            .chain(own.map(|it| &it.name));
        names.filter_map(|name| self.libraries.get_key_value(&crate_name(name)))
    }

    fn check(&self, unit: &Unit) -> Result<Vec<String>> {
        let Unit {
            package, target, ..
        } = unit;
        let mut rustc = process::command("rustc")?;
        rustc
            .current_dir(self.folder)
            .arg(target.src_path.strip_prefix(self.folder)?)
            .args(["--crate-name", &crate_name(&target.name)])
            .args(["--edition=2024", "--emit=metadata", "--cap-lints=allow"])
            .args(["--error-format=short", "-Ldependency=."])
            .arg(format!("-Ldependency={}", self.search_path.display()))
            .env("CARGO_MANIFEST_DIR", package.folder()?)
            .env("CARGO_PKG_NAME", &package.name)
            .env("CARGO_PKG_VERSION", &package.version)
            .env("CARGO_PKG_RUST_VERSION", "")
            .env("CARGO_PKG_DESCRIPTION", "")
            .env("CARGO_TARGET_TMPDIR", "")
            .env("CARGO", "")
            .env("MZ_WASM_SINK_VERSION", "");
        for program in package.targets.iter().filter(|it| it.is(&["bin"])) {
            rustc.env(format!("CARGO_BIN_EXE_{}", program.name), "");
        }
        for feature in package.features.get("default").into_iter().flatten() {
            rustc.arg(format!("--cfg=feature={feature:?}"));
        }
        // This is all that its build script does.
        if package.name == "mz-wasm-sink-server" {
            rustc.arg("--cfg=server_only");
        }
        for (name, file) in self.externs(unit) {
            rustc.arg(format!("--extern={name}={}", file.display()));
        }
        if unit.is_test {
            rustc
                .args(["--test", "-Cmetadata=test", "--out-dir"])
                .arg(package.folder()?);
        } else {
            rustc.arg("--crate-type=lib");
        }
        let output = rustc.output().context("could not start rustc")?;
        let messages = String::from_utf8_lossy(&output.stderr);
        let errors = messages.lines().filter(|line| line.contains(": error"));
        let errors: Vec<_> = errors.map(String::from).collect();
        ensure!(output.status.success() || !errors.is_empty(), "{messages}");
        Ok(errors)
    }
}

/// One invocation of rustc.
struct Unit<'a> {
    package: &'a Package,
    target: &'a Target,
    is_test: bool,
}

fn crate_name(name: &str) -> String {
    name.replace('-', "_")
}
