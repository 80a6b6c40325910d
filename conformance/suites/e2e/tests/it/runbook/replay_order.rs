//! Under a quota, a webhook's replay gives each dead letter its turn.

use super::Site;

#[tokio::test(flavor = "multi_thread")]
async fn events_that_are_still_refused_do_not_use_up_every_quota() {
    let mut site = Site::events("").await;
    site.receiver.refuse(|_| Some(422));
    site.catch_up().await;
    // The oldest three stay refused, which is more than a day's quota.
    site.refuse("\"customer\":7", 422);
    site.config += "limits.http_rate = '2/day'";
    for _ in 0..3 {
        site.run("dlq replay --all --yes").await.assert(1, &[]);
    }
    assert_eq!(site.take_changes(), ["4=d", "5=e"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_current_row_follows_a_withheld_one_whose_key_was_mended_in_the_last_commit() {
    for settings in ["", "sink.event_format = 'before-after'"] {
        let site = Site::events(settings).await;
        site.catch_up().await;
        site.sql("INSERT INTO $ VALUES (1, 9, 'twin')").await;
        site.run("run --once").await;
        let twin = ["1", "9", "twin"].map(|value| Some(value.into())).into();
        let mended = (site.control.apply(&site.table.name, vec![(twin, -1)])).unwrap();
        let line = format!("run --set source.up_to={}", mended + 1);
        assert_ne!(site.run(&line).await.code, Some(2));
        site.take_events();
        site.run("dlq replay --all --yes").await.assert(0, &[]);
        assert_eq!(site.take_changes(), ["1=twin", "1=a"], "{settings}");
    }
}
