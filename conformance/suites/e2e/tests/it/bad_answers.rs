//! Whatever turbopuffer returns, the run continues or ends with the reason; it never hangs.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{CANARY, edited, refused, small_world};
use turbopuffer_sim::{Fault, FaultRule, Match};

/// After `skip` requests of the sink, the next `times` requests get the fault.
fn rule(fault: &Fault, skip: u64, times: u64) -> FaultRule {
    FaultRule {
        matches: Match::default(),
        skip,
        times,
        fault: fault.clone(),
    }
}

fn status(status: u16) -> Fault {
    Fault {
        status: Some(status),
        ..Fault::default()
    }
}

#[tokio::test]
#[ignore = "long-running"]
async fn an_answer_that_will_not_change_ends_the_run_at_once() {
    for skip in e2e::share(0..9) {
        for (fault, says) in [
            (
                status(401),
                ["401", "help: check the secret that holds the API key"],
            ),
            (status(403), ["403", "The API key needs the"]),
            (status(422), ["422", "fault injected"]),
        ] {
            let (world, _, config) = small_world().await.unwrap();
            world.turbopuffer.add_faults([rule(&fault, skip, u64::MAX)]);
            let says = ["error[sink-permanent]", says[0], says[1]];
            refused(&world, &config, 1, &says).await;
            let faulted = world
                .turbopuffer
                .requests()
                .into_iter()
                .filter(|r| r.faulted);
            let mut counts = std::collections::HashMap::new();
            for request in faulted {
                *counts.entry((request.method, request.path)).or_insert(0) += 1;
            }
            // Rejected rows are followed by the schema alone and by a probe, whose error is shown.
            let expected = if (skip, fault.status) == (6, Some(422)) {
                3
            } else {
                1
            };
            assert_eq!(
                counts.values().max(),
                Some(&expected),
                "a request was tried again"
            );
        }
    }
}

#[tokio::test]
async fn a_date_to_retry_after_is_understood_and_the_log_tells_when_it_is_too_far_away() {
    for code in [429, 503] {
        let (world, _, config) = small_world().await.unwrap();
        let fault = Fault {
            retry_after_s: Some(2 * 24 * 3600),
            retry_after_date: true,
            ..status(code)
        };
        world.turbopuffer.add_faults([rule(&fault, 0, 1)]);
        let mut host = world.host_with(&config).unwrap();
        host.until_logged("trying again").await;
        let output = host.output();
        assert!(output.contains("which is too long"), "{output}");
        assert!(output.contains("wait=1h"), "{output}");
    }
}

#[tokio::test]
async fn a_wrong_api_key_is_told_without_showing_it() {
    let (world, _, config) = small_world().await.unwrap();
    let file = world.file("key");
    std::fs::write(&file, CANARY).unwrap();
    let from = "env = \"TURBOPUFFER_API_KEY\"";
    let wrong = edited(&config, from, &format!("file = \"{}\"", file.display()));
    refused(
        &world,
        &wrong,
        1,
        &["401", "help: check the secret that holds the API key"],
    )
    .await;
}

/// Only a hang gets the short timeout. On a busy machine, it would also expire for other requests,
/// and use up an attempt or replace the expected error.
fn with_timeout(config: &str, fault: &Fault, short: &str) -> String {
    let timeout = if fault.hang { short } else { "60s" };
    let line = format!("http_timeout = \"{timeout}\"");
    edited(config, "http_timeout = \"10s\"", &line)
}

/// Faults without a usable response, and the expected error for each.
fn no_answers() -> [(Fault, &'static str); 3] {
    let fault = Fault::default;
    [
        (
            Fault {
                garbage: true,
                ..fault()
            },
            "the response is not in turbopuffer's format",
        ),
        (
            Fault {
                hang: true,
                ..fault()
            },
            "got no response",
        ),
        (
            Fault {
                reset: true,
                ..fault()
            },
            "got no response",
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn trouble_that_passes_is_waited_out() {
    let throttled = Fault {
        retry_after_s: Some(1),
        ..status(429)
    };
    let faults = [throttled, status(500), status(503)];
    let faults = faults
        .into_iter()
        .chain(no_answers().map(|(fault, _)| fault));
    let mut running = Vec::new();
    for fault in faults {
        for skip in e2e::every(2, [0, 3, 4, 6]) {
            let fault = fault.clone();
            running.push(tokio::spawn(async move {
                let (world, table, config) = small_world().await.unwrap();
                let config = with_timeout(&config, &fault, "5s");
                world.turbopuffer.add_faults([rule(&fault, skip, 2)]);
                let mut host = world.host_with(&config).unwrap();
                world.faulted(2, &mut host).await.unwrap();
                world.caught_up(&table, &mut host).await.unwrap();
            }));
        }
    }
    for case in running {
        case.await.unwrap();
    }
}

#[tokio::test]
async fn a_target_that_nobody_listens_for_is_named() {
    let (world, _, config) = small_world().await.unwrap();
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = format!("http://{}", nobody.local_addr().unwrap());
    drop(nobody);
    let config = config.replace(&world.turbopuffer.url(), &closed);
    refused(
        &world,
        &config,
        3,
        &["error[sink-retryable]", "could not be sent"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn trouble_that_stays_ends_the_run_when_the_retries_are_spent() {
    let statuses = [(status(500), "500"), (status(429), "429")];
    let cases: Vec<_> = statuses.into_iter().chain(no_answers()).collect();
    // The requests that get the fault: reading the control document, creating it, creating the
    // namespace, loading rows, and switching readers to them.
    let mut running = Vec::new();
    for skip in e2e::share([0, 1, 3, 4, 6]) {
        for (fault, says) in cases.clone() {
            running.push(tokio::spawn(async move {
                let (world, _, config) = small_world().await.unwrap();
                let config = with_timeout(&config, &fault, "1s");
                world.turbopuffer.add_faults([rule(&fault, skip, u64::MAX)]);
                refused(&world, &config, 3, &["error[sink-", says]).await;
            }));
        }
    }
    for case in running {
        case.await.unwrap();
    }
}
