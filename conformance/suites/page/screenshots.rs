//! The pictures of the page in the manual. With `UPDATE_DOCS=1`, the test renews them.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use mz_sink_admin::health::DeadLetterCount;
use mz_sink_admin::{Access, Admin, Fleet, RecentLog, Record, Scope, SinkInfo, Token, serve_tcp};
use mz_sink_core::batch::{Failure, SinkError};
use mz_sink_core::release::Start;
use mz_sink_core::session::{Notice, SessionError};
use mz_sink_health::Activity;

use crate::{Hostile, TOKEN};

/// The charts show real time, so the sinks run this long before the manual's pictures are taken.
const CHART_SECONDS: u64 = 120;

/// How long before the pictures one sink begins to fail, and another one is paused.
const OUTAGE_SECONDS: u64 = 70;

/// The name, component, guarantee and target of each sink.
#[rustfmt::skip]
const SINKS: [[&str; 4]; 6] = [
    ["invoices", "webhook", "at-least-once", "https://billing.example.com"],
    ["refunds", "postgres", "transactional", "the table refunds"],
    ["search", "opensearch", "convergent", "the index products"],
    ["customers", "redis", "convergent", "the keys customer:*"],
    ["orders", "postgres", "transactional", "the table orders"],
    ["shipments", "sqs", "at-least-once", "the queue shipments.fifo"],
];

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

fn started([name, component, guarantee, target]: [&str; 4]) -> Arc<Record> {
    let record = Record::new(format!("acme/{name}").parse().unwrap(), name.into(), false);
    let object = format!("materialize.public.{name}");
    let about = SinkInfo {
        component: format!("{component} {}", env!("CARGO_PKG_VERSION")),
        guarantee: guarantee.into(),
        objects: vec![object.clone()],
        ..SinkInfo::default()
    };
    record.works(about, Arc::default());
    record.rollout_started(0);
    record.set_target(target.into());
    let letters = if name == "refunds" { 2 } else { 0 };
    record.set_dead_letters(DeadLetterCount {
        stored: letters,
        undelivered: letters,
    });
    let start = if name == "search" {
        Start::Snapshot
    } else {
        let committed = now_ms() - 1000 * CHART_SECONDS;
        record.progress.set(Some(committed), None, 0, 0);
        Start::Resume(committed)
    };
    record.progress.told(&Notice::Subscribing { object, start });
    record
}

/// Reports what a sink's worker would report in this second.
fn advance(record: &Record, second: u64, is_outage: bool) {
    let progress = &record.progress;
    let name = record.name.sink.as_str();
    match name {
        "search" => progress.set_loading(Some((5000 * second, 2_000_000))),
        "customers" if is_outage => record.is(Activity::Paused),
        "invoices" if is_outage => progress.told(&Notice::Retrying {
            error: SessionError::of_sink(
                "write",
                SinkError::Retryable(Failure {
                    code: "http-503".into(),
                    message: "the endpoint responded with 503".into(),
                    retry_after_ms: None,
                }),
            ),
            wait: Duration::from_secs(2),
            failures: 1,
            is_first: false,
        }),
        _ => {
            let frontier = now_ms();
            progress.set(Some(frontier), Some(frontier), 0, 0);
            progress.told(&Notice::Committed {
                rows: 4 * name.len() as u64 + second * second % 23,
                bytes: 0,
                frontier,
            });
            progress.told(&Notice::Margin {
                object: format!("materialize.public.{name}"),
                margin_ms: 3_600_000,
                is_low: false,
            });
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node and Chromium"]
async fn the_pictures_show_healthy_snapshotting_paused_and_stuck_sinks() {
    let (folder, seconds) = match std::env::var_os("UPDATE_DOCS") {
        Some(_) => (
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../../host/docs"),
            CHART_SECONDS,
        ),
        None => (env!("CARGO_TARGET_TMPDIR"), 0),
    };
    let fleet = Fleet::default();
    let records = SINKS.map(started);
    records.iter().for_each(|record| fleet.add(record.clone()));
    let mut clock = tokio::time::interval(Duration::from_secs(1));
    let mut second = 0;
    let mut play_a_second = async || {
        clock.tick().await;
        for record in &records {
            advance(record, second, second + OUTAGE_SECONDS >= seconds);
        }
        second += 1;
    };
    play_a_second().await;

    let access = Access::default();
    access.set(vec![Token::new("ops", Scope::Operator, TOKEN).unwrap()]);
    let log = RecentLog::default();
    let admin = Admin::new(fleet, access, log, Vec::new(), Arc::new(Hostile));
    let server = serve_tcp(admin, "127.0.0.1:0".parse().unwrap());
    let server = server.await.unwrap();
    for _ in 0..seconds {
        play_a_second().await;
    }
    let arguments = [server.address.as_str(), TOKEN, folder];
    let mut browsing = std::pin::pin!(crate::browse("screenshots.mjs", &arguments));
    let states = loop {
        tokio::select! {
            states = &mut browsing => break states,
            () = play_a_second() => {}
        }
    };
    assert_eq!(
        states.trim(),
        "stuck degraded behind paused running running"
    );
}
