//! Follows the README, and the README of each kind of new project, from `new` to `run`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use e2e::{Host, PATIENCE, World, edited};

use super::builds::follows_its_sources;
use super::projects::{self, BUILD, SHORT_TEST};

const README: &str = include_str!("../../../../../../README.md");

/// The arguments of `new` after `--lang`, for all but the README's own project. Those that a run
/// takes together are in different languages.
const STARTERS: [&str; 11] = [
    "python",
    "rust",
    "javascript",
    "python --events",
    "rust --events",
    "python --full",
    "javascript --full",
    "typescript --events",
    "rust --full",
    "typescript --full",
    "javascript --events",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_readme_leads_to_a_running_sink() {
    let (_, section) = README.split_once("## Write a sink").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    let parent = e2e::projects("readme").unwrap();
    let project = follow(section, &parent, &[]).await;
    let (_, shown) = blocks(section).find(|(kind, _)| *kind == "ts").unwrap();
    let source = std::fs::read_to_string(project.join("src/sink.ts")).unwrap();
    assert_eq!(source, shown);
    is_not_rebuilt(&project).await;
    follows_its_sources(&project, "typescript").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_readme_of_a_new_project_leads_to_a_running_sink() {
    for starter in e2e::every(6, STARTERS) {
        let (project, _) = projects::create("my-sink", starter).await;
        let page = std::fs::read_to_string(project.join("README.md")).unwrap();
        follow(&page, &project, SHORT_TEST).await;
        // Cargo decides that for Rust.
        if !starter.starts_with("rust") {
            is_not_rebuilt(&project).await;
        }
        if let Some(language) = starter.strip_suffix(" --full") {
            projects::check_full_interface(&project, language).await;
        }
        follows_its_sources(&project, starter.split(' ').next().unwrap()).await;
    }
}

/// The language and contents of each fenced block.
pub(super) fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').unwrap())
}

/// Runs a page's commands and SQL until the row that it inserts has arrived, and returns the project.
/// Only the addresses of Materialize and of the emulator differ, because tests use no fixed ports.
async fn follow(page: &str, start: &Path, test_options: &[&str]) -> PathBuf {
    let options = materialize_sim::Options {
        stock: true,
        ..Default::default()
    };
    let world = World::simulated(options).await.unwrap();
    for (_, sql) in blocks(page).filter(|(kind, _)| *kind == "sql") {
        let statements: Vec<_> = sql.split_terminator(";\n").collect();
        world.sql(&statements).await.unwrap();
    }
    let scripts = blocks(page).filter(|(kind, _)| *kind == "sh");
    let lines = scripts.flat_map(|(_, script)| script.lines());
    let commands = lines.flat_map(|line| line.split(" #").next().unwrap().split(" && "));
    let mut directory = start.to_owned();
    let mut variables = Vec::new();
    let mut emulator = None;
    let mut sink = None;
    for command in commands {
        let spawn = |words: &[&str]| {
            let words: Vec<_> = words.iter().map(OsStr::new).collect();
            Host::start_from(&directory, &words, &world.file(""), &variables).unwrap()
        };
        match command.split_whitespace().collect::<Vec<_>>()[..] {
            ["cd", folder] => directory.push(folder),
            ["export", variable] => {
                variables.push((variable.split_once('=').unwrap().0, world.url()));
            }
            ["mz-wasm-sink", "new", name, "--lang", language] => {
                projects::create_in(&directory, name, language).await;
            }
            ["mz-wasm-sink", "test"] => {
                let test = spawn(&[&["test"], test_options].concat());
                test.end(BUILD).await.unwrap().assert_clean();
            }
            ["mz-wasm-sink", "emulate", name, "&"] => {
                let mut host = spawn(&["emulate", name, "--listen", "127.0.0.1:0"]);
                host.until("the first line", async |host| host.output().contains('\n'))
                    .await;
                let url = host.output().split(' ').nth(2).unwrap().to_owned();
                replace_in_config(&directory, "http://127.0.0.1:7070", &url);
                emulator = Some((host, url));
            }
            ["mz-wasm-sink", "run"] => sink = Some(spawn(&["run"])),
            _ => projects::shell(&directory, command),
        }
    }
    let (emulator, url) = emulator.unwrap();
    let mut sink = sink.unwrap();
    // `run` first compiles the component, which takes minutes on a busy machine.
    let mut wait = e2e::Wait::new("the row").within(BUILD);
    loop {
        let stored = reqwest::get(format!("{url}/stores/my-sink")).await.unwrap();
        let seen = stored.text().await.unwrap() + &emulator.output();
        if seen.contains("\"tea\"") {
            break;
        }
        wait.pending_on(&mut sink, seen).await.unwrap();
    }
    sink.terminate().unwrap();
    sink.end(PATIENCE).await.unwrap().assert_clean();
    replace_in_config(&directory, &url, "http://127.0.0.1:7070");
    directory
}

fn replace_in_config(project: &Path, from: &str, to: &str) {
    let file = project.join("mz-wasm-sink.toml");
    let config = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, config.replace(from, to)).unwrap();
}

/// Neither a run's files nor a changed configuration make `test` replace the component.
async fn is_not_rebuilt(project: &Path) {
    let file = project.join("mz-wasm-sink.toml");
    let config = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, edited(&config, "public.items", "public.others")).unwrap();
    let component = project.join("my-sink.wasm");
    let built_at = || component.metadata().unwrap().modified().unwrap();
    let before = built_at();
    let arguments = ["test", "--only", "inserts"].map(OsStr::new);
    let folder = e2e::folder().unwrap();
    let test = Host::start_from(project, &arguments, folder.path(), &[]).unwrap();
    test.end(BUILD).await.unwrap().assert_clean();
    assert_eq!(built_at(), before);
    replace_in_config(project, "public.others", "public.items");
}
