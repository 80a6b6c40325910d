//! With `snapshot = "ignore"`, an added view loses no change that follows its omitted snapshot.

use std::fs;

use e2e::{Host, PATIENCE};
use materialize_sim::Failure;

use super::Site;

const BLUE: &str = "{ object = 'data.blue', key = 'k' }";
const GREEN: &str = "{ object = 'data.green', key = 'k' }";
const ORDERS: &str = "{ object = 'public.orders', key = 'k' }";
const RETAINED: &str = "{ object = 'public.orders_v2', key = 'k' }";
const IGNORE: &str = "snapshot = 'ignore'";

impl Site {
    /// Creates `orders_v2`, which has the rows of `table` and keeps their history.
    async fn retain(&self, table: &str) {
        let create = format!(
            "CREATE MATERIALIZED VIEW public.orders_v2 WITH (RETAIN HISTORY FOR '1h') \
             AS SELECT k, v FROM {table}"
        );
        self.sql(&[&create]).await;
    }

    /// Starts a worker whose omitted snapshot of `object` stalls, and waits until it has recorded that.
    async fn stall_omission(&self, object: &str) -> Host {
        self.control.stall_stream(object, true).unwrap();
        let mut host = self.start("run");
        host.until("the timestamp of the snapshot", async |_| {
            let shown = self.command("checkpoint export", 0).await;
            shown.contains("omitted_at")
        })
        .await;
        host
    }

    fn configure_views(&self, views: &[&str], source: &str, sink: &str) {
        self.configure_notifier(&format!("views = [{}]{source}", views.join(", ")), sink);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_kill_before_the_other_views_changes_are_delivered_loses_no_change_of_an_added_view() {
    for format in ["plain", "before-after"] {
        let sink = format!("{IGNORE}\nevent_format = '{format}'");
        let mut site = Site::new().await;
        site.configure_views(&[BLUE], "", &sink);
        for command in ["check", "run --once"] {
            assert!(
                site.command(command, 0)
                    .await
                    .contains("omits the snapshot")
            );
        }
        site.sql(&["INSERT INTO data.blue VALUES (7, 'bad')"]).await;
        site.configure_views(&[BLUE, GREEN], "", &sink);
        let announcement = "omits its snapshot, and sends the changes that follow it";
        assert!(site.command("check", 0).await.contains(announcement));

        let refused = site.refuse_bad(503);
        let mut host = site.start("run");
        host.until_logged(announcement).await;
        host.until("a refusal", async |_| !refused.lock().unwrap().is_empty())
            .await;
        site.sql(&[
            "INSERT INTO data.green VALUES (8, 'h')",
            "DELETE FROM data.green WHERE k = 6",
        ])
        .await;
        host.kill_9().unwrap();
        site.receiver.refuse(|_| None);
        let green = "materialize.data.green";
        site.world.lose_history(green).await.unwrap();
        assert_eq!(site.keys_of_run().await, [6, 7, 8], "{format}");
        assert_eq!(site.keys_of_run().await, [0; 0]);
    }
}

/// The view is newer than the last commit, and this sink has no ledger.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_without_the_history_resumes_from_its_omitted_snapshot_after_a_kill() {
    const STOP: &str = ", on_history_loss = 'stop'";
    let mut site = Site::with_stock_flags(false).await;
    site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
        .await;
    site.configure_views(&[ORDERS], STOP, IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["INSERT INTO data.blue VALUES (7, 'bad')"]).await;
    site.retain("data.green").await;
    site.configure_views(&[ORDERS, RETAINED], STOP, IGNORE);
    assert!(site.command("check", 0).await.contains("that follow it"));

    let refused = site.refuse_bad(503);
    let mut host = site.start("run");
    host.until("a refusal", async |_| !refused.lock().unwrap().is_empty())
        .await;
    site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
    host.kill_9().unwrap();
    site.receiver.refuse(|_| None);
    site.command("check", 0).await;
    site.command("run --once", 0).await;
    assert_eq!(site.new_events(), [(7, false), (8, false)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_that_has_the_history_starts_at_the_last_commit() {
    for (views, expected) in [
        (&[GREEN, RETAINED][..], &[2, 7][..]),
        (&[GREEN, BLUE, RETAINED], &[2, 2, 7, 7]),
    ] {
        let mut site = Site::with_stock_flags(false).await;
        site.retain("data.blue").await;
        site.configure_views(&[GREEN, BLUE], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.sql(&[
            "INSERT INTO data.blue VALUES (7, 'g')",
            "DELETE FROM data.blue WHERE k = 2",
        ])
        .await;
        let blue = "materialize.data.blue";
        site.world.lose_history(blue).await.unwrap();
        site.configure_views(views, "", IGNORE);
        let checked = site.command("check", 0).await;
        assert!(
            checked.contains("its changes since the last commit"),
            "{checked}"
        );
        assert_eq!(site.keys_of_run().await, expected);
        assert_eq!(site.keys_of_run().await, [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_replacement_without_the_history_stops_until_its_snapshot_is_sent_or_it_is_added_separately()
 {
    for (views, sink, expected) in [
        (
            &[ORDERS, GREEN][..],
            "snapshot = 'send'",
            &[1, 2, 4, 5, 6][..],
        ),
        (&[ORDERS], IGNORE, &[]),
        (&[ORDERS, BLUE, GREEN], IGNORE, &[]),
    ] {
        let mut site = Site::new().await;
        site.configure_views(&[ORDERS, BLUE], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.configure_views(&[ORDERS, GREEN], "", IGNORE);
        for command in ["check", "run --once"] {
            let output = site.command(command, 1).await;
            assert!(
                output.contains("takes the place of a removed view"),
                "{output}"
            );
        }
        site.configure_views(views, "", sink);
        assert_eq!(site.keys_of_run().await, expected);
        site.configure_views(&[ORDERS, GREEN], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
        assert_eq!(site.keys_of_run().await, [8]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_is_removed_only_once_it_has_reached_the_start_of_an_added_one() {
    for sends_all_rows in [false, true] {
        let mut site = Site::new().await;
        site.configure_views(&[BLUE], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.sql(&["INSERT INTO data.blue VALUES (7, 'bad')"]).await;
        site.configure_views(&[BLUE, ORDERS], "", IGNORE);
        site.receiver.refuse(|_| Some(401));
        site.command("run --once", 1).await;
        site.receiver.refuse(|_| None);
        site.configure_views(&[ORDERS], "", IGNORE);
        for command in ["check", "run --once"] {
            let output = site.command(command, 1).await;
            assert!(output.contains("with both views until"), "{output}");
        }
        site.configure_views(&[ORDERS, GREEN], "", IGNORE);
        let output = site.command("resnapshot --view green --yes", 1).await;
        assert!(output.contains("with both views until"), "{output}");
        site.configure_views(&[ORDERS], "", IGNORE);
        if sends_all_rows {
            site.command("resnapshot --view orders --yes", 0).await;
        } else {
            site.configure_views(&[BLUE, ORDERS], "", IGNORE);
        }
        assert!(site.keys_of_run().await.contains(&7));
        site.configure_views(&[ORDERS], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_that_replaces_an_interrupted_one_needs_the_history() {
    let mut site = Site::new().await;
    site.configure_views(&[BLUE], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.configure_views(&[BLUE, GREEN], "", IGNORE);
    let green = "materialize.data.green";
    site.stall_omission(green).await.kill_9().unwrap();
    site.control.stall_stream(green, false).unwrap();
    let renamed = "{ object = 'data.green', key = 'k', name = 'other' }";
    site.configure_views(&[BLUE, renamed], "", IGNORE);
    let output = site.command("run --once", 1).await;
    assert!(output.contains("takes the place of"), "{output}");
    for views in [&[BLUE][..], &[BLUE, renamed]] {
        site.configure_views(views, "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_replacement_still_stops_after_a_failed_attempt_to_send_its_snapshot() {
    let mut site = Site::new().await;
    site.configure_views(&[ORDERS, BLUE], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.configure_views(&[ORDERS, GREEN], "", IGNORE);
    site.receiver.refuse(|_| Some(401));
    site.command("run --once --set sink.snapshot=send", 1).await;
    site.receiver.refuse(|_| None);
    let output = site.command("run --once", 1).await;
    assert!(
        output.contains("takes the place of a removed view"),
        "{output}"
    );
    site.configure_views(&[ORDERS, BLUE, GREEN], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [1, 2, 3, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_interrupted_snapshot_is_repeated_at_its_own_timestamp() {
    const OBJECT: &str = "materialize.public.orders_v2";
    for is_killed in [true, false] {
        let mut site = Site::with_stock_flags(false).await;
        site.configure_views(&[BLUE], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.retain("data.green").await;
        site.configure_views(&[BLUE, RETAINED], "", IGNORE);
        let mut host = site.stall_omission(OBJECT).await;
        site.sql(&[
            "INSERT INTO data.green VALUES (8, 'h')",
            "DELETE FROM data.green WHERE k = 6",
        ])
        .await;
        if is_killed {
            host.kill_9().unwrap();
            site.control.stall_stream(OBJECT, false).unwrap();
            assert!(site.command("check", 0).await.contains("that follow it"));
        } else {
            site.control.stop();
            site.control.start();
            host.until_logged("trying again").await;
            site.control.stall_stream(OBJECT, false).unwrap();
            host.until("both changes", async |_| {
                e2e::deliveries(&site.receiver).unwrap().len() >= 2
            })
            .await;
            host.terminate().unwrap();
            host.end(PATIENCE).await.unwrap();
        }
        assert_eq!(site.keys_of_run().await, [6, 8], "{is_killed}");
        let exported = site.command("checkpoint export", 0).await;
        assert!(!exported.contains("omitted_at"), "{exported}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_interrupted_snapshot_without_history_stops_until_it_is_sent_or_the_view_is_added_again()
{
    const OBJECT: &str = "materialize.data.green";
    for (views, sink, expected) in [
        (
            &[BLUE, GREEN][..],
            "snapshot = 'send'",
            &[1, 2, 4, 5, 6, 8][..],
        ),
        (&[BLUE], IGNORE, &[]),
    ] {
        let mut site = Site::new().await;
        site.configure_views(&[BLUE], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.configure_views(&[BLUE, GREEN], "", IGNORE);
        let host = site.stall_omission(OBJECT).await;
        site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
        host.kill_9().unwrap();
        site.control.stall_stream(OBJECT, false).unwrap();
        for command in ["check", "run --once"] {
            let output = site.command(command, 1).await;
            assert!(output.contains("was interrupted"), "{output}");
        }
        site.configure_views(views, "", sink);
        assert_eq!(site.keys_of_run().await, expected);
        site.configure_views(&[BLUE, GREEN], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.sql(&["INSERT INTO data.green VALUES (9, 'i')"]).await;
        assert_eq!(site.keys_of_run().await, [9]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_that_was_added_with_an_error_starts_once_it_is_mended() {
    const DIVIDING: &str = "{ object = 'public.dividing', key = 'k' }";
    let mut site = Site::new().await;
    site.configure_views(&[BLUE], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&[
        "INSERT INTO data.green VALUES (0, 'z')",
        "CREATE MATERIALIZED VIEW public.dividing AS SELECT k, v, 10 / k AS r FROM data.green",
    ])
    .await;
    site.configure_views(&[BLUE, DIVIDING], "", IGNORE);
    let output = site.command("run --once", 1).await;
    assert!(output.contains("division by zero"), "{output}");
    site.sql(&["DELETE FROM data.green WHERE k = 0"]).await;
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
    assert_eq!(site.keys_of_run().await, [8]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_replacement_of_another_view_does_not_interrupt_an_omitted_snapshot() {
    const OBJECT: &str = "materialize.data.green";
    let mut site = Site::new().await;
    site.configure_views(&[ORDERS], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.configure_views(&[ORDERS, GREEN], "", IGNORE);
    let mut host = site.stall_omission(OBJECT).await;
    site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
    site.recreate("AS SELECT k, v FROM data.blue").await;
    // A command takes longer than the worker needs to see the new name.
    site.command("checkpoint export", 0).await;
    site.control.stall_stream(OBJECT, false).unwrap();
    host.until("the new row", async |_| {
        !e2e::deliveries(&site.receiver).unwrap().is_empty()
    })
    .await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap();
    assert_eq!(site.keys_of_run().await, [8]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_whose_history_has_an_error_stops_until_it_is_added_again() {
    let mut site = Site::with_stock_flags(false).await;
    site.sql(&[
        "INSERT INTO data.green VALUES (0, 'z')",
        "CREATE MATERIALIZED VIEW public.orders_v2 WITH (RETAIN HISTORY FOR '1h') \
         AS SELECT k, v, 10 / k AS r FROM data.green",
    ])
    .await;
    site.configure_views(&[BLUE], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["DELETE FROM data.green WHERE k = 0"]).await;
    site.configure_views(&[BLUE, RETAINED], "", IGNORE);
    for command in ["check", "run --once", "check"] {
        let output = site.command(command, 1).await;
        for part in [
            "interrupted by an error",
            "division by zero",
            "without this view",
        ] {
            assert!(output.contains(part), "{command}: {output}");
        }
    }
    for views in [&[BLUE][..], &[BLUE, RETAINED]] {
        site.configure_views(views, "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
    }
    site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
    assert_eq!(site.keys_of_run().await, [8]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn check_finds_an_error_that_came_and_went_since_the_last_commit() {
    let mut site = Site::with_stock_flags(false).await;
    site.sql(&[
        "CREATE MATERIALIZED VIEW public.orders_v2 WITH (RETAIN HISTORY FOR '1h') \
         AS SELECT k, v, 10 / k AS r FROM data.green",
    ])
    .await;
    site.configure_views(&[BLUE], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&[
        "INSERT INTO data.green VALUES (0, 'z')",
        "DELETE FROM data.green WHERE k = 0",
    ])
    .await;
    site.configure_views(&[BLUE, RETAINED], "", IGNORE);
    for command in ["check", "run --once"] {
        let output = site.command(command, 1).await;
        assert!(output.contains("interrupted by an error"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_advice_for_a_duplicated_key_sends_only_the_rows_of_its_view_again() {
    const STOP: &str = ", on_key_violation = 'stop'";
    let mut site = Site::new().await;
    site.configure_views(&[BLUE, GREEN], STOP, IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["INSERT INTO data.green VALUES (6, 'twin')"])
        .await;
    let output = site.command("run --once", 3).await;
    let advice = "resnapshot --view green";
    assert!(output.contains(advice), "{output}");
    site.sql(&["DELETE FROM data.green WHERE v = 'twin'"]).await;
    site.command(&format!("{advice} --yes"), 0).await;
    assert_eq!(site.keys_of_run().await, [1, 2, 4, 5, 6]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_that_was_added_with_a_duplicated_key_starts_once_it_is_mended() {
    const STOP: &str = ", on_key_violation = 'stop'";
    let mut site = Site::new().await;
    site.configure_views(&[BLUE], STOP, IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["INSERT INTO data.green VALUES (6, 'twin')"])
        .await;
    site.configure_views(&[BLUE, GREEN], STOP, IGNORE);
    site.command("run --once", 3).await;
    site.sql(&["DELETE FROM data.green WHERE v = 'twin'"]).await;
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
    assert_eq!(site.keys_of_run().await, [8]);
}

/// `serve` falls back to the previous version by itself, so that is no consent to lose the changes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn serve_remembers_an_interrupted_snapshot_while_it_runs_without_the_view() {
    const OBJECT: &str = "materialize.data.green";
    const RENAMED: &str = "{ object = 'data.green', key = 'k', name = 'other' }";
    let site = Site::new().await;
    let url = site.receiver.url();
    let write = |path: &str, text: &str| {
        let path = site.directory.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let tenant = format!(
        "objects = ['materialize.data.*']\nmaterialize.url = '{}'\ngrants.http = ['{url}']",
        site.world.url()
    );
    write("c/tenants/t.toml", &tenant);
    let serve = |views: &[&str]| {
        let views = views.join(", ").replace("'data.", "'materialize.data.");
        let sink = format!(
            "component.file = 'webhook'\nsource.views = [{views}]\n[sink]\nurl = '{url}/hook'\n{IGNORE}"
        );
        write("c/sinks/t/s.toml", &sink);
        site.start("serve --config-dir c")
    };
    let serve_until = async |views: &[&str], line: &str| {
        let mut host = serve(views);
        host.until_logged(line).await;
        host.terminate().unwrap();
        host.end(PATIENCE).await.unwrap();
    };
    serve_until(&[BLUE], "caught up").await;

    site.control.stall_stream(OBJECT, true).unwrap();
    let mut host = serve(&[BLUE, GREEN]);
    let checkpoint = site.directory.join("c/state/t/s/checkpoint");
    host.until("the timestamp of the snapshot", async |_| {
        fs::read_to_string(&checkpoint)
            .unwrap()
            .contains("omitted_at")
    })
    .await;
    host.kill_9().unwrap();
    site.control.stall_stream(OBJECT, false).unwrap();

    serve_until(&[BLUE], "caught up").await;
    serve_until(&[BLUE, GREEN], "give the view another `name`").await;
    serve_until(&[BLUE, RENAMED], "caught up").await;
    assert!(site.receiver.received().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_fault_that_arises_during_an_omitted_snapshot_loses_no_earlier_change_silently() {
    const OBJECT: &str = "materialize.public.dividing";
    const DIVIDING: &str = "{ object = 'public.dividing', key = 'k' }";
    const STOP: &str = ", on_key_violation = 'stop'";
    for key in [0, 6] {
        let mut site = Site::new().await;
        site.sql(&[
            "CREATE MATERIALIZED VIEW public.dividing AS SELECT k, v, 10 / k AS r FROM data.green",
        ])
        .await;
        site.configure_views(&[BLUE], STOP, IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.configure_views(&[BLUE, DIVIDING], STOP, IGNORE);
        let host = site.stall_omission(OBJECT).await;
        let fault = format!("INSERT INTO data.green VALUES ({key}, 'fault')");
        site.sql(&["INSERT INTO data.green VALUES (8, 'h')", &fault])
            .await;
        site.control.stall_stream(OBJECT, false).unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        assert_ne!(ended.code, Some(0), "{}", ended.output);
        site.sql(&["DELETE FROM data.green WHERE v = 'fault'"])
            .await;
        let output = site.command("run --once", 1).await;
        assert!(output.contains("was interrupted"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_without_history_does_not_wait_for_the_snapshot_of_one_that_has_it() {
    const OBJECT: &str = "materialize.public.orders_v2";
    let mut site = Site::with_stock_flags(false).await;
    site.retain("data.blue").await;
    site.configure_views(&[ORDERS], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.configure_views(&[ORDERS, RETAINED, GREEN], "", IGNORE);
    site.control.stall_stream(OBJECT, true).unwrap();
    let mut host = site.start("run");
    host.until_logged("with a snapshot sink_id=s object=materialize.public.orders_v2")
        .await;
    site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
    host.kill_9().unwrap();
    site.control.stall_stream(OBJECT, false).unwrap();
    assert_eq!(site.keys_of_run().await, [8]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_streamed_snapshot_that_fails_after_its_first_rows_is_not_omitted_again() {
    const OBJECT: &str = "materialize.data.green";
    for failure in [
        Failure::new("42501", "permission denied for TABLE green"),
        Failure::invalid_id("u9"),
        Failure::new("57014", "canceling statement due to user request"),
    ] {
        let mut site = Site::new().await;
        site.configure_views(&[BLUE], "", IGNORE);
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.control.set_max_result_size(Some(256 << 10));
        site.sql(&[
            "INSERT INTO data.green SELECT g, repeat('x', 5000) FROM generate_series(10, 109) g",
        ])
        .await;
        site.configure_views(&[BLUE, GREEN], "", IGNORE);
        site.control.stall_slice(OBJECT, Some(2)).unwrap();
        let mut host = site.start("run");
        host.until("the third slice", async |_| {
            site.control.statements().concat().contains("= 2::uint4")
        })
        .await;
        site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
        // The slice is declared before it runs, and a failure reaches only a running subscription.
        let mut wait = e2e::Wait::new("the end of the sink");
        while host.runs().unwrap() {
            (site.control.fail_subscriptions(OBJECT, failure.clone())).unwrap();
            wait.pending(()).await.unwrap();
        }
        site.control.stall_slice(OBJECT, None).unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        assert_ne!(ended.code, Some(0), "{}", ended.output);
        let output = site.command("run --once", 1).await;
        assert!(output.contains("was interrupted"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_that_was_added_without_the_privilege_starts_once_that_is_granted() {
    let mut site = Site::new().await;
    site.configure_views(&[BLUE], "", IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.configure_views(&[BLUE, GREEN], "", IGNORE);
    let denied = Failure::new("42501", "permission denied for TABLE green");
    site.control.fail_statements("SUBSCRIBE", Some(denied));
    let output = site.command("run --once", 1).await;
    assert!(output.contains("permission denied"), "{output}");
    site.control.fail_statements("SUBSCRIBE", None);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["INSERT INTO data.green VALUES (8, 'h')"]).await;
    assert_eq!(site.keys_of_run().await, [8]);
}
