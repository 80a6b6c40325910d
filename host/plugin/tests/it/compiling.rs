//! A compiler that is a process of its own, and what it may do to its parent.

use std::time::Duration;

use crate::support::{Guest, new_engine, save};
use mz_sink_sandbox::{Compiler, CompilerProcess, EngineOptions, LoadError, SinkComponent};

/// What comes of a sink when this shell script is the compiler. Its first argument is the memory
/// in bytes, its second the time in seconds.
fn compiled_by(script: &str) -> LoadError {
    compiled_within(Duration::from_secs(60), script)
}

fn compiled_within(timeout: Duration, script: &str) -> LoadError {
    let compiler = CompilerProcess {
        program: "/bin/sh".into(),
        arguments: ["-c", script, "compiler"].map(Into::into).into(),
        memory: 1 << 30,
        timeout,
        compiled_size: 1 << 20,
    };
    let engine = new_engine(EngineOptions {
        compiler: Compiler::Process(compiler),
        ..EngineOptions::default()
    });
    let dir = tempfile::tempdir().expect("a directory");
    let file = save(dir.path(), &Guest::default().build());
    SinkComponent::load(&engine.expect("an engine"), &file).expect_err("no compiler")
}

#[test]
fn one_that_takes_too_long_is_ended() {
    let dir = tempfile::tempdir().expect("a directory");
    let finished = dir.path().join("finished");
    // Short sleeps, because one that outlives the shell keeps its pipes open.
    let slow = format!(
        "i=0; while [ $i -lt 30 ]; do sleep 1; i=$((i + 1)); done; echo > '{}'",
        finished.display()
    );
    for script in [slow.as_str(), "kill -XCPU $$"] {
        let text = compiled_within(Duration::from_secs(1), script).to_string();
        assert!(
            text.contains("`limits.component.compile_timeout`"),
            "{text}"
        );
    }
    assert!(!finished.exists(), "the compiler was not killed");
}

#[test]
fn one_that_says_too_much_is_ended() {
    let text = compiled_by("exec cat /dev/zero").to_string();
    assert!(text.contains("`limits.component.compiled_size`"), "{text}");
}

#[test]
fn one_that_has_no_more_memory_is_told_from_one_that_fails() {
    let out_of_memory = "echo memory allocation of 7 bytes failed >&2; kill -ABRT $$";
    let text = compiled_by(out_of_memory).to_string();
    assert!(text.contains("`limits.component.compile_memory`"), "{text}");
    for script in ["kill -SEGV $$", "exit 101", "exit 1"] {
        let error = compiled_by(script);
        assert!(matches!(error, LoadError::Compiler { .. }), "{error}");
    }
}

#[test]
fn what_is_no_result_for_this_component_is_not_run() {
    for script in ["cat", "true", "head -c 1000 /dev/urandom"] {
        let error = compiled_by(script);
        assert!(matches!(error, LoadError::Compiler { .. }), "{error}");
    }
}

#[test]
fn it_gets_its_limits_and_no_secrets() {
    let script = "test $1 = 1073741824 && test $2 = 60 && test -z \"$HOME\" && \
                  printf 'as expected' && exit 3";
    let error = compiled_by(script);
    assert!(matches!(error, LoadError::Invalid { .. }), "{error}");
    assert!(error.to_string().ends_with("as expected"), "{error}");
}
