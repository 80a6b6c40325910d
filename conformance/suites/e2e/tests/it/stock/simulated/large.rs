//! Views and backlogs above `max_result_size`, which the simulator lowers.

use e2e::Host;
use materialize_sim::{BenchOptions, Control};

use crate::stock::relay::Outage;
use crate::stock::scenario::{QUICK, ROWS, Scenario, TABLE, exits, outlast_retention, stop};

/// Too small for a whole snapshot, so that rows reach the sink before the last slice is read.
const BUFFER: &str = "buffer.memory = '256KiB'";
const COUNT: &str = "(SELECT count(*) FROM t)";

async fn limited() -> (Scenario, Control) {
    let (s, control) = Scenario::simulated().await;
    control.set_max_result_size(Some(256 << 10));
    (s, control)
}

/// Inserts rows of 5 kB at one timestamp. A hundred of them need four slices.
async fn fill(s: &Scenario, table: &str, first: u32, last: u32) {
    s.sql(&format!(
        "INSERT INTO {table} SELECT g, repeat('x', 5000) FROM generate_series({first}, {last}) g"
    ))
    .await;
}

fn sent(control: &Control, part: &str) -> usize {
    control
        .statements()
        .iter()
        .filter(|sql| sql.contains(part))
        .count()
}

/// Starts a sink with 100 rows, whose snapshot stalls in one of four slices.
async fn stalled_in(slice: u32, settings: &str) -> (Scenario, Control, Host) {
    let (s, control) = limited().await;
    fill(&s, "$a.t", 3, 100).await;
    s.configure(&[TABLE, QUICK, BUFFER, settings]);
    control.stall_slice(&s.expand("$a.t"), Some(slice)).unwrap();
    let mut host = s.spawn("run");
    let filter = format!("% 4::uint4 = {slice}::");
    host.until("the slice", async |_| sent(&control, &filter) > 0)
        .await;
    (s, control, host)
}

async fn assert_nothing_visible(s: &Scenario) {
    assert_eq!(s.rows(COUNT).await, "(0)");
}

/// Waits until the sink has pulled some of the snapshot, so that the time left is known.
async fn writing(host: &mut Host) {
    host.until_logged("% of 100 rows, about ").await;
}

const TOKEN: &str = "a-token-for-this-test";

async fn admin(host: &Host, path: &str) -> String {
    let output = host.output();
    let (_, url) = output.split_once("health are at ").unwrap();
    let url = url.split([';', '\n', '"']).next().unwrap().trim();
    // Fails only if a provider is already installed.
    let _ = mz_sink_connect::tls::crypto_provider().install_default();
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let request = client.get(format!("{url}/{path}")).bearer_auth(TOKEN);
    request.send().await.unwrap().text().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_changing_view_of_ten_times_the_limit_needs_less_disk_than_its_size() {
    let (s, control) = Scenario::simulated().await;
    control.set_max_result_size(Some(1 << 20));
    let table = BenchOptions {
        rows: 10_000,
        changes_per_second: 5,
        dimensions: 80,
    };
    assert!(table.rows * table.row_size() > 10 << 20);
    control.create_bench("t", table).unwrap();
    s.configure(&[
        "source = { object = 't', key = ['id'], key_check = 'trust' }",
        QUICK,
        "buffer = { memory = '1MiB', spill = '4MiB' }",
        "commit.max_bytes = '1MiB'",
    ]);
    let mut host = s.run(COUNT, "(10000)").await;
    let present = control.frontier("t").unwrap().unwrap();
    host.until("the changes", async |_| {
        s.checkpoint("frontier").await > present
    })
    .await;
    assert_eq!(sent(&control, "crc32"), 16);
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn every_command_reads_several_views_within_the_memory_budget() {
    let (s, control) = Scenario::simulated().await;
    s.table("$b.u", "(1, 'a')").await;
    fill(&s, "$a.t", 3, 200).await;
    fill(&s, "$b.u", 2, 200).await;
    s.configure(&[
        "source.views = [{ object = '$a.t', key = ['id'] }, { object = '$b.u', key = ['id'] }]",
        "materialize.memory_budget = '1MiB'",
        QUICK,
    ]);
    let is_within_budget = || (1..=512 << 10).contains(&control.take_peak_buffered_bytes());
    let plan = s.command("check", 0).await;
    assert!(plan.contains("in 200 rows, read in 4 slices"), "{plan}");
    let _host = s.run(COUNT, "(200)").await;
    assert_eq!(s.rows("(SELECT count(*) FROM u)").await, "(200)");
    assert!(is_within_budget());
    s.control_worker("pause").await;
    s.corrupt("t WHERE id < 50").await;
    s.command("verify --repair --yes", 0).await;
    assert_eq!(s.rows(COUNT).await, "(200)");
    assert!(is_within_budget());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_row_above_the_memory_budget_is_read() {
    let (s, _) = Scenario::simulated().await;
    s.sql("INSERT INTO $a.t SELECT 3, repeat('x', 2000000)")
        .await;
    s.configure(&[TABLE, QUICK, "materialize.memory_budget = '1MiB'"]);
    let plan = s.command("check", 0).await;
    assert!(plan.contains("cannot be divided"), "{plan}");
    s.run(COUNT, "(3)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_paused_sink_is_verified_in_slices_at_its_held_frontier() {
    let (s, _control) = limited().await;
    fill(&s, "$a.t", 3, 100).await;
    s.configure(&[TABLE, QUICK]);
    let _host = s.run(COUNT, "(100)").await;
    s.control_worker("pause").await;
    fill(&s, "$a.t", 101, 101).await;
    outlast_retention().await;
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_small_view_is_one_subscription_and_its_backlog_comes_in_pieces() {
    let (s, control) = limited().await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    assert_eq!(sent(&control, "FOR SUBSCRIBE ["), 1);
    let snapshot = s.checkpoint("frontier").await;
    host.until("a protected commit", async |_| {
        control.holds() > 0 && s.checkpoint("frontier").await > snapshot
    })
    .await;
    s.source.cut(Outage::Subscriptions).await;
    for (first, last) in [(3, 40), (41, 80), (81, 200)] {
        fill(&s, "$a.t", first, last).await;
    }
    s.source.restore();
    s.delivered(&mut host, COUNT, "(200)").await;
    assert_eq!(s.checkpoint("generation").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_lost_connection_repeats_only_its_slice_and_progress_is_shown() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, TOKEN).unwrap();
    let settings = format!(
        "admin.listen = '127.0.0.1:0'\nadmin.tokens.ops.file = '{}'",
        token.path().display()
    );
    let (s, control, mut host) = stalled_in(3, &settings).await;
    writing(&mut host).await;
    for (path, expected) in [
        ("api/v1/sinks", r#""snapshot_ratio":0."#),
        ("metrics", "mz_sink_snapshot_remaining_seconds{"),
    ] {
        let response = admin(&host, path).await;
        assert!(response.contains(expected), "{response}");
    }
    host.until("a retry", async |_| {
        control.kill_subscriptions();
        sent(&control, "= 3::") > 1
    })
    .await;
    assert_nothing_visible(&s).await;
    control.stall_slice(&s.expand("$a.t"), None).unwrap();
    s.delivered(&mut host, COUNT, "(100)").await;
    assert_eq!(sent(&control, "= 0::"), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_kill_or_a_stop_in_mid_snapshot_leaves_nothing_visible() {
    let (s, control, mut host) = stalled_in(3, "").await;
    writing(&mut host).await;
    host.kill_9().unwrap();
    let mut host = s.spawn("run");
    writing(&mut host).await;
    stop(host).await;
    assert_nothing_visible(&s).await;
    control.stall_slice(&s.expand("$a.t"), None).unwrap();
    s.run(COUNT, "(100)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_lost_hold_starts_a_new_generation() {
    let (s, control, mut host) = stalled_in(2, "").await;
    writing(&mut host).await;
    let table = s.expand("$a.t");
    let present = control.frontier(&table).unwrap().unwrap();
    s.sql("DELETE FROM $a.t WHERE id <= 10").await;
    control.kill_holds();
    host.until("compaction", async |_| {
        control.read_frontier(&table).unwrap() >= present
    })
    .await;
    control.stall_slice(&table, None).unwrap();
    s.delivered(&mut host, COUNT, "(90)").await;
    assert!(s.checkpoint("generation").await > 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_swap_in_mid_snapshot_does_not_mix_two_objects() {
    let (s, _, mut host) = stalled_in(2, "source.refollow = true").await;
    writing(&mut host).await;
    s.table("$b.t", "(1000, 'new')").await;
    s.sql("ALTER SCHEMA $a SWAP WITH $b; DROP SCHEMA $b CASCADE")
        .await;
    s.delivered(&mut host, "t", "(1000,new)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_failing_disk_stops_the_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let (s, control, host) =
        stalled_in(0, &format!("buffer.dir = '{}'", folder.path().display())).await;
    s.target.cut(Outage::All).await;
    folder.close().unwrap();
    control.stall_slice(&s.expand("$a.t"), None).unwrap();
    assert!(exits(host, 1).await.contains("error[spill]"));
    assert_nothing_visible(&s).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn skewed_slices_are_split_until_one_row_is_too_large() {
    let (s, control) = limited().await;
    // These ids share a slice of four, as the recording `sliced_snapshot` shows.
    for id in [5, 9, 11] {
        s.sql(&format!(
            "INSERT INTO $a.t SELECT {id}, repeat('x', 150000)"
        ))
        .await;
    }
    s.configure(&[TABLE, QUICK]);
    let host = s.run(COUNT, "(5)").await;
    assert!(sent(&control, "% 8::") > 0);
    s.sql("INSERT INTO $a.t SELECT 6, repeat('x', 300000)")
        .await;
    let output = exits(host, 1).await;
    assert!(
        output.contains("error[result-too-large]") && output.contains("each row"),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn every_command_reads_several_large_views_with_a_duplicate_key() {
    let (s, control) = limited().await;
    s.table("$b.u", "(1, 'a'), (1, 'b')").await;
    fill(&s, "$a.t", 3, 100).await;
    fill(&s, "$b.u", 2, 100).await;
    s.configure(&[
        "source.views = [{ object = '$a.t', key = ['id'] }, { object = '$b.u', key = ['id'] }]",
        QUICK,
        BUFFER,
    ]);
    let mut host = s.run(COUNT, "(100)").await;
    assert_eq!(s.rows("(SELECT count(*) FROM u)").await, "(100)");
    s.command("verify", 0).await;
    // With retention the worker can stop, so that the commands do not race with its commits.
    for table in ["$a.t", "$b.u"] {
        control.set_retention(&s.expand(table), 3_600_000).unwrap();
    }
    s.sql("DELETE FROM $a.t WHERE id = 100").await;
    s.delivered(&mut host, COUNT, "(99)").await;
    stop(host).await;
    s.corrupt("t WHERE id < 50").await;
    s.command("verify --repair --yes", 0).await;
    assert_eq!(s.rows(COUNT).await, "(99)");
    s.corrupt("t").await;
    s.command("resnapshot --yes", 0).await;
    s.run(COUNT, "(99)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_sink_can_rewind_and_reject_beyond_the_buffer() {
    let (s, _) = limited().await;
    fill(&s, "$a.t", 3, 100).await;
    s.in_target("CREATE TABLE t (id int PRIMARY KEY CHECK (id <> 30), v text)")
        .await;
    s.configure(&[TABLE, QUICK, BUFFER, "sink.on_violation = 'reject'"]);
    s.run(COUNT, "(99)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_large_scheduled_view_gets_snapshots_between_refreshes() {
    let (s, _) = limited().await;
    fill(&s, "$a.t", 3, 100).await;
    s.sql("ALTER SYSTEM SET enable_refresh_every_mvs = true")
        .await;
    s.sql("CREATE MATERIALIZED VIEW $b.t WITH (REFRESH AT CREATION, REFRESH EVERY '1 day') AS SELECT * FROM $a.t").await;
    s.configure(&[
        "source = { object = '$b.t', key = ['id'] }",
        "commit.idle_interval = '3s'",
    ]);
    let mut host = s.run(COUNT, "(100)").await;
    s.corrupt("t").await;
    s.command("resnapshot --yes", 0).await;
    s.delivered(&mut host, COUNT, "(100)").await;
    s.command("verify", 0).await;
}
