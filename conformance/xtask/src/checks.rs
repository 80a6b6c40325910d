//! Checks rules of the architecture that the compiler does not check.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use wasmparser::{Parser, Payload};

use crate::{builtins, guests, process, sim, test_targets, toolchain, versions};

/// The crate that calls the core and is built for wasm32.
const PURITY: &str = "core-purity";

/// The host's layers by folder, lowest first. A crate may depend only on lower layers.
const HOST_LAYERS: &[&[&str]] = &[
    &["host/message"],
    &[
        "guest-sdk/text",
        "host/builtins",
        "host/files",
        "host/health",
        "host/scheduler",
    ],
    &["host/core"],
    &["host/compare"],
    &["host/connect", "host/replay"],
    &["host/config", "host/driver", "host/registry"],
    &["host/checkpoints", "host/plugin", "host/source"],
    &["host/capabilities", "host/subscribe"],
    &["host/runtime", "conformance/servers/materialize-model"],
    &["host/admin", "host/kit", "host/project"],
    &["host/supervisor", "conformance/servers/simulators"],
    &["host/demo", "host/devtools", "host/kubernetes"],
    &["host/cli", "host/server"],
];

/// The same for code that runs in the sandbox.
const GUEST_LAYERS: &[&[&str]] = &[
    &["guest-sdk/text"],
    &["guest-sdk/rust"],
    &["sinks/redis/fence"],
    &["sinks"],
];

/// Dependencies that would bring I/O, async code or random numbers into the core.
const NOT_IN_CORE: [&str; 6] = [
    "tokio",
    "futures",
    "wasmtime",
    "rand",
    "getrandom",
    "reqwest",
];

/// Longer files are reported, but this is not a failure.
const LONG_FILE: usize = 500;

/// Runs all checks.
pub fn run() -> Result<()> {
    versions::check()?;
    let metadata = Metadata::read()?;
    report_long_files(&metadata)?;
    check_direction(&metadata)?;
    check_core_closure(&metadata)?;
    check_default_features()?;
    test_targets::check()?;
    builtins::check()?;
    sim::check()?;
    check_purity()
}

/// Checks that `cargo test`, `cargo test --workspace` and `cargo build --workspace` share their builds.
fn check_default_features() -> Result<()> {
    let crates = |selection: &[&str]| -> Result<BTreeSet<String>> {
        let mut tree =
            process::cargo(&["tree", "--prefix=none", "--color=never", "--format={p} {f}"])?;
        let tree = process::output(tree.args(selection))?;
        Ok(tree
            .lines()
            .map(|line| line.trim_end_matches(" (*)").into())
            .collect())
    };
    let all = crates(&["--workspace"])?;
    let different = &crates(&[])? - &all;
    if !different.is_empty() {
        bail!(
            "these crates have more features with `--workspace`; enable them in a default member: {different:#?}"
        );
    }
    let different = &crates(&["--edges=no-dev"])? - &all;
    if !different.is_empty() {
        bail!(
            "these crates have more features in tests; enable them in the [dependencies] of conformance/suites/e2e: {different:#?}"
        );
    }
    println!("features: the same with and without --workspace and tests");
    Ok(())
}

/// Reports long files, because each file should have only one concern.
fn report_long_files(metadata: &Metadata) -> Result<()> {
    let mut command = Command::new("git");
    command.args(["ls-files", "*.rs"]);
    command.current_dir(&metadata.workspace_root);
    for file in process::output(&mut command)?.lines() {
        // A file that was deleted, but whose deletion is not committed yet, is still listed.
        let Ok(text) = fs::read_to_string(metadata.workspace_root.join(file)) else {
            continue;
        };
        let lines = text.lines().count();
        if lines > LONG_FILE {
            println!("long: {file} has {lines} lines");
        }
    }
    Ok(())
}

/// Checks that the core, built for a target without a system, imports nothing.
fn check_purity() -> Result<()> {
    let toolchain = toolchain::ready()?;
    for module in guests::build(&toolchain, &[PURITY])? {
        let bytes = fs::read(&module).with_context(|| format!("reading {}", module.display()))?;
        let functions = pure_functions(&bytes)?;
        println!("purity: mz-sink-core imports nothing ({functions} functions)");
    }
    Ok(())
}

/// Returns the number of functions in a module. The module must have no imports.
fn pure_functions(module: &[u8]) -> Result<u32> {
    let mut functions = 0;
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::ImportSection(section) => {
                let mut names = Vec::new();
                for import in section.into_imports() {
                    let import = import?;
                    names.push(format!("{}.{}", import.module, import.name));
                }
                if !names.is_empty() {
                    bail!(
                        "mz-sink-core is not pure: it imports {} from its host",
                        names.join(", ")
                    );
                }
            }
            Payload::CodeSectionStart { count, .. } => functions = count,
            _ => {}
        }
    }
    if functions == 0 {
        bail!("{PURITY} has no code: the check would prove nothing");
    }
    Ok(functions)
}

/// Checks the dependencies between the crates of the workspace, except those of tests.
fn check_direction(metadata: &Metadata) -> Result<()> {
    let members: BTreeMap<&str, &Package> = metadata
        .packages
        .iter()
        .filter(|package| metadata.workspace_members.contains(&package.id))
        .map(|package| (package.name.as_str(), package))
        .collect();
    let is_in = |package: &Package, folder: &str| {
        package
            .manifest_path
            .starts_with(metadata.workspace_root.join(folder))
    };
    let layer = |layers: &[&[&str]], package: &Package| {
        layers
            .iter()
            .position(|folders| folders.iter().any(|folder| is_in(package, folder)))
    };
    let mut edges = 0;
    for (name, package) in &members {
        if is_in(package, "conformance") {
            continue;
        }
        let (layers, own) = [HOST_LAYERS, GUEST_LAYERS]
            .into_iter()
            .find_map(|layers| Some((layers, layer(layers, package)?)))
            .with_context(|| format!("{name} has no rule in xtask's checks.rs"))?;
        let lower = &layers[..own];
        let dependencies = package
            .dependencies
            .iter()
            .filter(|dependency| dependency.kind.as_deref() != Some("dev"))
            .filter_map(|dependency| members.get(dependency.name.as_str()));
        for dependency in dependencies {
            if layer(lower, dependency).is_none() {
                bail!(
                    "{name} depends on {}; of this workspace it may depend on [{}] only",
                    dependency.name,
                    lower.concat().join(", ")
                );
            }
            edges += 1;
        }
    }
    println!("direction: {edges} dependencies between crates, all allowed");
    Ok(())
}

/// Checks all crates that the core is built from.
fn check_core_closure(metadata: &Metadata) -> Result<()> {
    let names: BTreeMap<&str, &str> = metadata
        .packages
        .iter()
        .map(|package| (package.id.as_str(), package.name.as_str()))
        .collect();
    let core = metadata
        .packages
        .iter()
        .find(|package| package.name == "mz-sink-core")
        .context("mz-sink-core is not in the workspace")?;
    let mut closure = BTreeSet::new();
    let mut open = vec![core.id.as_str()];
    while let Some(id) = open.pop() {
        if !closure.insert(id) {
            continue;
        }
        let node = metadata.resolve.nodes.iter().find(|node| node.id == id);
        let node = node.with_context(|| format!("cargo metadata does not resolve {id}"))?;
        let normal = node.deps.iter().filter(|dep| dep.is_normal());
        open.extend(normal.map(|dep| dep.pkg.as_str()));
    }
    for id in &closure {
        let name = names.get(id).copied().unwrap_or(id);
        if NOT_IN_CORE.contains(&name) {
            bail!(
                "mz-sink-core is built with {name}: the core does no I/O, async or chance \
                 (`cargo tree -p mz-sink-core -e normal -i {name}` shows the way)"
            );
        }
    }
    println!(
        "closure: mz-sink-core is built from {} crates, none of [{}]",
        closure.len(),
        NOT_IN_CORE.join(", ")
    );
    Ok(())
}

/// The used parts of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_members: BTreeSet<String>,
    workspace_root: Box<Path>,
    resolve: Resolve,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    name: String,
    manifest_path: Box<Path>,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    kind: Option<String>,
}

#[derive(Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: String,
    deps: Vec<Edge>,
}

#[derive(Deserialize)]
struct Edge {
    pkg: String,
    dep_kinds: Vec<Kind>,
}

#[derive(Deserialize)]
struct Kind {
    kind: Option<String>,
}

impl Edge {
    fn is_normal(&self) -> bool {
        self.dep_kinds.iter().any(|kind| kind.kind.is_none())
    }
}

impl Metadata {
    fn read() -> Result<Self> {
        let mut command = process::cargo(&["metadata", "--format-version", "1"])?;
        let text = process::output(&mut command)?;
        serde_json::from_str(&text).context("reading the answer of `cargo metadata`")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Metadata, check_core_closure, check_direction, pure_functions};

    const HEADER: &[u8] = b"\0asm\x01\0\0\0";

    #[test]
    fn a_module_with_an_import_is_not_pure_and_the_import_is_named() {
        let import = [HEADER, b"\x02\x09\x01\x03env\x01f\0\0"].concat();
        let error = pure_functions(&import).expect_err("an import").to_string();
        assert!(error.contains("env.f"), "{error}");
    }

    #[test]
    fn a_module_without_code_proves_nothing() {
        let error = pure_functions(HEADER).expect_err("no code").to_string();
        assert!(error.contains("no code"), "{error}");
    }

    #[test]
    fn a_module_with_code_and_no_import_is_pure() {
        let module = [HEADER, b"\x03\x02\x01\0\x0a\x04\x01\x02\0\x0b"].concat();
        assert_eq!(pure_functions(&module).expect("pure"), 1);
    }

    /// Makes a workspace of two crates, where the second depends on the first.
    fn workspace(dependency: &str, dependent: &str, kind: Option<&str>) -> Metadata {
        let package = |name: &str, dependencies| {
            let folder = name.replace("mz-sink-", "host/");
            json!({
                "id": name, "name": name, "manifest_path": format!("/w/{folder}/Cargo.toml"),
                "dependencies": dependencies,
            })
        };
        let metadata = json!({
            "workspace_root": "/w",
            "workspace_members": [dependency, dependent],
            "packages": [
                package(dependency, json!([])),
                package(dependent, json!([{ "name": dependency, "kind": kind }])),
            ],
            "resolve": { "nodes": [
                { "id": dependency, "deps": [] },
                { "id": dependent, "deps": [{ "pkg": dependency, "dep_kinds": [{ "kind": kind }] }] },
            ]},
        });
        serde_json::from_value(metadata).expect("metadata")
    }

    #[test]
    fn a_dependency_against_the_direction_is_refused_and_named() {
        let error = check_direction(&workspace("mz-sink-driver", "mz-sink-core", None))
            .expect_err("core depends on driver")
            .to_string();
        assert!(
            error.starts_with("mz-sink-core depends on mz-sink-driver"),
            "{error}"
        );
    }

    #[test]
    fn a_dependency_of_tests_may_go_against_the_direction() {
        check_direction(&workspace("mz-sink-driver", "mz-sink-core", Some("dev")))
            .expect("only tests need it");
    }

    #[test]
    fn layers_apply_by_folder() {
        for (dependent, dependency, is_allowed) in [
            ("host/runtime", "host/capabilities/new", true),
            ("host/plugin", "host/capabilities/new", false),
            ("host/capabilities/a", "host/capabilities/b", false),
            ("host/cli", "conformance/servers/simulators", true),
            ("host/cli", "conformance/servers/kv-sim", false),
            ("sinks/new", "guest-sdk/rust", true),
            ("sinks/new", "host/core", false),
        ] {
            let result = check_direction(&workspace(dependency, dependent, None));
            assert_eq!(result.is_ok(), is_allowed, "{dependent} -> {dependency}");
        }
    }

    #[test]
    fn a_crate_without_a_rule_is_refused() {
        let error = check_direction(&workspace("mz-sink-core", "mz-sink-new", None))
            .expect_err("no rule")
            .to_string();
        assert!(error.contains("mz-sink-new has no rule"), "{error}");
    }

    #[test]
    fn async_in_the_core_is_refused_and_named() {
        let error = check_core_closure(&workspace("tokio", "mz-sink-core", None))
            .expect_err("tokio")
            .to_string();
        assert!(error.contains("built with tokio"), "{error}");
    }
}
