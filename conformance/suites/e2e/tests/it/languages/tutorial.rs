//! The sinks of the tutorial, and `new --from` in the other languages.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;

use e2e::{Ended, Host, World, edited};

use super::first_sink::blocks;
use super::projects::{BUILD, SHORT_TEST, shell};

const TUTORIAL: &str = include_str!("../../../../../../host/docs/writing-a-sink.md");

/// Names and types that need special syntax in a declaration.
const ODD: &str = r#"CREATE TABLE odd (id uuid NOT NULL, "Due At" timestamp, type varchar, class int list,
    date date, rates map[text=>float8], doc jsonb, raw bytea, span int4range, flags bool[])"#;

fn block(language: &str, index: usize) -> &'static str {
    blocks(TUTORIAL)
        .filter(|(kind, _)| *kind == language)
        .nth(index)
        .unwrap()
        .1
}

struct Project {
    world: World,
    folder: PathBuf,
}

impl Project {
    async fn new(options: &str) -> Self {
        let (world, _) = World::controlled().await.unwrap();
        world
            .sql(&Vec::from_iter(
                block("sql", 0).split_terminator(";\n").chain([ODD]),
            ))
            .await
            .unwrap();
        let project = Self {
            folder: world.file("crm"),
            world,
        };
        fs::create_dir(&project.folder).unwrap();
        let created = project
            .run(&format!("new . --from customers --key id --lang {options}"))
            .await;
        for line in created
            .assert_clean()
            .lines()
            .filter(|line| line.contains(" install"))
        {
            shell(&project.folder, line);
        }
        // The default limits of `test` are too short for a debug build on a busy machine.
        let limits =
            "[limits]\ncpu_timeout = '290s'\nidle_timeout = '290s'\ncall_timeout = '290s'\n";
        let file = project.folder.join("mz-wasm-sink.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap() + limits).unwrap();
        project
    }

    async fn run(&self, line: &str) -> Ended {
        let words: Vec<_> = line.split_whitespace().map(OsStr::new).collect();
        let variables = [("MATERIALIZE_URL", self.world.url())];
        let host = Host::start_from(&self.folder, &words, &self.world.file(""), &variables);
        host.unwrap().end(BUILD).await.unwrap()
    }

    async fn test(&self, source: &str, options: &str, code: i32, expected: &str) {
        fs::write(self.folder.join("src/sink.ts"), source).unwrap();
        let ended = self.run(&format!("test --fail-fast {options}")).await;
        assert!(
            ended.code == Some(code) && ended.output.contains(expected),
            "{}",
            ended.output
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_rest_sink_passes_unless_it_misspells_a_column_or_rounds_jsonb() {
    let project = Project::new("typescript").await;
    let source = block("ts", 0);
    project
        .test(
            &edited(source, "values.id", "values.di"),
            "",
            2,
            "'di' does not exist",
        )
        .await;
    project
        .test(source, &SHORT_TEST.join(" "), 0, "tests passed")
        .await;

    let exact = edited(source, "tags: 'text[]',", "tags: 'text[]', doc: 'jsonb',");
    project.test(&exact, "--only numbers", 0, "passed").await;
    let parsed = "{ ...rest, doc: JSON.parse(JSON.stringify(rest.doc)),";
    let rounding = edited(&exact, "{ ...rest,", parsed);
    project
        .test(&rounding, "--only numbers", 1, "different in \"doc\"")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn slow_both_sinks_pass_and_fail_without_a_status_check_or_an_await() {
    let rest = block("ts", 0);
    let chat = block("ts", 1);
    for (options, source, unchecked, unawaited) in [
        (
            "typescript",
            rest,
            edited(
                rest,
                "exact) });",
                "exact) }).then(({ ok }) => { void ok; });",
            ),
            edited(rest, "rows.map", "rows.forEach"),
        ),
        (
            "typescript --events",
            chat,
            edited(chat, "throw new Error", "console.error"),
            edited(chat, "await post", "post"),
        ),
    ] {
        let project = Project::new(options).await;
        project.test(source, "", 0, "ok   random").await;
        project
            .test(
                &unchecked,
                "--only changes/unauthorized",
                1,
                "(check-answers)",
            )
            .await;
        project.test(&unawaited, "", 1, "(await)").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn slow_a_new_project_for_two_views_passes_its_tests_in_each_language() {
    for (options, unit_test, (file, exact, rounding)) in [
        (
            "typescript --events",
            Some("node --import mz-wasm-sink-sdk/typescript --test test/sink.test.ts"),
            (
                "src/sink.ts",
                "JSON.stringify(events)",
                "JSON.stringify(JSON.parse(JSON.stringify(events)))",
            ),
        ),
        (
            "python",
            Some(".venv/bin/python -m unittest discover tests -p test_sink.py"),
            (
                "sink.py",
                "row.json_row",
                "__import__('json').loads(__import__('json').dumps(row.row, default=str))",
            ),
        ),
        (
            "rust",
            None,
            (
                "src/lib.rs",
                "row.id), row)",
                "row.id), serde_json::to_value(row).ok())",
            ),
        ),
    ] {
        let project = Project::new(&format!("{options} --from odd")).await;
        if let Some(line) = unit_test {
            shell(&project.folder, line);
        }
        project
            .run("test --calls=2 --random=5")
            .await
            .assert_clean();
        let file = project.folder.join(file);
        let source = fs::read_to_string(&file).unwrap();
        fs::write(file, edited(&source, exact, rounding)).unwrap();
        let ended = project.run("test --only numbers").await;
        assert!(
            ended.code == Some(1) && ended.output.contains("doc"),
            "{}",
            ended.output
        );
    }
}
