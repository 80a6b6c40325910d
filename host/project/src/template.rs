//! The files of a new project, which are embedded in the program.

use std::borrow::Cow;

use crate::language::{Form, Language, install};

/// Path in the repository and content, in the order of paths.
static FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The beginning of a path in the repository, and what replaces it in a project. The first match
/// counts. With `None`, the file is left out. `FORM` stands for the folder of the project's form.
type Places = &'static [(&'static str, Option<&'static str>)];

/// The page about the contract, for all languages.
const PAGE: (&str, Option<&str>) = ("guest-sdk/README.md", Some("sdk/CONTRACT.md"));

/// The page about `mz-wasm-sink test`.
const TESTING: (&str, Option<&str>) = ("guest-sdk/TESTING.md", Some("sdk/TESTING.md"));

/// The configuration and the README of each form, for all languages.
const STARTER: (&str, Option<&str>) = ("guest-sdk/starters/FORM/", Some(""));

/// C, Go and other languages have a README of their own.
const OWN_README: (&str, Option<&str>) = ("guest-sdk/starters/FORM/README.md", None);

/// The versions of the contract, for the languages whose projects have their own WIT world.
const CONTRACTS: [(&str, Option<&str>); 4] = [
    // The version that the C and Go SDKs export, and import most interfaces from.
    ("wit/v0.1/", Some("wit/deps/materialize-sink/")),
    // A world can name its additions beside the interfaces of 0.1.0.
    ("wit/v0.1.1/", Some("wit/deps/materialize-sink-0.1.1/")),
    // The Go SDK names this version for resyncs and acknowledgements.
    ("wit/v0.1.2/", Some("wit/deps/materialize-sink-0.1.2/")),
    // New worlds take the batch from this version, which has the types of typed values.
    ("wit/v0.1.3/", Some("wit/deps/materialize-sink-0.1.3/")),
];

/// The files of every language. They are matched after a language's own.
const SHARED: Places = &[PAGE, TESTING, STARTER];

const RUST: Places = &[
    ("guest-sdk/rust/template/", Some("")),
    ("guest-sdk/rust/starters/FORM/", Some("")),
    ("guest-sdk/rust/starters/", None),
    ("guest-sdk/rust/", Some("sdk/rust/")),
    ("guest-sdk/text/", Some("sdk/text/")),
    ("wit/v0.1.3/", Some("wit/v0.1.3/")),
    // The versions that this release was tested with; cargo removes those that a sink does not
    // need.
    ("Cargo.lock", Some("Cargo.lock")),
];

/// The example is Rust's starter for the full interface.
const RUST_FULL: (&str, Option<&str>) = ("sinks/examples/kv/rust/src/", Some("src/"));

const JAVASCRIPT: Places = &[
    ("guest-sdk/javascript/starters/FORM/src/sink.ts", None),
    ("guest-sdk/javascript/starters/FORM/test/sink.test.ts", None),
    ("guest-sdk/javascript/starters/FORM/", Some("")),
    ("guest-sdk/javascript/starters/", None),
    ("guest-sdk/javascript/template/", Some("")),
    ("guest-sdk/javascript/template-typescript/", None),
    ("guest-sdk/javascript/", Some("sdk/")),
];

const TYPESCRIPT: Places = &[
    ("guest-sdk/javascript/starters/FORM/src/sink.js", None),
    ("guest-sdk/javascript/starters/FORM/test/sink.test.js", None),
    ("guest-sdk/javascript/starters/FORM/", Some("")),
    ("guest-sdk/javascript/starters/", None),
    ("guest-sdk/javascript/template-typescript/", Some("")),
    ("guest-sdk/javascript/template/", None),
    ("guest-sdk/javascript/", Some("sdk/")),
];

const C: Places = &[
    ("guest-sdk/c/template/", Some("")),
    ("guest-sdk/c/", Some("sdk/")),
    ("sinks/examples/kv/c/src/", Some("src/")),
];

const GO: Places = &[
    ("guest-sdk/go/template/", Some("")),
    ("guest-sdk/go/", Some("sdk/")),
    ("sinks/examples/kv/go/main", Some("main")),
    ("sinks/examples/kv/go/optional", Some("optional")),
];

const WIT: Places = &[("guest-sdk/wit/template/", Some(""))];

const PYTHON: Places = &[
    ("guest-sdk/python/starters/FORM/", Some("")),
    ("guest-sdk/python/starters/", None),
    ("guest-sdk/python/template/", Some("")),
    ("guest-sdk/python/", Some("sdk/")),
];

/// A file of a new project.
#[derive(Debug)]
pub(crate) struct File {
    /// Within the project.
    pub(crate) path: String,
    pub(crate) text: Cow<'static, str>,
}

/// All files of a project with this name.
pub(crate) fn files(name: &str, language: Language, form: Form) -> Vec<File> {
    let places = match language {
        Language::Rust => [RUST, SHARED].concat(),
        Language::JavaScript => [JAVASCRIPT, SHARED].concat(),
        Language::TypeScript => [TYPESCRIPT, SHARED].concat(),
        Language::Python => [PYTHON, SHARED].concat(),
        Language::C => [C, &[OWN_README], &CONTRACTS, SHARED].concat(),
        Language::Go => [GO, &[OWN_README], &CONTRACTS, SHARED].concat(),
        Language::Wit => [WIT, &[OWN_README], &CONTRACTS, SHARED].concat(),
    };
    let folder = match form {
        Form::Keyed => "keyed",
        Form::Events => "events",
        Form::Full => "full",
    };
    let example = (language == Language::Rust && form == Form::Full).then_some(&RUST_FULL);
    let places: Vec<_> = (places.iter().chain(example))
        .map(|(from, to)| (from.replace("FORM", folder), to))
        .collect();
    let mut files = Vec::new();
    for (source, text) in FILES {
        let place = places.iter().find(|(from, _)| source.starts_with(from));
        let Some((from, Some(to))) = place else {
            continue;
        };
        let path = format!("{to}{}", &source[from.len()..]);
        let is_template = to.is_empty();
        files.push(File {
            // Under its real name, git would apply the file in this repository.
            path: match &*path {
                "gitignore" => ".gitignore".into(),
                _ => path.clone(),
            },
            text: match is_template {
                true => filled(text, name, language).into(),
                false if *source == PAGE.0 => without_links(text).into(),
                // Where an SDK refers to the page.
                false if path.ends_with(".md") => {
                    text.replace("../README.md", "CONTRACT.md").into()
                }
                // Here the SDK has a link to the contract; a project has one copy, at its root.
                false if path.starts_with("sdk/rust/src/") => {
                    text.replace("path: \"wit/", "path: \"../../wit/").into()
                }
                false => (*text).into(),
            },
        });
    }
    if language == Language::Rust {
        files.push(File {
            path: "sdk/Cargo.toml".into(),
            text: sdk_workspace().into(),
        });
    }
    files
}

fn filled(text: &str, name: &str, language: Language) -> String {
    let (source, unit_tests, sdk_guide) = match language {
        Language::Rust => ("src/lib.rs", "cargo test", "sdk/rust/README.md"),
        Language::JavaScript => ("src/sink.js", "npm test", "sdk/README.md"),
        Language::TypeScript => ("src/sink.ts", "npm test", "sdk/README.md"),
        Language::Python => (
            "sink.py",
            ".venv/bin/python -m unittest discover tests",
            "sdk/README.md",
        ),
        Language::C | Language::Go | Language::Wit => Default::default(),
    };
    let install = install(language).map(|command| format!("{command}\n"));
    text.replace("__install__", &install.unwrap_or_default())
        .replace("__source__", source)
        .replace("__unit_tests__", unit_tests)
        .replace("__sdk_guide__", sdk_guide)
        .replace("__name__", name)
        .replace("__crate_name__", &name.replace('-', "_"))
}

/// Removes links, because their targets are not in a project. Their texts stay.
fn without_links(text: &str) -> String {
    let mut parts = text.split("](");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (_, rest) = part.split_once(')').unwrap_or_default();
        if let Some(start) = plain.rfind('[') {
            plain.remove(start);
        }
        plain.push_str(rest);
    }
    plain
}

/// The crates of the Rust SDK take their versions from a workspace: this is ours, reduced to what
/// they need.
fn sdk_workspace() -> String {
    let ours = workspace();
    let mut workspace = toml::Table::new();
    for part in ["resolver", "package", "lints"] {
        workspace.insert(part.into(), ours[part].clone());
    }
    workspace.insert("members".into(), vec!["rust", "text"].into());
    workspace.insert("dependencies".into(), sdk_dependencies().into());
    toml::Table::from_iter([("workspace".to_owned(), workspace.into())]).to_string()
}

/// The crates that the Rust SDK depends on, with their versions.
pub(crate) fn sdk_dependencies() -> toml::Table {
    let manifests = ["guest-sdk/rust/Cargo.toml", "guest-sdk/text/Cargo.toml"].map(text);
    let is_used = |name: &str| {
        let line = format!("\n{name}.workspace = true");
        manifests.iter().any(|manifest| manifest.contains(&line))
    };
    let all = workspace()["dependencies"].as_table().cloned();
    let all = all.into_iter().flatten();
    let mut dependencies: toml::Table = all.filter(|(name, _)| is_used(name)).collect();
    let path = toml::Table::from_iter([("path".to_owned(), "text".into())]);
    dependencies.insert("mz-sink-text".into(), path.into());
    dependencies
}

/// The `[workspace]` table of this repository.
fn workspace() -> toml::Value {
    let manifest: toml::Table = text("Cargo.toml").parse().expect("cargo has read it");
    manifest["workspace"].clone()
}

/// For each version of the contract, its files by name.
pub(crate) fn contracts() -> [impl Iterator<Item = (&'static str, &'static str)>; 4] {
    CONTRACTS.map(|(folder, _)| {
        let files = FILES.iter();
        files.filter_map(move |&(path, text)| Some((path.strip_prefix(folder)?, text)))
    })
}

/// An embedded file; empty when there is none.
fn text(path: &str) -> &'static str {
    let found = FILES.iter().find(|(known, _)| *known == path);
    found.map_or("", |(_, text)| *text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_embedded_version_of_the_contract_is_known_to_a_build() {
        let embedded = FILES.iter().filter(|(path, _)| path.starts_with("wit/v"));
        assert_eq!(contracts().into_iter().flatten().count(), embedded.count());
    }

    #[test]
    fn every_language_has_a_whole_template_for_each_of_its_forms() {
        let forms = [Form::Keyed, Form::Events, Form::Full];
        let all = forms.map(|form| Language::ALL.map(|language| (language, form)));
        let all = all.into_iter().flatten();
        for (language, form) in all.filter(|(language, form)| form.exists_in(*language)) {
            let own = match language {
                Language::Rust => ["Cargo.toml", "src/lib.rs"],
                Language::JavaScript => ["package.json", "src/sink.js"],
                Language::TypeScript => ["package.json", "src/sink.ts"],
                Language::Python => ["pyproject.toml", "sink.py"],
                Language::C => ["compile_flags.txt", "src/sink.c"],
                Language::Go => ["go.mod", "main.go"],
                Language::Wit => ["build.sh", "wit/world.wit"],
            };
            let files = files("my-sink", language, form);
            let shared = [".gitignore", "README.md", "mz-wasm-sink.toml"];
            for path in own.into_iter().chain(shared) {
                let file = files.iter().find(|file| file.path == path);
                let file = file.unwrap_or_else(|| panic!("{language} has no {path}"));
                let text = file.text.replace("__pycache__", "");
                let is_filled = !text.contains("__name__") && !text.contains("`__");
                assert!(is_filled, "{language}: {path}");
            }
            let page = files.iter().find(|file| file.path == "sdk/CONTRACT.md");
            let page = &page.expect("the page about the contract").text;
            assert!(page.contains("JavaScript (all of it):"), "{page}");
            assert!(!page.contains("]("), "{page}");
            let count = |name| {
                files
                    .iter()
                    .filter(|file| file.path.ends_with(name))
                    .count()
            };
            let (versions, with_redis) = if Form::Keyed.exists_in(language) {
                (1, 1)
            } else {
                (4, 3)
            };
            assert_eq!(count("types.wit"), versions, "{language}");
            assert_eq!(count("redis.wit"), with_redis, "{language}");
            let mut paths: Vec<_> = files.iter().map(|file| &file.path).collect();
            paths.sort();
            paths.dedup();
            assert_eq!(paths.len(), files.len(), "{language} has a file twice");
        }
    }

    #[test]
    fn every_new_world_can_detect_resyncs() {
        for language in Language::ALL {
            // The others have no world file.
            if Form::Keyed.exists_in(language) {
                continue;
            }
            let folder = tempfile::tempdir().expect("a folder");
            for file in files("my-sink", language, Form::Full) {
                if file.path.starts_with("wit/") {
                    let path = folder.path().join(&file.path);
                    std::fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
                    std::fs::write(path, &*file.text).expect("a file");
                }
            }
            let mut resolve = wit_parser::Resolve::default();
            let (package, _) = resolve.push_dir(folder.path().join("wit")).expect("WIT");
            let world = resolve.select_world(&[package], None).expect("a world");
            let mut imports = resolve.worlds[world].imports.keys();
            let changes = "materialize:sink/changes@0.1.3";
            assert!(
                imports.any(|key| resolve.name_world_key(key) == changes),
                "{language}"
            );
        }
    }

    #[test]
    fn the_rust_sdk_has_a_workspace_with_what_it_needs() {
        let workspace: toml::Table = sdk_workspace().parse().expect("TOML");
        let dependencies = workspace["workspace"]["dependencies"].as_table();
        let names: Vec<_> = dependencies.expect("a table").keys().collect();
        for name in ["mz-sink-text", "serde_json", "wit-bindgen", "ryu"] {
            assert!(
                names.iter().any(|crate_name| *crate_name == name),
                "{name} is not in {names:?}"
            );
        }
        assert!(
            !names.iter().any(|crate_name| *crate_name == "wasmtime"),
            "{names:?}"
        );
    }
}
