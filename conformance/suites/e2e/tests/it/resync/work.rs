//! The memory and the work of repairs and dead letters follow the job. Linux reports both for a process.

use std::fmt::Write as _;
use std::time::Duration;

use e2e::{Host, PATIENCE};
use mz_sink_runtime::Config;
use mz_sink_runtime::dead_letters::Counter;
use postgres_server::Database;
use serde_json::Value;
use tokio::task::block_in_place;
use tokio_postgres::Client;

use super::{FAST, ORDERS, Site};

const MIB: u64 = 1 << 20;

const IN_TABLE: &str = "dead_letter.store = 'postgres:state'\npostgres.state.url = 'URL'";

const LETTERS: &str = "mz_wasm_sink_dead_letters";

/// Returns the first number after `name` in one of the files that describe a process.
fn measure(host: &Host, file: &str, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{}/{file}", host.id())).ok()?;
    let (_, rest) = text.split_once(name)?;
    rest.split_whitespace().next()?.parse().ok()
}

impl Site {
    /// Loads the view into a table that refuses the value `bad`.
    async fn with_strict_table(settings: &str) -> (Self, Database<'static>, Client) {
        let site = Self::new().await;
        site.control.set_retention(ORDERS, 3_600_000).unwrap();
        let database = postgres_server::database().await.unwrap();
        let url = database.url();
        let settings = settings.replace("URL", &url);
        let config = format!(
            "sink_id = 's'\ncomponent.file = 'builtin:postgres'\nsource.object = '{ORDERS}'\n\
             source.key = ['k']\npostgres.main.url = '{url}'\nsink.on_violation = 'reject'\n\
             {settings}\n{FAST}"
        );
        std::fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
        site.command("run --once", 0).await;
        let client = database.connect().await.unwrap();
        let check = "ALTER TABLE orders ADD CHECK (v <> 'bad')";
        client.batch_execute(check).await.unwrap();
        (site, database, client)
    }

    async fn insert_keys(&self, keys: impl Iterator<Item = u32>, value: &str) {
        for keys in Vec::from_iter(keys).chunks(500_000 / (value.len() + 20)) {
            let rows = Vec::from_iter(keys.iter().map(|key| format!("({key}, '{value}')")));
            let insert = format!("INSERT INTO data.blue VALUES {}", rows.join(", "));
            self.sql(&[&insert]).await;
        }
    }

    /// Runs a command, and returns its peak memory in bytes and its output. The pages of the program's file
    /// do not count, because their number depends on the page cache.
    async fn peak_memory(&self, line: &str, code: i32) -> (u64, String) {
        let mut host = self.start(line);
        let mut peak_kib = 0;
        while host.runs().unwrap() {
            peak_kib = peak_kib.max(measure(&host, "status", "RssAnon:").unwrap_or(0));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let ended = host.end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(code), "{line}: {}", ended.output);
        (peak_kib << 10, ended.output)
    }

    /// Duplicates a key and makes it unique again, and waits for its dead letter to come and go.
    async fn duplicate_and_fix(&self, host: &mut Host, mut is_stored: impl AsyncFnMut() -> bool) {
        self.duplicate_key().await;
        host.until("the dead letter", async |_| is_stored().await)
            .await;
        self.sql(&["DELETE FROM data.blue WHERE v = 'duplicate'"])
            .await;
        host.until("its removal", async |_| !is_stored().await)
            .await;
    }
}

/// Returns `count` dead letters like `line`, each with an id and a key of its own.
fn copies(line: &str, count: u32) -> String {
    let mut letter: Value = serde_json::from_str(line).unwrap();
    let mut lines = String::new();
    for number in 0..count {
        letter["id"] = format!("{:064x}", number + 1).into();
        letter["key"] = format!("{number:032x}{number:032x}").into();
        letter["text"]["k"] = (1000 + number).to_string().into();
        writeln!(lines, "{letter}").unwrap();
    }
    lines
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_repair_takes_little_more_memory_than_its_comparison() {
    let (site, _database, client) =
        Site::with_strict_table("source.on_history_loss = 'resync'").await;
    site.insert_keys(10..5010, &"x".repeat(10_000)).await;
    site.command("run --once", 0).await;
    let damage =
        "UPDATE orders SET v = 'wrong' WHERE k > 9; INSERT INTO orders VALUES (9, 'extra')";
    client.batch_execute(damage).await.unwrap();

    let (compared, _) = site.peak_memory("verify --memory 4MiB", 1).await;
    let (repaired, output) = site
        .peak_memory("verify --memory 4MiB --repair --yes", 0)
        .await;
    assert!(output.contains("5001 rows were rewritten"), "{output}");
    assert!(output.contains(r#"different values in "v""#), "{output}");
    assert!(
        repaired < compared + 32 * MIB,
        "{repaired} after {compared}"
    );

    // The ledger has the keys of the rows that were on disk in doubt, so a resync sends them again.
    client
        .batch_execute(&damage.replace("(9,", "(8,"))
        .await
        .unwrap();
    site.control.set_retention(ORDERS, 1000).unwrap();
    site.world.lose_history(ORDERS).await.unwrap();
    site.command("run --once", 0).await;
    let wrong = client
        .query("SELECT FROM orders WHERE v = 'wrong'", &[])
        .await;
    assert_eq!(wrong.unwrap().len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn many_dead_letters_in_a_file_cost_little_memory_and_are_not_read_for_one_key() {
    let (site, _database, _) = Site::with_strict_table("dead_letter.path = 'letters.jsonl'").await;
    site.insert_keys(7..8, "bad").await;
    site.command("run --once", 0).await;
    let (without, _) = site.peak_memory("run --once", 0).await;
    let path = site.directory.join("letters.jsonl");
    let lines = copies(&std::fs::read_to_string(&path).unwrap(), 20_000);
    std::fs::write(&path, &lines).unwrap();

    site.insert_keys(8..9, "good").await;
    let discard = format!("dlq discard {:064x} --yes", 5);
    for (line, says) in [
        ("run --once", "20000 stored"),
        ("status", "20000, of which 0 superseded"),
        (&discard, "1 dead letter discarded"),
    ] {
        let (peak, output) = site.peak_memory(line, 0).await;
        assert!(output.contains(says), "{output}");
        assert!(peak < without + 16 * MIB, "{line}: {peak} after {without}");
    }

    let mut host = site.start("run");
    let has_one_more = async || {
        let sinks = site.start("sinks --json").end(PATIENCE).await.unwrap();
        sinks.stdout.contains("20000 dead letters")
    };
    // The worker reads the file once for its first duplicate and once for its first delivery, which can
    // overlap the second round.
    for round in 1.. {
        let before = measure(&host, "io", "rchar:").unwrap();
        site.duplicate_and_fix(&mut host, has_one_more).await;
        let read = measure(&host, "io", "rchar:").unwrap() - before;
        if read < lines.len() as u64 / 10 {
            break;
        }
        assert!(round < 4, "{read} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_dead_letters_of_one_write_are_stored_in_one_transaction() {
    let (site, _database, client) = Site::with_strict_table(IN_TABLE).await;
    site.insert_keys(10..60, "bad").await;
    site.command("run --once", 0).await;
    let stored = format!("SELECT count(*), count(DISTINCT xmin::text) FROM {LETTERS}");
    let row = client.query_one(&stored, &[]).await.unwrap();
    assert_eq!((row.get::<_, i64>(0), row.get::<_, i64>(1)), (50, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_of_dead_letters_is_not_read_to_find_out_that_it_is_unchanged() {
    let (site, _database, client) = Site::with_strict_table(IN_TABLE).await;
    site.insert_keys(10..60, "bad").await;
    site.command("run --once", 0).await;
    // The policy counts each row that is read, at once.
    let count_reads = format!(
        "CREATE SEQUENCE reads; CREATE POLICY counted ON {LETTERS} USING (nextval('reads') > 0);
         ALTER TABLE {LETTERS} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"
    );
    client.batch_execute(&count_reads).await.unwrap();
    let reads = async || {
        let row = client.query_one("SELECT last_value FROM reads", &[]).await;
        row.unwrap().get::<_, i64>(0)
    };
    let path = site.directory.join("mz-wasm-sink.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    let url = |name: &str| (name == "MATERIALIZE_URL").then(|| site.world.url().to_owned());
    let config = Config::parse(&text, &path, url).unwrap();
    let mut counter = Counter::default();
    let mut count = || block_in_place(|| counter.count(&config, false).unwrap().unwrap().stored);

    // The statistics of the worker's inserts can arrive after the first count.
    test_wait::until("a count that reads no row", async || {
        let before = reads().await;
        assert_eq!(count(), 50);
        reads().await == before
    })
    .await;
    let delete = format!("DELETE FROM {LETTERS} WHERE id = (SELECT min(id) FROM {LETTERS})");
    client.batch_execute(&delete).await.unwrap();
    test_wait::until("a count without that row", async || {
        // A session publishes its statistics when it ends a statement.
        reads().await;
        count() == 49
    })
    .await;
}
