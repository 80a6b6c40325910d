//! Known damage fails `status --check` and `--once` until it is gone, and nothing else does.

use std::fs;
use std::sync::Arc;

use tokio_postgres::Client;

use super::*;

const ONCE: &str = "run --once";
const REPAIR: &str = "verify --repair --yes";
const TABLE: &str = "CREATE TABLE t (k int PRIMARY KEY, v text)";

/// The keys 1 and 2 are in `low`, and 11 is in `high`.
const PARTITIONED: &str = "CREATE TABLE t (k int PRIMARY KEY, v text) PARTITION BY RANGE (k);
    CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10);
    CREATE TABLE high PARTITION OF t FOR VALUES FROM (10) TO (MAXVALUE)";

const CHILD: &str =
    "CREATE TABLE parent (k int PRIMARY KEY); INSERT INTO parent VALUES (1), (2), (11);
    CREATE TABLE t (k int PRIMARY KEY REFERENCES parent ON DELETE CASCADE, v text)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Once,
    Run,
    Serve,
}

/// The PostgreSQL sink with default settings, for a table `t` with the keys 1, 2 and 11.
struct Sink {
    postgres: Postgres,
    application: Client,
    mode: Mode,
    host: Option<Host>,
}

impl Sink {
    /// Runs `setup` in the target, and delivers the first snapshot.
    async fn start(mode: Mode, setup: &str) -> Self {
        let mut postgres = Postgres::start().await.unwrap();
        postgres.world = Arc::new(World::simulated(Default::default()).await.unwrap());
        let application = postgres.connect().await.unwrap();
        let mut sink = Self {
            postgres,
            application,
            mode,
            host: None,
        };
        sink.target(setup).await;
        sink.source("CREATE TABLE t (k int NOT NULL, v text) WITH (RETAIN HISTORY FOR '1h')")
            .await;
        sink.source("INSERT INTO t VALUES (1, 'a'), (2, 'b'), (11, 'c')")
            .await;
        sink.configure();
        if mode == Mode::Once {
            sink.command(ONCE).await.assert_clean();
        } else {
            sink.start_worker().await;
        }
        sink
    }

    fn configure(&self) {
        let world = &self.postgres.world;
        let database = &self.postgres.database;
        let target = postgres_server::url(self.postgres.proxy.address(), database, database);
        let servers = format!(
            "materialize.url = '{}'\npostgres.main.url = '{target}'\n",
            world.url()
        );
        let sink = "source = { object = 'materialize.public.t', key = ['k'] }\n\
                    commit.idle_interval = '50ms'\ncomponent.file = 'postgres'\n";
        let component = guest("postgres").unwrap();
        if self.mode != Mode::Serve {
            let cache = e2e::cache(&component).unwrap();
            let config =
                format!("sink_id = 'e2e'\n{servers}{sink}component.cache_dir = {cache:?}\n");
            world.config_file(&config).unwrap();
            return;
        }
        for folder in ["tenants", "sinks/acme"] {
            fs::create_dir_all(world.file("directory").join(folder)).unwrap();
        }
        let tenant = format!("sinks = 1\nobjects = ['materialize.public.*']\n{servers}");
        fs::write(world.file("directory/tenants/acme.toml"), tenant).unwrap();
        fs::write(world.file("directory/sinks/acme/t.toml"), sink).unwrap();
        e2e::seed_cache(&world.file("directory/state/components"), &component).unwrap();
    }

    async fn start_worker(&mut self) {
        let line = match self.mode {
            Mode::Serve => "serve --config-dir directory",
            Mode::Once | Mode::Run => "run",
        };
        let words = Vec::from_iter(line.split(' ').map(OsStr::new));
        let folder = self.postgres.world.file("");
        let host = Host::start_from(&folder, &words, &folder, &[(e2e::SPEEDUP, "30")]);
        let host = self.host.insert(host.unwrap());
        host.until_logged("claimed the sink").await;
        self.deliver().await;
    }

    async fn stop_worker(&mut self) -> String {
        let host = self.host.take().unwrap();
        host.terminate().unwrap();
        host.end(PATIENCE).await.unwrap().assert_clean()
    }

    /// Waits until the worker has committed every change so far.
    async fn deliver(&mut self) {
        let table = Table {
            name: "t".into(),
            columns: vec!["k".into()],
        };
        let now = self.postgres.world.now(&table).await.unwrap();
        let query = format!("SELECT FROM mz_wasm_sink WHERE frontier > {now}");
        let application = &self.application;
        let is_committed = async |_: &Host| {
            let rows = application.query(&query, &[]).await;
            rows.is_ok_and(|rows| !rows.is_empty())
        };
        let host = self.host.as_mut().unwrap();
        host.until("a commit", is_committed).await;
    }

    async fn source(&self, sql: &str) {
        self.postgres.world.sql(&[sql]).await.unwrap();
    }

    async fn target(&self, sql: &str) {
        self.application.batch_execute(sql).await.unwrap();
    }

    async fn count(&self) -> i64 {
        let row = self.application.query_one("SELECT count(*) FROM t", &[]);
        row.await.unwrap().get(0)
    }

    async fn command(&self, line: &str) -> Ended {
        let name = if self.mode == Mode::Serve {
            " acme/t"
        } else {
            ""
        };
        ended(&self.postgres.world, &format!("{line}{name}")).await
    }

    /// Asserts that the sink finds damage by itself, and that delivery continues.
    async fn assert_damaged(&mut self, counts: &str) {
        match self.host.take() {
            None => self
                .command(ONCE)
                .await
                .assert(1, &["error[different]", counts]),
            Some(mut host) => {
                host.until("a failed check", async |_| {
                    self.command("status --check").await.says(counts)
                })
                .await;
                self.host = Some(host);
                self.deliver().await;
            }
        }
        let check = self.command("status --check").await;
        check.assert(1, &[counts, "--repair"]);
    }

    /// Asserts that `change` in the target leads to a comparison that matches, without any warning.
    async fn assert_harmless(&mut self, change: &str) {
        let count = |host: &Host| host.output().matches(MATCHES).count();
        let earlier = self.host.as_ref().map_or(0, count);
        self.target(change).await;
        let log = match &mut self.host {
            None => self.command(ONCE).await.assert_clean(),
            Some(host) => {
                host.until_logged_times(MATCHES, earlier + 1).await;
                host.output()
            }
        };
        assert!(log.contains(MATCHES), "{log}");
        let is_ours = |line: &&str| line.contains("table") || line.contains("verification");
        let mut lines = log.lines().filter(is_ours);
        assert!(!lines.any(|line| line.contains("WARN")), "{log}");
        self.assert_healthy().await;
    }

    async fn assert_healthy(&self) {
        self.command("status --check --strict").await.assert_clean();
        if self.host.is_none() {
            self.command(ONCE).await.assert_clean();
        }
    }

    async fn repair(&self) {
        self.command(REPAIR).await.assert(0, &["now matches"]);
        self.assert_healthy().await;
    }
}

fn trigger(events: &str, body: &str) -> String {
    format!(
        "CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; END $$;
         CREATE TRIGGER act {events} ON t FOR EACH ROW EXECUTE FUNCTION act()"
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_truncated_partition_is_damage_until_it_is_repaired() {
    for mode in [Mode::Once, Mode::Run, Mode::Serve] {
        let mut sink = Sink::start(mode, PARTITIONED).await;
        sink.target("TRUNCATE low").await;
        sink.source("INSERT INTO t VALUES (12, 'd')").await;
        for _ in 0..2 {
            sink.assert_damaged("2 missing").await;
        }
        assert_eq!(sink.count().await, 2, "{mode:?}");
        sink.repair().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_row_that_the_application_inserts_does_not_hide_a_truncation() {
    for mode in [Mode::Once, Mode::Serve] {
        let mut sink = Sink::start(mode, TABLE).await;
        sink.target("TRUNCATE t; INSERT INTO t VALUES (100, 'mine')")
            .await;
        sink.assert_damaged("3 missing, 0 extra").await;
        sink.repair().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_change_that_a_trigger_skips_is_damage_even_after_a_repair() {
    let insert = "INSERT INTO t VALUES (3, 'd')";
    let update = "UPDATE t SET v = 'new' WHERE k = 1";
    for (mode, events, change, counts) in [
        (Mode::Once, "BEFORE INSERT", insert, "1 missing"),
        (Mode::Once, "BEFORE UPDATE", update, "1 different"),
        (
            Mode::Serve,
            "BEFORE INSERT OR UPDATE",
            update,
            "1 different",
        ),
    ] {
        let mut sink = Sink::start(mode, "").await;
        sink.target(&trigger(events, "RETURN NULL")).await;
        sink.source(change).await;
        sink.assert_damaged(counts).await;
        sink.command(REPAIR).await.assert(1, &["a trigger may"]);
        sink.assert_damaged(counts).await;
        sink.target("DROP TRIGGER act ON t").await;
        sink.repair().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cascade_is_damage_only_while_the_view_has_its_row() {
    for mode in [Mode::Once, Mode::Serve] {
        let mut sink = Sink::start(mode, CHILD).await;
        sink.target("DELETE FROM parent WHERE k = 1").await;
        sink.assert_damaged("1 missing").await;
        sink.source("DELETE FROM t WHERE k = 1").await;
        match &mut sink.host {
            Some(host) => logged_again(host, MATCHES).await,
            None => sink.command(ONCE).await.assert(0, &[MATCHES]),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn what_the_command_finds_is_recorded_until_a_full_comparison_matches() {
    for mode in [Mode::Once, Mode::Run, Mode::Serve] {
        let mut sink = Sink::start(mode, "").await;
        sink.target("UPDATE t SET v = 'tampered' WHERE k = 1").await;
        sink.command("verify --view t")
            .await
            .assert(1, &["DIFFERS"]);
        sink.command("status --check")
            .await
            .assert(1, &["1 different"]);
        if mode != Mode::Once {
            sink.stop_worker().await;
            sink.start_worker().await;
        }
        sink.assert_damaged("1 different").await;

        sink.target("UPDATE t SET v = 'a' WHERE k = 1").await;
        if mode == Mode::Once {
            sink.command("verify --sample 99").await.assert_clean();
            sink.command("status --check")
                .await
                .assert(1, &["1 different"]);
        }
        sink.command("verify").await.assert_clean();
        sink.assert_healthy().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn damage_is_recorded_for_a_sink_that_only_flags_describe() {
    let sink = Sink::start(Mode::Once, "CREATE SCHEMA other").await;
    let world = &sink.postgres.world;
    let database = &sink.postgres.database;
    fs::remove_file(world.file("mz-wasm-sink.toml")).unwrap();
    let target = postgres_server::url(sink.postgres.proxy.address(), database, database);
    let source = world.url().to_string();
    let command = async |line: &str| {
        let line =
            format!("{line} postgres --from t --key k --to {target} --set sink.schema=other");
        let words = Vec::from_iter(line.split(' ').map(OsStr::new));
        let folder = world.file("");
        let host = Host::start_from(&folder, &words, &folder, &[("MATERIALIZE_URL", &source)]);
        host.unwrap().end(PATIENCE).await.unwrap()
    };
    command(ONCE).await.assert_clean();
    sink.target("DELETE FROM other.t WHERE k = 1").await;
    command("verify").await.assert(1, &["1 is missing"]);
    for line in ["status --check", ONCE] {
        command(line).await.assert(1, &["1 missing"]);
    }
    for line in [REPAIR, "status --check", ONCE] {
        command(line).await.assert_clean();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_emptied_table_is_damage_long_before_its_view_refreshes() {
    let sink = Sink::start(Mode::Once, "").await;
    sink.source("CREATE MATERIALIZED VIEW daily WITH (REFRESH EVERY '1 day') AS SELECT * FROM t")
        .await;
    let flags = "--set source.object=daily --set source.name=t";
    for command in ["resnapshot --yes", ONCE] {
        sink.command(&format!("{command} {flags}"))
            .await
            .assert_clean();
    }
    sink.target("TRUNCATE t").await;
    let mut host = start(&sink.postgres.world, &format!("run {flags}"));
    let check = format!("status --check {flags}");
    host.until("a failed check", async |_| {
        let checked = sink.command(&check).await;
        checked.code == Some(1) && checked.says("3 missing")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_snapshot_ends_the_damage() {
    for mode in [Mode::Once, Mode::Serve] {
        let mut sink = Sink::start(mode, PARTITIONED).await;
        sink.target("TRUNCATE low").await;
        sink.assert_damaged("2 missing").await;
        sink.command("resnapshot --yes").await.assert_clean();
        match &mut sink.host {
            Some(host) => host.until_logged(MATCHES).await,
            None => sink.command(ONCE).await.assert(0, &[MATCHES]),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_suspicion_outlasts_a_command_that_commits_after_it() {
    let mut sink = Sink::start(Mode::Once, PARTITIONED).await;
    sink.target("TRUNCATE low; UPDATE t SET v = 'tampered'")
        .await;
    sink.command("verify --repair --yes --view t")
        .await
        .assert_clean();
    sink.command(ONCE).await.assert(0, &[MATCHES]);
    let log = sink.command(ONCE).await.assert_clean();
    assert!(!log.contains("verification"), "{log}");
    sink.assert_harmless("VACUUM FULL t").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_rewrite_or_a_restore_causes_one_comparison_and_no_warning() {
    for mode in [Mode::Run, Mode::Serve] {
        let mut sink = Sink::start(mode, "").await;
        sink.assert_harmless("VACUUM FULL t").await;
        sink.deliver().await;
        assert_eq!(sink.stop_worker().await.matches(MATCHES).count(), 1);
    }
    let mut sink = Sink::start(Mode::Once, TABLE).await;
    let restore =
        "CREATE TABLE copy (LIKE t INCLUDING ALL); INSERT INTO copy TABLE t; DROP TABLE t;
                   ALTER TABLE copy RENAME TO t";
    sink.assert_harmless(restore).await;
    sink.source("DELETE FROM t").await;
    sink.command(ONCE).await.assert_clean();
    let downgrade = "ALTER TABLE mz_wasm_sink DROP tables_with_rows, DROP recorded_at";
    sink.assert_harmless(downgrade).await;
    let published = format!("{downgrade}; CREATE PUBLICATION p FOR TABLE mz_wasm_sink");
    sink.assert_harmless(&published).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_rows_and_columns_of_the_application_are_no_damage() {
    let shout = trigger(
        "BEFORE INSERT OR UPDATE",
        "NEW.v := upper(NEW.v); RETURN NEW",
    );
    let mut sink = Sink::start(Mode::Once, &format!("{TABLE}; {shout}")).await;
    sink.target("INSERT INTO t VALUES (100, 'mine')").await;
    let verified = sink.command("verify").await;
    verified.assert(1, &["1 is only in the target", "3 have different values"]);
    sink.assert_healthy().await;
    sink.assert_harmless("VACUUM FULL t").await;

    sink.target("DELETE FROM t WHERE k = 1").await;
    sink.command("verify").await.assert(1, &["1 is missing"]);
    sink.assert_damaged("1 missing, 0 extra, 0 different").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_difference_that_a_repair_cannot_remove_is_no_damage() {
    let hidden = "EXECUTE 'UPDATE t SET v = upper(v) WHERE v <> upper(v)'; RETURN NULL";
    let shout = trigger("AFTER INSERT OR UPDATE", hidden);
    let mut sink = Sink::start(Mode::Once, &format!("{TABLE}; {shout}")).await;
    sink.command(REPAIR).await.assert(1, &["still differs"]);
    for command in [ONCE, "status --check"] {
        sink.command(command).await.assert_clean();
    }
    sink.target("DELETE FROM t WHERE k = 1").await;
    sink.command("verify").await.assert(1, &["1 is missing"]);
    sink.assert_damaged("1 missing").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn rows_of_a_removed_partition_are_no_damage_and_hide_none() {
    let with_default = format!("{PARTITIONED}; CREATE TABLE rest PARTITION OF t DEFAULT");
    for (mode, tables, removal) in [
        (Mode::Once, PARTITIONED, "DROP TABLE low"),
        (Mode::Once, &with_default, "DROP TABLE low"),
        (
            Mode::Serve,
            &with_default,
            "ALTER TABLE t DETACH PARTITION low",
        ),
    ] {
        let mut sink = Sink::start(mode, tables).await;
        sink.target(removal).await;
        sink.source("INSERT INTO t VALUES (12, 'd')").await;
        sink.assert_harmless("VACUUM FULL high").await;
        sink.command("verify").await.assert_clean();

        sink.target("TRUNCATE high; INSERT INTO t VALUES (12, 'd')")
            .await;
        sink.assert_damaged("1 missing").await;
        sink.repair().await;
        assert_eq!(sink.count().await, 2, "{removal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_sink_that_lags_has_no_damage() {
    let sink = Sink::start(Mode::Once, CHILD).await;
    sink.source("UPDATE t SET v = 'new'").await;
    sink.source("DELETE FROM t WHERE k = 2").await;
    sink.target("DELETE FROM parent WHERE k = 2").await;
    sink.command("verify").await.assert_clean();
    sink.assert_healthy().await;
}

/// Truncates a table of so many `rows`, of which one has changed at the last committed timestamp.
async fn truncated(rows: i64) -> Sink {
    let sink = Sink::start(Mode::Once, "").await;
    let last = 100 + rows - 4;
    sink.source(&format!(
        "INSERT INTO t SELECT g, 'v' FROM generate_series(100, {}) g",
        last - 1
    ))
    .await;
    sink.source("INSERT INTO t VALUES (3, 'last')").await;
    sink.command(ONCE).await.assert_clean();
    assert_eq!(sink.count().await, rows);
    sink.target("TRUNCATE t").await;
    sink.source("INSERT INTO t VALUES (4, 'waiting')").await;
    sink.command(ONCE)
        .await
        .assert(1, &["was truncated", "verify --repair"]);
    sink
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn only_a_complete_repair_lifts_the_stop_and_it_restores_every_row() {
    let sink = truncated(1002).await;
    let sampled = sink.command(&format!("{REPAIR} --sample 5%")).await;
    sampled.assert(1, &["without --sample"]);
    sink.command(ONCE).await.assert(1, &["was truncated"]);

    sink.command(REPAIR).await.assert(0, &["now matches"]);
    assert_eq!(sink.count().await, 1002);
    sink.command(ONCE).await.assert_clean();
    assert_eq!(sink.count().await, 1003);
    sink.assert_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_repair_restores_more_rows_than_one_comparison_lists() {
    let sink = truncated(100_100).await;
    sink.command(&format!("{REPAIR} --memory 16MiB"))
        .await
        .assert(0, &["100 rows were rewritten", "now matches"]);
    sink.command(ONCE).await.assert_clean();
    assert_eq!(sink.count().await, 100_101);
}
