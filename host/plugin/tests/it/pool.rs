//! Instances in places that are reserved for a whole process.

use mz_sink_core::batch::SinkError;
use mz_sink_sandbox::{Engine, EngineOptions, Limits, LoadError, SinkComponent};

use crate::support::{Guest, Rows, new_engine, view};

/// Fails if someone was in its memory before, and leaves something there.
const LEAVES_A_TRACE: Guest = Guest {
    describe: "",
    imports: "",
    open: "(i32.const 512)",
    checkpoint: "(i32.const 512)",
    write: "(if (i64.ne (i64.load (i32.const 60000)) (i64.const 0)) (then (unreachable)))
            (i64.store (i32.const 60000) (i64.const -1))
            (i32.const 512)",
};

fn engine(pool: u32) -> Engine {
    new_engine(EngineOptions {
        pool: Some(pool),
        ..EngineOptions::default()
    })
    .expect("an engine")
}

#[tokio::test]
async fn a_place_is_empty_for_the_next_instance() {
    let engine = engine(1);
    let other = Guest {
        checkpoint: "(i32.const 520)",
        ..LEAVES_A_TRACE
    };
    for guest in [LEAVES_A_TRACE, LEAVES_A_TRACE, other, LEAVES_A_TRACE] {
        let mut sink = guest.sink_in(&engine, Limits::default());
        sink.open(&[view()]).await.expect("open");
        let write = sink.write(Rows::of(&[1]), None, "next".to_owned());
        write.await.expect("the memory was not empty");
    }
}

#[tokio::test]
async fn an_instance_without_a_place_fails_until_another_ends() {
    let engine = engine(1);
    let mut first = LEAVES_A_TRACE.sink_in(&engine, Limits::default());
    let mut second = LEAVES_A_TRACE.sink_in(&engine, Limits::default());
    first.open(&[view()]).await.expect("open");
    let error = second.open(&[view()]).await.expect_err("no place");
    assert!(matches!(error, SinkError::Trapped(_)), "{error:?}");
    drop(first);
    second.open(&[view()]).await.expect("open");
}

#[tokio::test]
async fn identical_components_share_code_while_in_use_but_no_memory() {
    let engine = engine(2);
    let uncompiled = engine.without_compiler();
    let mut sinks =
        [&engine, &uncompiled].map(|engine| LEAVES_A_TRACE.sink_in(engine, Limits::default()));
    for sink in &mut sinks {
        sink.open(&[view()]).await.expect("open");
        let write = sink.write(Rows::of(&[1]), None, "next".to_owned());
        write.await.expect("the memory was not empty");
    }
    drop(sinks);
    let again = SinkComponent::from_bytes(&uncompiled, "a".as_ref(), LEAVES_A_TRACE.build(), None);
    assert!(matches!(again, Err(LoadError::NotCompiled)), "{again:?}");
}

#[test]
fn a_pool_that_the_address_space_cannot_hold_is_refused() {
    let options = EngineOptions {
        pool: Some(1_000_000),
        ..EngineOptions::default()
    };
    new_engine(options).expect_err("this takes 17 PiB");
}
