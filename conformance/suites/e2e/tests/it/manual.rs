//! Checks the manual's generated sections, links and examples. `UPDATE_DOCS=1` rewrites the
//! generated sections.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod guides;
mod reference;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use e2e::{Host, PATIENCE, Wait, World};
use mz_sink_config::Config;

const PROGRAM: &str = "mz-wasm-sink";
const MATERIALIZE_URL: &str = "postgres://materialize@localhost:6875/materialize";
const POSTGRES_URL: &str = "postgres://mz_sink@localhost:5432/app";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    assert!(path.is_file(), "{} is missing", path.display());
    fs::read_to_string(path).unwrap()
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The program with an empty environment, because help texts show the values of variables.
fn program() -> Command {
    let mut command = Command::new(e2e::program().unwrap());
    command.env_clear();
    command
}

fn tracked(patterns: &[&str]) -> Vec<String> {
    let files = stdout(
        Command::new("git")
            .current_dir(root())
            .arg("ls-files")
            .args(patterns),
    );
    assert!(!files.is_empty(), "nothing matches {patterns:?}");
    files.lines().map(str::to_owned).collect()
}

fn pages() -> Vec<String> {
    tracked(&["README.md", "host/docs/*.md"])
}

/// The part of `text` before `end`, or all of it.
fn before<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or(text, |(head, _)| head)
}

/// The language and contents of each fenced block.
fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```")
        .skip(1)
        .step_by(2)
        .filter_map(|block| block.split_once('\n'))
}

/// A page without its fenced blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

fn assert_generated(path: &str, name: &str, contents: &str) {
    let page = read(path);
    let start = format!("<!-- generated: {name} -->");
    let end = "<!-- end generated -->";
    let (head, rest) = page.split_once(start.as_str()).unwrap();
    let (found, tail) = rest.split_once(end).unwrap();
    let contents = contents.trim();
    if found.trim() != contents {
        assert!(
            std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1"),
            "`{name}` in {path} is outdated; run this test with UPDATE_DOCS=1"
        );
        fs::write(
            root().join(path),
            format!("{head}{start}\n\n{contents}\n\n{end}{tail}"),
        )
        .unwrap();
    }
}

fn subcommands(help: &str) -> Vec<&str> {
    help.split("Commands:\n")
        .skip(1)
        .flat_map(|list| before(list, "\n\n").lines())
        .filter_map(|line| line.strip_prefix("  "))
        .map(|line| before(line, " "))
        .filter(|name| !["", "help"].contains(name))
        .collect()
}

/// The help of every command, by its full name.
static HELP_TEXTS: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    let mut texts = BTreeMap::new();
    let mut pending = vec![PROGRAM.to_owned()];
    while let Some(command) = pending.pop() {
        let help = stdout(program().args(command.split(' ').skip(1)).arg("--help"));
        pending.extend(
            subcommands(&help)
                .iter()
                .map(|name| format!("{command} {name}")),
        );
        let lines: Vec<_> = help.lines().map(str::trim_end).collect();
        texts.insert(command, lines.join("\n"));
    }
    texts
});

#[test]
fn reference_of_settings_is_current() {
    let example = stdout(program().arg("example-config"));
    // `limits.md` documents the tables of limits.
    let tables: Vec<_> = example
        .split("\n\n")
        .filter(|table| !table.lines().any(|line| line.starts_with("[limits")))
        .collect();
    let block = format!("```toml\n{}```", tables.join("\n\n"));
    assert_generated("host/docs/configuration.md", "example", &block);
}

/// Source code up to the brace that closes its first block.
fn first_block(source: &str) -> &str {
    let mut depth = 0;
    let mut parts = source.split(|c: char| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == '}' && depth == 0
    });
    parts.next().unwrap()
}

/// The code in a constructor call such as `usage("config",..)`.
fn code_argument(call: &str) -> Option<&str> {
    let (name, mut arguments) = call.split_once('(')?;
    if arguments.starts_with("StatusCode::") {
        arguments = arguments.split_once(',')?.1;
    }
    let code = before(arguments.strip_prefix('"')?, "\"");
    let name = name.trim_end_matches("_with");
    [
        "failed",
        "usage",
        "needs_operator",
        "incomplete",
        "conflict",
        "bad_request",
        "new",
    ]
    .contains(&name)
    .then_some(code)
}

/// The literals given to `Failure` and `Problem`, directly or through a `match`.
fn error_codes() -> BTreeSet<String> {
    let mut codes = BTreeSet::new();
    let files = tracked(&["host/*.rs"]);
    for path in files.iter().filter(|path| !path.contains("/tests")) {
        let source: String = read(path).split_whitespace().collect();
        let source = before(&source, "#[cfg(test)]modtests{");
        for start in ["Failure::", "Problem::", "StartError::"] {
            codes.extend(
                source
                    .split(start)
                    .skip(1)
                    .filter_map(code_argument)
                    .map(str::to_owned),
            );
        }
        for start in ["fncode(&self)->&'staticstr", "letcode=match"] {
            for block in source.split(start).skip(1).map(first_block) {
                codes.extend(block.split('"').skip(1).step_by(2).map(str::to_owned));
            }
        }
    }
    codes
}

/// The source decides which rows exist. Their meanings are written in the page.
#[test]
fn reference_of_error_codes_is_current() {
    let path = "host/docs/error-codes.md";
    let page = read(path);
    let mut rows = vec!["| code | meaning |", "| --- | --- |"];
    let mut missing = Vec::new();
    for code in error_codes() {
        let start = format!("| `{code}` | ");
        match page.lines().find(|line| line.starts_with(&start)) {
            Some(row) => rows.push(row),
            None => missing.push(code),
        }
    }
    assert!(missing.is_empty(), "add rows to {path} for {missing:?}");
    assert_generated(path, "codes", &rows.join("\n"));
}

/// The anchors that GitHub gives to a page's headings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).lines().filter(|line| line.starts_with('#')) {
        let mut slug = heading
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

#[test]
fn relative_links_and_anchors_resolve() {
    let mut broken = Vec::new();
    for path in tracked(&["*.md"]) {
        let text: String = prose(&read(&path)).split('`').step_by(2).collect();
        let links = text.split("](").skip(1).map(|rest| before(rest, ")"));
        for link in links.filter(|link| !link.contains(':')) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let mut target = root().join(&path);
            if !file.is_empty() {
                target.pop();
                target.push(file);
            }
            let resolves =
                target.exists() && (anchor.is_empty() || anchors(&read(&target)).contains(anchor));
            if !resolves {
                broken.push(format!("{path}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Adds the required settings that an excerpt leaves out.
fn completed(excerpt: &str) -> String {
    let mut config = excerpt.to_owned();
    for (key, setting) in [
        ("sink_id", "sink_id = 's'\n"),
        ("source", "source.object = 't'\n"),
    ] {
        if !excerpt
            .lines()
            .any(|line| line.trim_start_matches('[').starts_with(key))
        {
            config.insert_str(0, setting);
        }
    }
    config
}

#[test]
fn the_guide_shows_the_sources_of_the_examples() {
    let page = read("README.md")
        + &read("host/docs/embedding.md")
        + &read("guest-sdk/python/README.md")
        + &read("guest-sdk/rust/README.md");
    let excerpts: Vec<_> = page.split("<!-- ").skip(1).collect();
    assert_eq!(excerpts.len(), 5);
    for excerpt in excerpts {
        let path = before(excerpt, " -->");
        let (_, code) = blocks(excerpt).next().unwrap();
        assert!(read(path).contains(code), "{path} differs");
    }
}

#[test]
fn toml_examples_load() {
    let directory = e2e::folder().unwrap();
    for path in pages() {
        let page = read(&path);
        for (_, block) in blocks(&page).filter(|(language, _)| *language == "toml") {
            // Files of `serve` are named in their first line, and are loaded together below.
            if ["# tenants/", "# sinks/", "# serve.toml"]
                .iter()
                .any(|name| block.starts_with(name))
            {
                let name = before(before(block, "\n"), ":").trim_start_matches("# ");
                let file = directory.path().join(name);
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(&file, block).unwrap();
                if name.starts_with("sinks/") {
                    fs::copy(e2e::component().unwrap(), file.with_extension("wasm")).unwrap();
                }
            } else {
                let env =
                    |name: &str| (name == "MATERIALIZE_URL").then(|| MATERIALIZE_URL.to_owned());
                let error = Config::parse(&completed(block), Path::new(&path), env).err();
                assert!(error.is_none(), "{error:?}\n{block}");
            }
        }
    }
    let cache = e2e::cache(&e2e::component().unwrap()).unwrap();
    let plan = stdout(
        program()
            .env("XDG_CACHE_HOME", cache.ancestors().nth(2).unwrap())
            .env("MZ_WASM_SINK_TEST_BASELINE", "1")
            .args(["plan", "--config-dir"])
            .arg(directory.path()),
    );
    assert!(plan.contains("acme/orders"), "{plan}");
}

/// The words after the program's name, if the line runs it.
fn arguments(line: &str) -> Option<Vec<&str>> {
    let rest = line.trim().strip_prefix(PROGRAM)?.strip_prefix(' ')?;
    Some(
        rest.split_whitespace()
            .take_while(|word| !["#", "|", "&&"].contains(word))
            .collect(),
    )
}

fn has_flag(help: &str, flag: &str) -> bool {
    help.lines()
        .flat_map(|line| {
            line.split_whitespace()
                .take_while(|word| word.starts_with('-'))
        })
        .any(|word| word.trim_end_matches([',', '.']) == flag)
}

#[test]
fn command_lines_name_real_subcommands_and_flags() {
    let texts = &*HELP_TEXTS;
    for path in pages() {
        let page = read(&path);
        let text = prose(&page);
        let lines = blocks(&page)
            .filter(|(language, _)| *language == "sh")
            .flat_map(|(_, block)| block.lines())
            .chain(text.split('`').skip(1).step_by(2));
        for words in lines.filter_map(arguments) {
            let mut command = PROGRAM.to_owned();
            for word in words {
                let help = &texts[&command];
                if word.starts_with('-') {
                    assert!(
                        has_flag(help, before(word, "=")),
                        "{path}: `{command}` has no {word}"
                    );
                } else if !subcommands(help).is_empty() {
                    command = format!("{command} {word}");
                    assert!(texts.contains_key(&command), "{path}: no `{command}`");
                }
            }
        }
    }
}

/// Waits until a block's query returns what its `-- result:` comment says.
async fn await_result(client: &tokio_postgres::Client, block: &str, host: &mut Host) {
    let (query, expected) = block.split_once("-- result:").unwrap();
    let mut wait = Wait::new(format!("the result of {block}"));
    loop {
        let found = client.query(query, &[]).await.map(|rows| {
            let values: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
            values.join(", ")
        });
        if found.as_deref().ok() == Some(expected.trim()) {
            return;
        }
        wait.pending_on(host, found).await.unwrap();
    }
}

/// Follows the page, except for the installation, which `cargo xtask test-install` covers.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn getting_started_works() {
    let options = materialize_sim::Options {
        stock: true,
        ..Default::default()
    };
    let world = World::simulated(options).await.unwrap();
    let database = postgres_server::database().await.unwrap();
    let client = database.connect().await.unwrap();
    let name = database.name();
    let address = database.cluster().address();
    let url = format!("postgres://{name}@{address}/{name}");
    let folder = e2e::folder().unwrap();
    let config = folder.path().join("mz-wasm-sink.toml");
    let start = |words: &[&str]| {
        let words = words
            .iter()
            .map(|&word| if word == POSTGRES_URL { &url } else { word });
        let line: Vec<_> = words.map(OsStr::new).collect();
        let variables = [
            ("MATERIALIZE_URL", world.url()),
            ("PGPASSWORD", postgres_server::PASSWORD),
        ];
        Host::start_from(folder.path(), &line, folder.path(), &variables).unwrap()
    };

    let page = read("host/docs/getting-started.md");
    let mut running: Option<Host> = None;
    for (language, block) in blocks(&page) {
        if language == "toml" {
            assert_eq!(
                fs::read_to_string(&config).unwrap(),
                block.replace(POSTGRES_URL, &url)
            );
        } else if let Some(sql) = block.strip_prefix("-- in Materialize\n") {
            let statements: Vec<_> = sql.split_terminator(";\n").collect();
            world.sql(&statements).await.unwrap();
        } else if let Some(sql) = block.strip_prefix("-- in PostgreSQL\n") {
            await_result(&client, sql, running.as_mut().unwrap()).await;
        } else {
            assert_eq!(language, "sh", "cannot run {block}");
            for words in block.lines().filter_map(arguments) {
                if words.first() == Some(&"init") {
                    stop(running.take().unwrap()).await;
                }
                let host = start(&words);
                if words.first() == Some(&"run") {
                    running = Some(host);
                } else {
                    let ended = host.end(PATIENCE).await.unwrap();
                    assert_eq!(ended.code, Some(0), "{words:?}: {}", ended.output);
                }
            }
        }
    }
    stop(running.unwrap()).await;
}

async fn stop(host: Host) {
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
}
