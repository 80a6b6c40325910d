//! What `host/deploy` and `host/SECURITY.md` say about this program is so.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser as _;
use mz_sink_supervisor::STOP_WITHIN;

use crate::config::tenants;
use crate::signals::GRACE;
use crate::{Arguments, Command};

const CONTAINER: &str = include_str!("../../deploy/Containerfile");
const SERVICE: &str = include_str!("../../deploy/mz-wasm-sink.service");
const KUBERNETES: &str = include_str!("../../deploy/kubernetes.yaml");
const KUSTOMIZATION: &str = include_str!("../../deploy/kustomization.yaml");
const SECURITY: &str = include_str!("../../SECURITY.md");

/// Where the configuration is, and where the program may write.
const CONFIG: &str = "/etc/mz-wasm-sink";
const STATE: &str = "/var/lib/mz-wasm-sink";

/// A file in `host`.
fn host(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// What follows `name` on each line that begins with it. All files have one setting on a line.
fn values<'a>(text: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let lines = text.lines().map(|line| line.trim_start());
    let items = lines.map(|line| line.strip_prefix("- ").unwrap_or(line));
    items.filter_map(move |line| line.strip_prefix(name))
}

/// The same for a setting that is there once.
fn value<'a>(text: &'a str, name: &str) -> &'a str {
    let mut found = values(text, name);
    let value = found
        .next()
        .unwrap_or_else(|| panic!("{name:?} is missing"));
    assert_eq!(found.next(), None, "{name:?} is there twice");
    value
}

/// Whether the program runs `serve` with these arguments.
fn serves(arguments: &[String]) -> Result<(), String> {
    let program = std::iter::once("mz-wasm-sink");
    let words = program.chain(arguments.iter().map(String::as_str));
    match Arguments::try_parse_from(words) {
        Ok(Arguments {
            command: Command::Serve(_),
        }) => Ok(()),
        Ok(_) => Err("this is another command".into()),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn each_file_starts_serve_with_arguments_that_it_takes() {
    let list = |text: &str| serde_json::from_str::<Vec<String>>(text).unwrap();
    let service = value(SERVICE, "ExecStart=").split(' ').skip(1);
    let pod = list(value(KUBERNETES, "args: "));
    let shard = |number: usize| -> Vec<String> {
        let number = number.to_string();
        let words = pod.iter().map(|word| word.replace("$(SHARD)", &number));
        words.collect()
    };
    let shards: usize = value(KUBERNETES, "replicas: ").parse().unwrap();

    let mut starts: Vec<Vec<String>> = (0..shards).map(shard).collect();
    starts.push(service.map(str::to_owned).collect());
    starts.push(list(value(CONTAINER, "CMD ")));
    for arguments in starts {
        assert_eq!(serves(&arguments), Ok(()), "{arguments:?}");
        assert!(arguments.iter().any(|word| word == CONFIG), "{arguments:?}");
    }
    // These are all shards.
    assert!(serves(&shard(shards)).is_err());
}

#[test]
fn each_file_gives_all_sinks_the_time_to_stop() {
    let needed = STOP_WITHIN + GRACE;
    for (file, setting) in [
        (SERVICE, "TimeoutStopSec="),
        (KUBERNETES, "terminationGracePeriodSeconds: "),
    ] {
        let given = value(file, setting).parse().unwrap();
        assert!(Duration::from_secs(given) > needed, "{setting}{given}");
        let says = format!("all sinks together have {} s", needed.as_secs());
        assert!(file.contains(&says), "{setting}: {says}");
    }
}

#[test]
fn the_example_of_a_configuration_is_accepted_and_fits_the_other_files() {
    let folder = tempfile::tempdir().unwrap();
    let copy = |name: &str| {
        let to = folder.path().join(name);
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(host("deploy/config").join(name), to).unwrap();
    };
    copy("serve.toml");
    for name in ["tenants/acme.toml", "sinks/acme/orders.toml"] {
        copy(name);
        let is_mounted = values(KUSTOMIZATION, "config/").any(|file| file == name);
        assert!(is_mounted, "{name} is in no ConfigMap");
    }

    let listing = tenants::read(folder.path(), None, |_| None).unwrap();
    assert!(listing.problems.is_empty(), "{:?}", listing.problems);
    assert_eq!(listing.serve.state_dir, Path::new(STATE));
    assert_eq!(listing.sinks.len(), 1);
    for sink in listing.sinks.into_values() {
        let config = sink.unwrap().config;
        let warnings = config.limits.warnings(u64::MAX);
        assert!(warnings.is_empty(), "{warnings:?}");
        let secrets = config.secret_sources.into_values();
        let files = secrets.map(|secret| secret.file);
        for file in files.chain([config.materialize.password_file]) {
            let file = file.unwrap();
            let mut mounted = values(KUBERNETES, "mountPath: ").map(Path::new);
            let is_mounted = mounted.any(|path| file.parent() == Some(path));
            assert!(is_mounted, "{} is in no volume", file.display());
        }
    }
}

#[test]
fn all_files_have_the_same_folders_names_and_versions() {
    let service = format!("/var/lib/{}", value(SERVICE, "StateDirectory="));
    assert_eq!(service, STATE);
    assert_eq!(value(CONTAINER, "VOLUME "), STATE);
    for folder in ["/tenants", "/sinks/acme"].map(|folder| format!("{CONFIG}{folder}")) {
        let is_mounted = values(KUBERNETES, "mountPath: ").any(|path| path == folder);
        assert!(is_mounted, "{folder}");
    }
    assert!(values(KUBERNETES, "mountPath: ").any(|path| path == STATE));
    for name in values(KUSTOMIZATION, "name: ") {
        let is_used = values(KUBERNETES, "name: ").any(|used| used == name);
        assert!(is_used, "{name}");
    }
    let tag = value(KUSTOMIZATION, "newTag: ");
    assert_eq!(tag.trim_matches('"'), env!("CARGO_PKG_VERSION"));
    let rust = value(CONTAINER, "FROM docker.io/library/rust:");
    assert!(rust.starts_with(env!("CARGO_PKG_RUST_VERSION")), "{rust}");
    let copied = values(CONTAINER, "COPY ").filter(|copied| !copied.starts_with("--"));
    for (files, _) in copied.filter_map(|copied| copied.rsplit_once(' ')) {
        for file in files.split(' ') {
            assert!(host("..").join(file).exists(), "{file}");
        }
    }
}

/// The last column of a table has `[file](path)` and, after each, the names of tests.
#[test]
fn every_test_that_holds_a_promise_exists() {
    let mut tests = 0;
    for cell in SECURITY.lines().filter_map(|line| line.rsplit('|').nth(1)) {
        let links = cell.split("](").skip(1);
        for (path, names) in links.filter_map(|link| link.split_once(')')) {
            let code = fs::read_to_string(host(path)).unwrap_or_default();
            for name in names.split('`').skip(1).step_by(2) {
                let is_there = code.contains(&format!("fn {name}("));
                assert!(is_there, "{path} has no test {name}");
                tests += 1;
            }
        }
    }
    assert!(tests > 30, "only {tests} tests are named");
}

/// clap checks this only with debug assertions, which dependencies are compiled without.
#[test]
fn no_command_has_two_arguments_with_one_name() {
    let mut commands = vec![<Arguments as clap::CommandFactory>::command()];
    while let Some(command) = commands.pop() {
        let mut seen = std::collections::HashSet::new();
        for argument in command.get_arguments() {
            let long = argument.get_long().map(|long| format!("--{long}"));
            let short = argument.get_short().map(|short| format!("-{short}"));
            for name in [Some(argument.get_id().to_string()), long, short]
                .into_iter()
                .flatten()
            {
                assert!(seen.insert(name), "{command}: {}", argument.get_id());
            }
        }
        commands.extend(command.get_subcommands().cloned());
    }
}
