//! Whatever a guest does in any of its calls, the program ends with one clear line that contains no
//! secret, and commits nothing.

use e2e::{Ended, Host, PATIENCE, Table, World, edited, guest};
use tokio::task::JoinSet;

/// A call, what the guest does in it, and the expected text of the program.
type Case = (&'static str, &'static str, &'static str);

const JAVASCRIPT: &[Case] = &[
    ("open", "error", "something went wrong"),
    ("checkpoint", "error", "something went wrong"),
    ("write", "error", "something went wrong"),
    ("write", "mistake", "undefined"),
    ("write", "text", "no error, just a text"),
    ("write", "circular", "first"),
    ("write", "megabyte", "mmmm"),
    ("write", "placeholder", "{{secret:api_key}}"),
    ("write", "recursion", "recursion"),
    ("write", "rejection", "rejected"),
    ("write", "never-settled", "never"),
    ("write", "loop", "idle_timeout"),
    ("write", "memory", "memory"),
];

/// In `write`, the message of an exception may quote rows, so the error has only its type and place.
const PYTHON: &[Case] = &[
    ("open", "error", "something went wrong"),
    ("checkpoint", "error", "something went wrong"),
    ("write", "quote", "ValueError (in run, line"),
    ("open", "mistake", "NoneType"),
    ("open", "circular", "first"),
    ("open", "megabyte", "mmmm"),
    ("open", "placeholder", "{{secret:api_key}}"),
    ("write", "recursion", "recursion"),
    ("write", "exit", "SystemExit"),
    ("write", "file", "FileNotFoundError"),
    ("open", "folder", "No such file"),
    ("write", "socket", "a sink has no sockets"),
    ("write", "event-loop", "a sink has no sockets"),
    ("write", "thread", "a sink has no background threads"),
    ("write", "loop", "idle_timeout"),
    ("write", "memory", "memory"),
];

const C: &[Case] = &[
    ("open", "error", "something went wrong"),
    ("checkpoint", "error", "something went wrong"),
    ("write", "error", "something went wrong"),
    ("write", "placeholder", "{{secret:api_key}}"),
    ("write", "megabyte", "mmmm"),
    ("write", "columns", "columns: 1a1 in time"),
    ("write", "far", "out of bounds memory access"),
    ("write", "overrun", "out of bounds memory access"),
    ("write", "function", "wasm trap"),
    ("write", "division", "divide by zero"),
    ("write", "abort", "unreachable"),
    ("write", "exit", "unreachable"),
    ("write", "recursion", "out of bounds memory access"),
    ("write", "loop", "idle_timeout"),
    ("write", "memory", "memory"),
];

const GO: &[Case] = &[
    ("open", "error", "something went wrong"),
    ("checkpoint", "error", "something went wrong"),
    ("write", "error", "something went wrong"),
    ("open", "panic", "trouble.go:"),
    ("write", "mistake", "nil pointer dereference"),
    ("write", "index", "index out of range"),
    ("write", "megabyte", "mmmm"),
    ("write", "placeholder", "{{secret:api_key}}"),
    ("write", "columns", "columns: 1a1 true"),
    ("write", "busy", "busy: 98505000"),
    ("write", "deadlock", "all goroutines are asleep"),
    ("write", "goroutine", "from a goroutine"),
    ("write", "exit", "unreachable"),
    ("write", "file", "/etc/passwd"),
    ("write", "recursion", "memory"),
    ("write", "loop", "idle_timeout"),
    ("write", "memory", "memory"),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_javascript_sink_that_misbehaves_is_told() {
    each_is_told("trouble-javascript", JAVASCRIPT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_python_sink_that_misbehaves_is_told() {
    each_is_told("trouble-python", PYTHON).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_c_sink_that_misbehaves_is_told() {
    each_is_told("trouble-c", C).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_go_sink_that_misbehaves_is_told() {
    each_is_told("trouble-go", GO).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn an_error_in_close_does_not_undo_a_clean_end() {
    for component in ["trouble-javascript", "trouble-python", "trouble-go"] {
        let world = World::start().await.unwrap();
        let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
        let file = world.file("close.toml");
        let config = config(&world, component, &table, &("close", "error", ""));
        std::fs::write(&file, config).unwrap();
        let mut host = Host::start_component(&guest(component).unwrap(), &file).unwrap();
        host.until_logged("subscribing").await;
        host.terminate().unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(0), "{}", ended.output);
    }
}

async fn each_is_told(component: &'static str, cases: &'static [Case]) {
    let world = World::start().await.unwrap();
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let mut runs = JoinSet::new();
    for (index, case) in e2e::share(cases).enumerate() {
        let file = world.file(&format!("{index}.toml"));
        std::fs::write(&file, config(&world, component, &table, case)).unwrap();
        let component = guest(component).unwrap();
        runs.spawn(async move {
            let host = Host::start_component(&component, &file).unwrap();
            (case, host.end(PATIENCE).await.unwrap())
        });
        // A small machine can run three programs at the same time.
        if runs.len() == 3 {
            check(runs.join_next().await.unwrap().unwrap());
        }
    }
    runs.join_all().await.into_iter().for_each(check);
}

fn config(world: &World, component: &str, table: &Table, (call, trouble, _): &Case) -> String {
    let sink = format!("in = \"{call}\"\ntrouble = \"{trouble}\"\n");
    let component = guest(component).unwrap();
    let target = "http://127.0.0.1:1";
    let config = world.config_for(&component, table, target, &sink).unwrap();
    let config = edited(&config, "secrets.turbopuffer_api_key", "secrets.api_key");
    let config = edited(&config, "attempts = 10", "attempts = 1");
    // On a busy machine, the other cases could run into a short timeout too.
    let idle = if *trouble == "loop" { "2s" } else { "20s" };
    let limits = format!("[limits]\nidle_timeout = \"{idle}\"\nmemory = \"256MiB\"\n");
    edited(&config, "[limits]\n", &limits)
}

fn check(((call, trouble, says), ended): (&Case, Ended)) {
    let code = ended.code.unwrap_or_default();
    assert!(
        matches!(code, 1 | 3),
        "{trouble} in {call}: {}",
        ended.output
    );
    ended.assert(code, &[says, call]);
    assert!(!ended.output.contains("canary-row"), "{}", ended.output);
    assert!(ended.output.len() < 8 << 10, "{}", ended.output.len());
}
