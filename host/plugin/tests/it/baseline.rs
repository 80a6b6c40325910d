//! The baseline compiler of `test` and `dev`.

use std::path::Path;
use std::time::Duration;

use mz_sink_core::batch::SinkError;
use mz_sink_sandbox::{EngineOptions, Limits, SinkComponent};

use crate::support::{Guest, Rows, new_engine, view};

/// Runs an endless `write` of a large component, and returns whether its code was optimised.
async fn is_optimised(guest: Guest<'_>) -> bool {
    let cache = tempfile::tempdir().expect("a directory");
    let options = EngineOptions {
        cache_dir: Some(cache.path().into()),
        ..EngineOptions::default()
    };
    let engine = new_engine(options).expect("an engine");
    // A custom section of 2 MiB, with an empty name.
    let bytes = [
        guest.build(),
        vec![0, 0x80, 0x80, 0x80, 1],
        vec![0; 2 << 20],
    ]
    .concat();
    let limits = Limits {
        cpu_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let mut sink = Guest::load(&bytes, &engine.clone().with_baseline_compiler(), limits);
    sink.open(&[view()]).await.expect("open");
    match sink.write(Rows::of(&[1]), None, "next".into()).await {
        Err(SinkError::Trapped(failure)) => assert_eq!(failure.code, "cpu-timeout"),
        other => panic!("{other:?}"),
    }
    assert_eq!(cache.path().read_dir().expect("entries").count(), 1);
    SinkComponent::from_bytes(&engine.without_compiler(), Path::new("guest"), bytes, None).is_ok()
}

#[tokio::test]
async fn baseline_code_is_interrupted_and_other_engines_never_run_it() {
    let guest = Guest {
        write: "(loop $again (br $again)) (unreachable)",
        ..Guest::default()
    };
    assert!(!is_optimised(guest).await);
}

#[tokio::test]
async fn a_component_with_tail_calls_falls_back_to_the_optimising_compiler() {
    let guest = Guest {
        imports: "(func $again (result i32) (return_call $again))",
        write: "(call $again)",
        ..Guest::default()
    };
    assert!(is_optimised(guest).await);
}
