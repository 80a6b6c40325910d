//! Engines with an attached script.

use std::path::Path;
use std::time::Duration;

use mz_sink_core::batch::SinkError;
use mz_sink_sandbox::{Engine, EngineOptions, Limits, LoadError, SinkComponent};

use crate::support::{Guest, OK, new_engine, view, wit};

const WORLD: &str = "package materialize:sink@0.1.0;
    world engine { include http-plugin; import materialize:script/source@0.1.0; }
    package materialize:script@0.1.0 {
        interface source { read: func() -> list<u8>; fail: func(reason: string); }
    }";

/// An engine whose `open` passes its script to `then`.
fn engine_with(then: &str) -> Vec<u8> {
    let open = format!(
        "(call $read (i32.const 768)) (i32.load (i32.const 768)) (i32.load (i32.const 772)) {then}"
    );
    engine(&open, "")
}

fn engine(open: &str, describe: &str) -> Vec<u8> {
    let guest = Guest {
        imports: r#"(import "materialize:script/source@0.1.0" "read" (func $read (param i32)))
            (import "materialize:sink/clock@0.1.0" "sleep" (func $sleep (param i32)))
            (import "materialize:script/source@0.1.0" "fail" (func $fail (param i32 i32)))"#,
        open,
        describe,
        ..Guest::default()
    };
    let mut files = wit();
    files.push(("engine.wit".into(), WORLD.into()));
    guest.build_for("engine", &files)
}

fn attach(engine: &[u8], script: &str) -> Vec<u8> {
    let content = [b"\x0emz-sink-script", script.as_bytes()].concat();
    [engine, &[0, content.len() as u8], &content].concat()
}

fn load(engine: &Engine, bytes: &[u8], pinned: Option<&str>) -> Result<SinkComponent, LoadError> {
    SinkComponent::from_bytes(engine, Path::new("sink.wasm"), bytes.to_vec(), pinned)
}

async fn open_error(engine: &Engine, bytes: &[u8]) -> SinkError {
    let mut sink = Guest::load(bytes, engine, Limits::default());
    sink.open(&[view()]).await.expect_err("it never opens")
}

#[tokio::test]
async fn scripts_share_the_code_of_their_engine_and_nothing_else() {
    let cache = tempfile::tempdir().expect("a directory");
    let options = EngineOptions {
        cache_dir: Some(cache.path().into()),
        pool: Some(2),
        ..EngineOptions::default()
    };
    let host = new_engine(options).expect("an engine");
    let echo = engine_with("(call $echo)");
    let first = load(&host, &attach(&echo, "one"), None).expect("a sink");
    let uncompiled = host.without_compiler();
    for script in ["two", "one"] {
        match open_error(&uncompiled, &attach(&echo, script)).await {
            SinkError::Permanent(failure) => assert_eq!(failure.message.to_string(), script),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(cache.path().read_dir().expect("entries").count(), 1);

    let changed = attach(&engine_with("(nop) (call $echo)"), "one");
    let refused = load(&uncompiled, &changed, None);
    assert!(
        matches!(refused, Err(LoadError::NotCompiled)),
        "{refused:?}"
    );
    let refused = load(&host, &attach(&echo, "two"), Some(first.digest()));
    assert!(
        matches!(refused, Err(LoadError::Digest { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn an_engine_needs_exactly_one_script_and_reports_why_it_cannot_load_it() {
    let host = new_engine(EngineOptions::default()).expect("an engine");
    let failing = engine_with("(call $fail) (unreachable)");
    let whole = attach(&failing, "sink.py:3: KeyError");
    for bytes in [failing, attach(&whole, "another")] {
        let error = load(&host, &bytes, None).expect_err("refused").to_string();
        assert!(error.contains("do not strip it"), "{error}");
    }
    let error = format!("{:?}", open_error(&host, &whole).await);
    assert!(error.contains("loading: sink.py:3: KeyError"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn loading_a_script_may_take_longer_than_the_idle_timeout_but_not_for_ever() {
    let host = new_engine(EngineOptions::default()).expect("an engine");
    let limits = Limits {
        idle_timeout: Duration::from_secs(2),
        ..Limits::default()
    };
    let sleep = |seconds| "(call $sleep (i32.const 1000))".repeat(seconds);
    for (loading, opening, opens) in [(10, 1, true), (10, 3, false), (70, 1, false)] {
        let load_once = format!(
            "(if (i32.eqz (global.get $kept)) (then {})) (global.set $kept (i32.const 1))",
            sleep(loading)
        );
        let engine = engine(&format!("{load_once} {} {OK}", sleep(opening)), &load_once);
        let mut sink = Guest::load(&attach(&engine, "script"), &host, limits);
        let result = format!("{:?}", sink.open(&[view()]).await);
        let expected = if opens { "Ok(None)" } else { "idle_timeout" };
        assert!(result.contains(expected), "{loading}, {opening}: {result}");
    }
}
