//! Subscriptions that outlast outages and the periods of scheduled views.

use std::time::Duration;

use e2e::World;
use futures::{StreamExt, TryStreamExt};
use materialize_sim::{Control, Failure, Logins};
use mz_sink_core::retry::RetryPolicy;
use mz_sink_subscribe::{Batch, Subscribe};

use super::in_time;
use super::library::{HOUR, create, insert, next, read_past};

fn impatient(view: &str) -> Subscribe {
    let policy = RetryPolicy {
        attempts: 1,
        min_backoff: Duration::from_millis(5),
        max_backoff: Duration::from_millis(20),
        ..RetryPolicy::default()
    };
    let request = Subscribe::views([view]).idle_interval(Duration::ZERO);
    request.retry_policy(policy)
}

/// Unlike `Control::stop`, this counts the attempts to connect.
fn stop(control: &Control) {
    let failure = Failure::new("57P03", "the database system is starting up");
    control.set_logins(Logins::Refused(failure));
    control.kill_connections();
}

/// Restarts the stopped server after many times more attempts than the policy allows.
async fn outlast_retries(control: &Control) {
    let before = control.logins();
    e2e::until("30 logins", async || control.logins() > before + 30).await;
    control.start();
}

#[tokio::test]
async fn an_outage_ends_a_subscription_unless_it_retries_forever() {
    let (world, control) = World::controlled().await.unwrap();
    create(&control, "t", HOUR);
    insert(&control, "t", 1, "a");
    let mut limited = impatient("t").start(world.url()).unwrap();
    next(&mut limited).await;
    stop(&control);
    for batches in [limited, impatient("t").start(world.url()).unwrap()] {
        let error = in_time(batches.try_collect::<Vec<_>>()).await.unwrap_err();
        assert_eq!(error.code(), "connection");
    }

    let mut batches = impatient("t").retry_forever().start(world.url()).unwrap();
    outlast_retries(&control).await;
    assert_eq!(next(&mut batches).await.changes().count(), 1);
    stop(&control);
    let time = insert(&control, "t", 2, "b");
    // A consumer that takes no batches would hold up the restart.
    let (parts, ()) = tokio::join!(read_past(&mut batches, time), outlast_retries(&control));
    assert_eq!(parts.iter().flat_map(Batch::replace).count(), 0);
    assert_eq!(parts.iter().flat_map(Batch::changes).count(), 2);
}

#[tokio::test]
async fn retrying_forever_hides_no_typo_or_wrong_password() {
    let (world, control) = World::controlled().await.unwrap();
    let error = async || {
        let mut batches = impatient("t").retry_forever().start(world.url()).unwrap();
        in_time(batches.next()).await.unwrap().unwrap_err()
    };
    assert_eq!(error().await.code(), "unknown-object");
    create(&control, "t", HOUR);
    control.set_password("another");
    let error = error().await;
    assert!(error.to_string().contains("password"), "{error}");
}

#[tokio::test]
async fn a_resumed_view_reports_progress_before_its_next_refresh() {
    let (world, control) = World::controlled().await.unwrap();
    create(&control, "t", HOUR);
    insert(&control, "t", 1, "a");
    let daily = "CREATE MATERIALIZED VIEW daily \
                 WITH (REFRESH AT CREATION, REFRESH EVERY '1 day') AS SELECT k, v FROM t";
    world.sql(&[daily]).await.unwrap();
    let request = Subscribe::views(["daily"]).idle_interval(Duration::ZERO);
    let mut batches = request.clone().start(world.url()).unwrap();
    let now = control.frontier("t").unwrap().unwrap();
    let last = read_past(&mut batches, now + 3_600_000)
        .await
        .pop()
        .unwrap();
    let resumed = next(&mut request.resume(last.token()).start(world.url()).unwrap()).await;
    assert_eq!(
        (resumed.replace().count(), resumed.changes().count()),
        (0, 0)
    );
    assert_eq!(resumed.frontier(), last.frontier());
}
