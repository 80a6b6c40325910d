//! Tests of `new` and `build`: a new project becomes a working sink, and mistakes get clear errors.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use e2e::{Ended, Host, World, edited, projects};

/// The first build compiles the SDK and all its dependencies.
pub(super) const BUILD: Duration = Duration::from_secs(1500);

/// Options of `test` for a few scenarios and faults.
pub(super) const SHORT_TEST: &[&str] = &["--calls=5", "--only=changes", "--only=all-types"];

async fn run(arguments: &[&OsStr], folder: &Path) -> Ended {
    let host = Host::start_with(arguments, folder).unwrap();
    host.end(BUILD).await.unwrap()
}

/// The folders for the packages of a project.
const PACKAGES: [&str; 2] = ["node_modules", ".venv"];

/// Creates a project, and installs its packages with the commands that `new` prints.
async fn new(name: &str, starter: &str) -> PathBuf {
    let (project, output) = create(name, starter).await;
    let lines = output.lines().map(str::trim);
    let lines = lines.skip_while(|line| !line.starts_with("cd ")).skip(1);
    for line in lines.take_while(|line| !line.starts_with("mz-wasm-sink ")) {
        shell(&project, line);
    }
    project
}

/// `starter` is a language, and optionally a flag. Also returns the output of `new`.
pub(super) async fn create(name: &str, starter: &str) -> (PathBuf, String) {
    let parent = projects(starter.split(' ').next().unwrap()).unwrap();
    (parent.join(name), create_in(&parent, name, starter).await)
}

/// Reuses the packages of the last project with this name.
pub(super) async fn create_in(parent: &Path, name: &str, starter: &str) -> String {
    let project = parent.join(name);
    let kept = |packages: &str| parent.join(format!("{name}-{packages}"));
    if project.exists() {
        for packages in PACKAGES {
            // The rename fails for a folder that the project does not have.
            let _ = std::fs::rename(project.join(packages), kept(packages));
        }
        std::fs::remove_dir_all(&project).unwrap();
    }
    let mut arguments = vec!["new".as_ref(), project.as_ref(), "--lang".as_ref()];
    arguments.extend(starter.split(' ').map(OsStr::new));
    let output = run(&arguments, parent).await.assert_clean();
    assert!(output.contains("mz-wasm-sink test"), "{output}");
    for packages in PACKAGES {
        let _ = std::fs::rename(kept(packages), project.join(packages));
    }
    output
}

pub(super) fn shell(project: &Path, line: &str) {
    let mut shell = std::process::Command::new("sh");
    let done = shell.args(["-c", line]).current_dir(project).output();
    let done = done.unwrap();
    let told = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{line}: {told}");
}

async fn build(project: &Path) -> Ended {
    let parent = project.parent().unwrap();
    run(&["build".as_ref(), project.as_ref()], parent).await
}

/// A file of a project, a change of its text, and the error that the build then shows.
type Mistake = (&'static str, (&'static str, &'static str), &'static str);

const WORLD: &str = "wit/world.wit";

const IN_JAVASCRIPT: &[Mistake] = &[
    (
        "src/sink.js",
        ("describe() {", "describe( {"),
        "src/sink.js:",
    ),
    (
        "src/sink.js",
        ("import {", "import 'missing';\nimport {"),
        "\"missing\"",
    ),
    (
        "src/sink.js",
        ("import {", "import 'node:fs';\nimport {"),
        "a sink runs without Node",
    ),
    (
        "src/sink.js",
        ("write(batch", "writes(batch"),
        "the default export has no method write",
    ),
    (
        "src/sink.js",
        ("import {", "\nawait null; JSON.parse('{');\nimport {"),
        "the sink threw while it was loading: SyntaxError",
    ),
    (
        "src/sink.js",
        ("import {", "console.log('loaded');\nimport {"),
        "uses log while it is loading",
    ),
    (
        "src/sink.js",
        ("import {", "await new Promise(() => {});\nimport {"),
        "never resolves",
    ),
];

const IN_TYPESCRIPT: &[Mistake] = &[
    ("src/sink.ts", ("describe()", "describe("), "src/sink.ts("),
    (
        "src/sink.ts",
        ("'convergent'", "'certain'"),
        "the type check failed",
    ),
];

const IN_PYTHON: &[Mistake] = &[
    (
        "sink.py",
        ("def describe(self)", "def describe(self"),
        "sink.py:",
    ),
    (
        "sink.py",
        ("import json", "import json\nimport missing"),
        "No module named 'missing'",
    ),
    (
        "sink.py",
        ("\"convergent\"", "\"certain\""),
        "choose one of",
    ),
    (
        "sink.py",
        ("def write(", "def writes("),
        "has no method write",
    ),
    // Only the engine fails, so the host reports this one.
    (
        "sink.py",
        (
            "import json",
            "import json, sys\nassert sys.platform != 'wasi'",
        ),
        "while it was loading: sink.py:",
    ),
];

const HTTP: &str = "import materialize:sink/http@0.1.0;";

const IN_C: &[Mistake] = &[
    (
        "src/sink.c",
        ("return patch();", "return patch()"),
        "src/sink.c:",
    ),
    (
        "src/sink.c",
        ("mz_result sink_open", "mz_result sink_opens"),
        "sink_open",
    ),
    (WORLD, (HTTP, ""), "materialize:sink/http@0.1.0"),
    (WORLD, ("http@0.1.0", "http@9.9.9"), "9.9.9"),
];

const IN_GO: &[Mistake] = &[
    ("main.go", ("func main() {}", "func main() {"), "main.go:"),
    ("main.go", (") Write(", ") Writes("), "missing method Write"),
    (WORLD, (HTTP, ""), "materialize:sink/http@0.1.0"),
    (WORLD, ("http@0.1.0", "http@9.9.9"), "9.9.9"),
];

/// Tests the optional exports and the error messages of a project that was created with `--full`.
pub(super) async fn check_full_interface(project: &Path, language: &str) {
    let mistakes = match language {
        "javascript" => IN_JAVASCRIPT,
        "typescript" => IN_TYPESCRIPT,
        "python" => IN_PYTHON,
        _ => return a_panic_is_logged(project).await,
    };
    verifies_and_retires(project).await;
    are_told(project, mistakes).await;
}

async fn a_panic_is_logged(project: &Path) {
    let source = project.join("src/lib.rs");
    let good = std::fs::read_to_string(&source).unwrap();
    let start = "let (http, store) = ";
    let panics = format!("assert!(next.is_empty(), \"no text\");\n{start}");
    std::fs::write(&source, edited(&good, start, &panics)).unwrap();
    let built = build(project).await;
    assert_eq!(built.code, Some(0), "{}", built.output);
    let mut run = Run::start(project, "my-sink").await;
    run.until("the panic", |_, output| {
        output.contains("src/lib.rs:") && output.contains("no text")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute: cargo xtask test --only slow"]
async fn slow_a_mistake_that_shows_only_at_run_time_is_found_by_test() {
    let project = new("unsafe-sink", "javascript --full").await;
    let source = project.join("src/sink.js");
    let good = std::fs::read_to_string(&source).unwrap();
    let compare = "if (found !== expected) throw conflict(found);";
    std::fs::write(&source, edited(&good, compare, "")).unwrap();
    let tested = attack(&project).await;
    std::fs::write(&source, good).unwrap();
    assert_eq!(tested.code, Some(1), "{}", tested.output);
    assert!(
        tested
            .output
            .contains("compare: replace the checkpoint only if"),
        "{}",
        tested.output
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_new_c_sink_builds_and_runs_and_mistakes_in_it_are_told() {
    are_told(&builds_and_runs("c").await, IN_C).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_new_go_sink_builds_and_runs_and_mistakes_in_it_are_told() {
    are_told(&builds_and_runs("go").await, IN_GO).await;
}

/// The page of such a project has the commands for Zig. They are used here as they are.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_sink_in_any_language_is_built_by_its_script() {
    let project = new("my-sink", "wit").await;
    let empty = build(&project).await;
    assert_eq!(empty.code, Some(2), "{}", empty.output);
    let says = "add the command that compiles the sink";
    assert!(empty.output.contains(says), "{}", empty.output);

    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    for file in ["mz_sink.h", "mz_sink.c", "mz_text.h", "mz_text.c"] {
        let sdk = root.join("guest-sdk/c").join(file);
        std::fs::copy(sdk, project.join("sdk").join(file)).unwrap();
    }
    std::fs::create_dir(project.join("src")).unwrap();
    let sink = root.join("sinks/examples/kv/zig/src/sink.zig");
    std::fs::copy(sink, project.join("src/sink.zig")).unwrap();
    let page = read(&project.join("README.md"));
    let commands = page.rsplit("```sh\n").next().unwrap();
    let (commands, _) = commands.split_once("```").unwrap();
    assert!(commands.starts_with("zig translate-c"), "{commands}");
    // The package for Python has another name than the program.
    let script = format!("set -eu\nzig() {{ python-zig \"$@\"; }}\n{commands}");
    std::fs::write(project.join("build.sh"), script).unwrap();
    let built = build(&project).await;
    assert_eq!(built.code, Some(0), "{}", built.output);
    writes_items(&project, "my-sink").await;
}

async fn builds_and_runs(language: &str) -> PathBuf {
    let project = new("my-sink", language).await;
    let built = build(&project).await;
    assert_eq!(built.code, Some(0), "{}", built.output);
    for says in ["my-sink", "materialize:sink/http", "granted: http://"] {
        assert!(built.output.contains(says), "{}", built.output);
    }
    writes_items(&project, "my-sink").await;
    let component = project.join("my-sink.wasm");
    let tested = attack(&component).await;
    assert_eq!(tested.code, Some(0), "{}", tested.output);
    super::builds::follows_its_sources(&project, language).await;
    project
}

/// Runs the test that a new project has, in a short form.
async fn attack(sink: &Path) -> Ended {
    let mut arguments = vec!["--calls", "5", "--random", "0", "--fail-fast"];
    if !e2e::is_full() {
        arguments.extend([
            "--only",
            "changes",
            "--only",
            "conflict",
            "--only",
            "all-types",
        ]);
    }
    let arguments: Vec<&OsStr> = arguments.into_iter().map(AsRef::as_ref).collect();
    let arguments = [&["test".as_ref(), sink.as_os_str()], &arguments[..]].concat();
    run(&arguments, sink.parent().unwrap()).await
}

async fn are_told(project: &Path, mistakes: &[Mistake]) {
    for (file, (from, to), says) in e2e::nested_share(mistakes) {
        let file = project.join(file);
        let good = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, edited(&good, from, to)).unwrap();
        let ended = build(project).await;
        std::fs::write(&file, good).unwrap();
        assert_eq!(ended.code, Some(2), "{to}: {}", ended.output);
        assert!(ended.output.contains(says), "{to}: {}", ended.output);
        for frames in ["Traceback", "    at ", "stack backtrace"] {
            assert!(!ended.output.contains(frames), "{to}: {}", ended.output);
        }
    }
}

async fn writes_items(project: &Path, name: &str) -> Run {
    let mut run = Run::start(project, name).await;
    run.until("the rows", |store, _| {
        let contents = store.contents(name).unwrap_or_default();
        let row = contents.values.get("items/[\"1\"]");
        row.is_some_and(|row| row.get() == r#"{"id":1,"name":"tea"}"#)
    })
    .await;
    run
}

async fn verifies_and_retires(project: &Path) {
    let Run {
        world,
        store,
        mut host,
    } = writes_items(project, "my-sink").await;
    let is_committed = || {
        let values = store.contents("my-sink").unwrap().values;
        !values["checkpoint"].get().contains(r#"frontier\":null"#)
    };
    host.until("a commit", async |_| is_committed()).await;
    host.kill_9().unwrap();
    let component = project.join("my-sink.wasm");
    let config = world.file("mz-wasm-sink.toml");
    for (command, says) in [("verify", "items"), ("retire --yes", "keys items/*")] {
        let mut arguments: Vec<_> = command.split(' ').map(OsStr::new).collect();
        arguments.extend([component.as_ref(), OsStr::new("--config"), config.as_ref()]);
        let output = run(&arguments, project).await.assert_clean();
        assert!(output.contains(says), "{output}");
    }
    assert!(store.contents("my-sink").unwrap().values.is_empty());
}

/// A sink that runs with its target.
struct Run {
    world: World,
    store: kv_sim::Server,
    host: Host,
}

impl Run {
    /// Runs the project's component with its own configuration, in which only the two addresses are
    /// changed.
    async fn start(project: &Path, name: &str) -> Self {
        let options = materialize_sim::Options::default();
        let world = World::simulated(options).await.unwrap();
        let create = "CREATE TABLE items (id int, name text) WITH (RETAIN HISTORY FOR '1h')";
        let insert = "INSERT INTO items VALUES (1, 'tea')";
        world.sql(&[create, insert]).await.unwrap();
        let store = kv_sim::Server::start(kv_sim::Options::default());
        let store = store.await.unwrap();

        let config = std::fs::read_to_string(project.join("mz-wasm-sink.toml")).unwrap();
        let config = format!("{config}[materialize]\nurl = \"{}\"\n", world.url());
        let config = edited(&config, "file = ", "# file = ");
        let config = config.replace("http://127.0.0.1:7070", &store.url());
        let file = world.config_file(&config).unwrap();
        let component = project.join(format!("{name}.wasm"));
        let host = Host::start_component(&component, &file).unwrap();
        Run { world, store, host }
    }

    /// Waits until this is true for the contents of the target and the output of the program.
    async fn until(&mut self, event: &str, is_true: impl Fn(&kv_sim::Server, &str) -> bool) {
        self.host
            .until(event, async |host| is_true(&self.store, &host.output()))
            .await;
    }
}

#[tokio::test]
#[ignore = "needs the test components and their compilers"]
async fn a_rust_sink_that_does_not_compile_is_told_with_its_place() {
    let project = new("broken-sink", "rust --full").await;
    let source = project.join("src/lib.rs");
    let good = std::fs::read_to_string(&source).unwrap();
    for (from, to, says) in [
        ("fn describe()", "fn describe(", "src/lib.rs:"),
        ("-> Description {", "-> u8 {", "src/lib.rs:"),
        ("use serde_json::json", "use missing::json", "missing"),
    ] {
        std::fs::write(&source, edited(&good, from, to)).unwrap();
        let ended = build(&project).await;
        assert_eq!(ended.code, Some(2), "{}", ended.output);
        let last = ended.error();
        let expected = "error[build]: cargo could not build the sink\n  help: see its output above";
        assert_eq!(last, expected, "{}", ended.output);
        assert!(ended.output.contains(says), "{}", ended.output);
    }
    assert!(!project.join("broken-sink.wasm").exists());
}

#[tokio::test]
#[ignore = "takes a minute: cargo xtask test --only slow"]
async fn slow_a_component_that_no_host_would_load_is_told_when_it_is_built() {
    let project = new("large-sink", "rust --full").await;
    std::fs::write(project.join("data"), vec![1; 70 << 20]).unwrap();
    let source = project.join("src/lib.rs");
    let good = std::fs::read_to_string(&source).unwrap();
    let with_data = "Description {\n        std::hint::black_box(include_bytes!(\"../data\"));";
    std::fs::write(&source, edited(&good, "Description {", with_data)).unwrap();
    let ended = build(&project).await;
    std::fs::remove_dir_all(&project).unwrap();
    let says = [
        "error[component-limit]",
        "`limits.component.size`",
        "raise it",
    ];
    ended.assert(2, &says);
}

#[tokio::test]
#[ignore = "needs the test components and their compilers"]
async fn what_cannot_become_a_project_or_a_component_is_told() {
    let folder = e2e::folder().unwrap();
    let folder = folder.path();
    std::fs::write(folder.join("notes"), "mine").unwrap();
    let used = folder.to_string_lossy();
    let cases: [(&[&str], &str); 7] = [
        (&["new", &used, "--lang", "rust"], "not empty"),
        (&["new", "a b", "--lang", "rust"], "\"a b\" is not a valid"),
        (&["new", "a", "--lang", "cobol"], "possible values: rust"),
        (&["new", "a", "--lang", "go", "--events"], "remove --events"),
        (
            &["new", "a", "--lang=rust", "--events", "--full"],
            "cannot be used with",
        ),
        (&["build", &used], "mz-wasm-sink new"),
        (&["build", "missing-folder"], "missing-folder"),
    ];
    for (arguments, says) in cases {
        let arguments: Vec<&OsStr> = arguments.iter().map(OsStr::new).collect();
        let ended = run(&arguments, folder).await;
        assert_eq!(ended.code, Some(2), "{}", ended.output);
        assert!(ended.output.contains(says), "{}", ended.output);
    }
}

/// The commands by which each project runs only its attack. The other tests need its packages.
const ATTACKS: [(&str, &str); 3] = [
    (
        "rust",
        "rustc --edition 2024 --test tests/attack.rs -o attack && ./attack",
    ),
    ("python", "python3 -m unittest tests/test_attack.py"),
    ("go", "go test -run TestTheSinkSurvivesEveryFault"),
];

#[tokio::test]
#[ignore = "needs the test components and their compilers"]
async fn the_usual_test_command_of_a_project_attacks_the_sink() {
    let folder = e2e::folder().unwrap();
    // It stands for the real program, which other tests start.
    let program = folder.path().join("mz-wasm-sink");
    std::fs::write(
        &program,
        "#!/bin/sh\necho \"$1 was asked for\"\nexit $CODE\n",
    )
    .unwrap();
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&program, executable).unwrap();
    let path = std::env::var("PATH").unwrap();
    let path = format!("{}:{path}", folder.path().display());
    for (language, command) in ATTACKS {
        let project = folder.path().join(format!("in-{language}"));
        let arguments = ["new".as_ref(), project.as_ref(), "--lang".as_ref()];
        let arguments = [&arguments[..], &[language.as_ref()]].concat();
        run(&arguments, folder.path()).await.assert_clean();
        for code in [0, 1] {
            let mut shell = std::process::Command::new("sh");
            let shell = shell.args(["-c", command]).current_dir(&project);
            let tested = shell
                .env("PATH", &path)
                .env("CODE", code.to_string())
                .output();
            let tested = tested.unwrap();
            let told = [tested.stdout, tested.stderr].concat();
            let told = String::from_utf8_lossy(&told);
            assert_eq!(tested.status.success(), code == 0, "{language}: {told}");
            assert!(
                code == 0 || told.contains("test was asked for"),
                "{language}: {told}"
            );
        }
    }
}
