//! What a guest cannot do, however it goes about it.

use std::time::Duration;

use crate::support::{Guest, Rows, view};
use mz_sink_core::batch::SinkError;
use mz_sink_sandbox::{Limit, Limits};

/// What comes of a write with a short idle time; panics when the guest is not stopped.
async fn write(body: &'static str) -> SinkError {
    stopped(Guest {
        write: body,
        ..Guest::default()
    })
    .await
}

async fn stopped(guest: Guest<'_>) -> SinkError {
    let mut sink = guest.sink(Limits {
        idle_timeout: Duration::from_millis(100),
        ..Limits::default()
    });
    sink.open(&[view()]).await.expect("open");
    let write = sink.write(Rows::of(&[1]), None, "next".to_owned());
    tokio::time::timeout(Duration::from_secs(20), write)
        .await
        .expect("the guest runs for ever")
        .expect_err("the guest was not stopped")
}

fn is_without_progress(error: SinkError) {
    match error {
        SinkError::Trapped(failure) => assert_eq!(failure.code, "idle-timeout"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn asking_again_at_the_end_of_the_rows_is_no_progress() {
    is_without_progress(
        write(
            "(loop $a (call $next (local.get $batch) (i32.const 100) (i32.const 768)) (br $a))
             (unreachable)",
        )
        .await,
    );
}

#[tokio::test]
async fn reading_the_same_rows_for_ever_is_no_progress() {
    is_without_progress(
        write(
            "(loop $a
               (call $next_json (local.get $batch) (i32.const 100) (i32.const 768))
               (call $rewind (local.get $batch))
               (global.set $heap (i32.const 4096))
               (br $a))
             (unreachable)",
        )
        .await,
    );
}

#[tokio::test]
async fn refusing_one_row_for_ever_is_no_progress() {
    is_without_progress(
        write(
            "(loop $a
               (call $reject (local.get $batch) (i64.const 0)
                 (i32.const 96) (i32.const 4) (i32.const 32) (i32.const 5) (i32.const 768))
               (br $a))
             (unreachable)",
        )
        .await,
    );
}

#[tokio::test]
async fn refusing_rows_that_are_not_there_is_no_progress() {
    is_without_progress(
        write(
            "(local $row i64)
             (loop $a
               (local.set $row (i64.add (local.get $row) (i64.const 1)))
               (call $reject (local.get $batch) (local.get $row)
                 (i32.const 96) (i32.const 4) (i32.const 32) (i32.const 5) (i32.const 768))
               (global.set $heap (i32.const 4096))
               (br $a))
             (unreachable)",
        )
        .await,
    );
}

#[tokio::test]
async fn asking_what_the_batch_is_again_is_no_progress() {
    is_without_progress(
        write(
            "(loop $a
               (call $info (local.get $batch) (i32.const 768))
               (global.set $heap (i32.const 4096))
               (br $a))
             (unreachable)",
        )
        .await,
    );
}

/// Calls of the host that cost next to nothing each.
const STORMS: [&str; 3] = [
    "(loop $a
       (call $emit (i32.const 0) (i32.const 96) (i32.const 4) (i32.const 0) (i32.const 0))
       (br $a))
     (unreachable)",
    "(loop $a (drop (call $now)) (drop (call $monotonic)) (br $a)) (unreachable)",
    "(loop $a
       (call $random (i32.const 1) (i32.const 768))
       (global.set $heap (i32.const 4096))
       (br $a))
     (unreachable)",
];

#[tokio::test]
async fn log_lines_clocks_and_random_bytes_are_no_progress() {
    for body in STORMS {
        is_without_progress(write(body).await);
    }
}

#[tokio::test]
async fn a_storm_of_cheap_calls_is_counted_as_computing() {
    for write in STORMS {
        let guest = Guest {
            write,
            ..Guest::default()
        };
        let mut sink = guest.sink(Limits {
            cpu_timeout: Duration::from_millis(100),
            ..Limits::default()
        });
        sink.open(&[view()]).await.expect("open");
        match sink.write(Rows::of(&[1]), None, "next".to_owned()).await {
            Err(SinkError::Trapped(failure)) => assert_eq!(failure.code, "cpu-timeout"),
            other => panic!("{other:?}"),
        }
        let most = sink.usage().most(Limit::Cpu);
        assert!((100..1000).contains(&most), "{most} ms of 100");
    }
}

/// What comes of `write` when the host may hold 2 MiB for the guest.
async fn in_little_memory(write: &'static str) -> SinkError {
    let guest = Guest {
        write,
        ..Guest::default()
    };
    let mut sink = guest.sink(Limits {
        host_memory: 2 << 20,
        ..Limits::default()
    });
    sink.open(&[view()]).await.expect("open");
    let written = sink.write(Rows::of(&[1]), None, "next".to_owned()).await;
    written.expect_err("the host took it")
}

#[tokio::test]
async fn texts_that_would_fill_the_host_do_not_reach_it() {
    for write in [
        // One of 4 MiB.
        "(drop (memory.grow (i32.const 64)))
         (call $emit (i32.const 2) (i32.const 0) (i32.const 0x400000) (i32.const 0) (i32.const 0))
         (i32.const 512)",
        // 1,000 fields whose names are the same 64,000 bytes.
        "(local $at i32)
         (drop (memory.grow (i32.const 2)))
         (local.set $at (i32.const 65536))
         (loop $more
           (i32.store (local.get $at) (i32.const 0))
           (i32.store offset=4 (local.get $at) (i32.const 64000))
           (i32.store offset=8 (local.get $at) (i32.const 0))
           (i32.store offset=12 (local.get $at) (i32.const 0))
           (local.set $at (i32.add (local.get $at) (i32.const 16)))
           (br_if $more (i32.lt_u (local.get $at) (i32.const 81536))))
         (call $emit (i32.const 2) (i32.const 96) (i32.const 4) (i32.const 65536) (i32.const 1000))
         (i32.const 512)",
    ] {
        match in_little_memory(write).await {
            SinkError::Limit(failure) => {
                assert_eq!(failure.code, "http-request");
                assert!(
                    failure.message.to_string().contains("limits.host_memory"),
                    "{failure:?}"
                );
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_call_has_an_end_of_its_own() {
    let guest = Guest {
        write: "(loop $a (br $a)) (unreachable)",
        ..Guest::default()
    };
    let mut sink = guest.sink(Limits {
        call_timeout: Duration::from_millis(100),
        ..Limits::default()
    });
    sink.open(&[view()]).await.expect("open");
    match sink.write(Rows::of(&[1]), None, "next".to_owned()).await {
        Err(SinkError::Trapped(failure)) => assert_eq!(failure.code, "call-timeout"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn requests_that_are_not_granted_are_no_progress() {
    let guest = Guest {
        imports: r#"(import "materialize:sink/http@0.1.0" "send" (func $send
          (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
        (data (i32.const 128) "GET")
        (data (i32.const 144) "http://localhost/")"#,
        write: "(loop $a
               (call $send (i32.const 128) (i32.const 3) (i32.const 144) (i32.const 17)
                 (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
                 (i32.const 0) (i32.const 0) (i32.const 768))
               (global.set $heap (i32.const 4096))
               (br $a))
             (unreachable)",
        ..Guest::default()
    };
    is_without_progress(stopped(guest).await);
}

/// Leaves 640 as the address of `Ok(some(text))` with a text of 70,000 bytes.
const LARGE: &str = "(drop (memory.grow (i32.const 2)))
    (i32.store8 (i32.const 640) (i32.const 0)) (i32.store8 (i32.const 644) (i32.const 1))
    (i32.store (i32.const 648) (i32.const 4096)) (i32.store (i32.const 652) (i32.const 70000))
    (i32.const 640)";

fn breaks_the_contract<T: std::fmt::Debug>(result: Result<T, SinkError>) {
    match result {
        Err(SinkError::Permanent(failure)) => {
            assert_eq!(failure.code, "contract");
            assert!(
                failure.message.to_string().contains("65536"),
                "{}",
                failure.message
            );
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_checkpoint_larger_than_the_contract_allows_is_not_handed_on() {
    let guest = Guest {
        checkpoint: LARGE,
        ..Guest::default()
    };
    let mut sink = guest.sink(Limits::default());
    sink.open(&[view()]).await.expect("open");
    breaks_the_contract(sink.checkpoint().await);
}

#[tokio::test]
async fn nor_is_one_found_at_open() {
    let guest = Guest {
        open: LARGE,
        ..Guest::default()
    };
    breaks_the_contract(guest.sink(Limits::default()).open(&[view()]).await);
}

#[tokio::test]
async fn nor_is_one_found_in_a_conflict() {
    let guest = Guest {
        // Err(conflict(some(text))) with a text of 70,000 bytes.
        write: "(drop (memory.grow (i32.const 2)))
          (i32.store8 (i32.const 640) (i32.const 1)) (i32.store8 (i32.const 644) (i32.const 3))
          (i32.store8 (i32.const 648) (i32.const 1))
          (i32.store (i32.const 652) (i32.const 4096)) (i32.store (i32.const 656) (i32.const 70000))
          (i32.const 640)",
        ..Guest::default()
    };
    let mut sink = guest.sink(Limits::default());
    sink.open(&[view()]).await.expect("open");
    breaks_the_contract(sink.write(Rows::of(&[1]), None, "next".to_owned()).await);
}
