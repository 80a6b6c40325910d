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
