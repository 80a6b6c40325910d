//! What the PostgreSQL sink and the host do together.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::ffi::OsStr;

use e2e::{Host, PATIENCE, Postgres, Table, Wait, edited, guest};
use tokio_postgres::SimpleQueryMessage;

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_refused_row_is_a_dead_letter_and_is_written_after_all_without_the_rule() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let table = world.table(&COLUMNS).await.unwrap();
    let name = &table.name;
    let config = postgres.config(&[&table]).unwrap();
    let config = edited(&config, "[sink]", "[sink]\non_violation = \"reject\"");
    world
        .sql(&[&format!("INSERT INTO {name} VALUES (1, 'a')")])
        .await
        .unwrap();
    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();

    let reader = postgres.connect().await.unwrap();
    let rule = format!("ALTER TABLE {name} ADD CONSTRAINT no_bad CHECK (v <> 'bad')");
    reader.batch_execute(&rule).await.unwrap();
    for change in [
        format!("INSERT INTO {name} VALUES (2, 'bad')"),
        format!("UPDATE {name} SET v = 'bad' WHERE k = 1"),
        format!("INSERT INTO {name} VALUES (3, 'c')"),
    ] {
        world.sql(&[&change]).await.unwrap();
    }
    let keys = format!("SELECT coalesce(array_agg(k), '{{}}') FROM {name}");
    host.until("only the accepted row", async |_| {
        reader
            .query_one(&keys, &[])
            .await
            .unwrap()
            .get::<_, Vec<i32>>(0)
            == [3]
    })
    .await;
    host.terminate().unwrap();
    assert_eq!(host.end(PATIENCE).await.unwrap().code, Some(0));
    let letters = std::fs::read_to_string(world.file("dead-letters.jsonl")).unwrap();
    assert_eq!(letters.matches("no_bad").count(), 2, "{letters}");

    let no_rule = format!("ALTER TABLE {name} DROP CONSTRAINT no_bad");
    reader.batch_execute(&no_rule).await.unwrap();
    command(&postgres, &["dlq", "replay", "--all", "--yes"], true).await;
    postgres.look(&[&table]).await.unwrap().unwrap();
}

/// Nothing that the database says may bring values of rows into the log, and the password is never there.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn what_a_trigger_says_about_rows_is_in_no_log() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let name = &table.name;
    let owner = postgres.connect().await.unwrap();
    let before = format!(
        "CREATE TABLE {name} (k int PRIMARY KEY, v text);
         CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           RAISE WARNING 'a row has %', NEW.v;
           IF NEW.k = 2 THEN RAISE 'no %', NEW.v USING ERRCODE = 'ZZ001'; END IF;
           RETURN NEW; END $$;
         CREATE TRIGGER tell BEFORE INSERT ON {name} FOR EACH ROW EXECUTE FUNCTION tell()"
    );
    owner.batch_execute(&before).await.unwrap();
    let config = postgres.config(&[&table]).unwrap();
    let file = postgres.world.config_file(&config).unwrap();
    let component = guest("postgres").unwrap();
    let arguments = [
        "run".as_ref(),
        component.as_ref(),
        "--config".as_ref(),
        file.as_ref(),
    ];
    let folder = file.parent().unwrap();
    let mut host = Host::start_logged(&arguments, folder, Some("trace")).unwrap();
    let insert = |k: u32| format!("INSERT INTO {name} VALUES ({k}, 'canary-value')");
    postgres.world.sql(&[&insert(1)]).await.unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    postgres.world.sql(&[&insert(2)]).await.unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert!(ended.output.contains("ZZ001"), "{}", ended.output);
    for secret in ["canary-value", postgres_server::PASSWORD] {
        let lines = ended.output.lines();
        let found: Vec<_> = lines.filter(|line| line.contains(secret)).collect();
        assert!(found.is_empty(), "{found:#?}");
    }
}

/// The rows of one view are replaced while those of the other go on. Each look of a reader must find
/// both at the same frontier.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_view_that_is_read_anew_stays_at_one_time_with_the_others() {
    let postgres = e2e::simulated(Postgres::start()).await.unwrap();
    let world = &postgres.world;
    let control = world.control().unwrap();
    let lost = world.table(&COLUMNS).await.unwrap();
    let kept = world.table(&COLUMNS).await.unwrap();
    let tables = [&lost, &kept];
    let config = postgres.config(&tables).unwrap();
    let again = "source.on_history_loss = \"resnapshot\"\ncommit.idle_interval";
    let config = edited(&config, "commit.idle_interval", again);
    let rows: Vec<_> = (0..300).map(|k| format!("({k}, 'v{k}')")).collect();
    for table in tables {
        let insert = format!("INSERT INTO {} VALUES {}", table.name, rows.join(", "));
        world.sql(&[&insert]).await.unwrap();
    }
    let reader = postgres.connect().await.unwrap();
    // One statement sees one moment of everything.
    let both = format!(
        "SELECT frontier::text, (SELECT array_agg(t ORDER BY k)::text FROM {} AS t),
           (SELECT array_agg(t ORDER BY k)::text FROM {} AS t) FROM mz_wasm_sink",
        lost.name, kept.name
    );
    let read = async || {
        let row = reader.query_one(&both, &[]).await.unwrap();
        [0, 1, 2].map(|column| row.get::<_, String>(column))
    };
    let mut host = postgres.host_with(&config).unwrap();
    for round in 0..3 {
        postgres.caught_up(&tables, &mut host).await.unwrap();
        host.kill_9().unwrap();
        let change = async |k: usize| {
            for table in tables {
                let name = &table.name;
                let delete = format!("DELETE FROM {name} WHERE k = {k}");
                let insert = format!("INSERT INTO {name} VALUES ({}, '{round}')", 1000 + k);
                world.sql(&[&delete, &insert]).await.unwrap();
            }
        };
        let before = read().await;
        change(100 * round).await;
        let now = world.now(&lost).await.unwrap();
        control.compact(&lost.name, now).unwrap();
        host = postgres.host_with(&config).unwrap();
        // Materialize cannot show the old rows any more, but they stay until the new ones are there.
        let mut seen = read().await;
        // The last commit of the killed worker can still arrive, and advance only the frontier.
        while seen[0].parse::<u64>().unwrap() <= now {
            assert_eq!(seen[1..], before[1..]);
            assert!(host.runs().unwrap(), "{}", host.output());
            seen = read().await;
        }
        for k in 1..10 {
            change(100 * round + k).await;
            postgres.look(&tables).await.unwrap().unwrap();
        }
        postgres.caught_up(&tables, &mut host).await.unwrap();
        let output = host.output();
        assert!(output.contains("taking a new snapshot"), "{output}");
    }
}

/// The sink asks for the upsert envelope. If it saw the key here, it would take every change for the
/// last one of its key.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn with_the_diff_envelope_rows_are_counted_even_if_a_key_is_configured() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let change = async |sql: &str| {
        let sql = sql.replace("TABLE", &table.name);
        postgres.world.sql(&[&sql]).await.unwrap();
    };
    let config = postgres.config(&[&table]).unwrap();
    let envelope = "source.envelope = \"diff\"\ncommit.idle_interval";
    let config = edited(&config, "commit.idle_interval", envelope);
    change("INSERT INTO TABLE VALUES (1, 'z'), (1, 'z'), (2, 'b')").await;
    let mut host = postgres.host_with(&config).unwrap();
    counted(&postgres, &table, &mut host).await;
    for value in ["a", "zz"] {
        change(&format!("UPDATE TABLE SET v = '{value}' WHERE k = 1")).await;
        change("INSERT INTO TABLE VALUES (2, NULL)").await;
        counted(&postgres, &table, &mut host).await;
    }
}

/// Waits until everything written so far is committed. Then the rows, each as often as `mz_count`
/// says, must be those of the table in Materialize at the committed frontier.
async fn counted(postgres: &Postgres, table: &Table, host: &mut Host) {
    let time = postgres.world.now(table).await.unwrap();
    let reader = postgres.connect().await.unwrap();
    let name = &table.name;
    let found =
        format!("SELECT frontier, k, v FROM mz_wasm_sink, {name}, generate_series(1, mz_count)");
    let mut wait = Wait::new(format!("a commit of {time}"));
    loop {
        // One statement sees one moment of both tables. At first, they may not exist yet.
        let rows = reader.simple_query(&found).await.unwrap_or_default();
        let rows = rows.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        let text = |value: Option<&str>| value.map(str::to_owned);
        let mut rows: Vec<_> = rows
            .map(|row| [0, 1, 2].map(|at| text(row.get(at))))
            .collect();
        let frontier = rows
            .first()
            .and_then(|row| row[0].as_ref()?.parse::<u64>().ok());
        if let Some(frontier) = frontier.filter(|frontier| *frontier > time) {
            let sql = format!("SELECT * FROM {name} AS OF {}", frontier - 1);
            let mut expected = postgres.world.sql(&[&sql]).await.unwrap();
            expected.sort();
            rows.sort();
            let rows: Vec<_> = rows.iter().map(|row| row[1..].to_vec()).collect();
            assert_eq!(rows, expected);
            return;
        }
        wait.pending_on(host, frontier).await.unwrap();
    }
}

/// Runs a command with the configuration of the last worker. Returns its output.
async fn command(postgres: &Postgres, arguments: &[&str], succeeds: bool) -> String {
    let component = guest("postgres").unwrap();
    let file = postgres.world.file("mz-wasm-sink.toml");
    let mut arguments: Vec<&OsStr> = arguments.iter().map(AsRef::as_ref).collect();
    arguments.extend([OsStr::new("--config"), file.as_ref(), component.as_ref()]);
    let host = Host::start_with(&arguments, file.parent().unwrap()).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code == Some(0), succeeds, "{}", ended.output);
    ended.output
}

/// Waits until a query returns a row.
async fn until(postgres: &Postgres, host: &mut Host, query: &str) {
    let reader = postgres.connect().await.unwrap();
    host.until(query, async |_| {
        !reader.query(query, &[]).await.unwrap().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn converted_values_verify_and_a_repair_does_not_cascade() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let columns = [
        ("k", "int"),
        ("parent", "int"),
        ("v", "text"),
        ("n", "text"),
    ];
    let table = world.table(&columns).await.unwrap();
    let name = &table.name;
    let owner = postgres.connect().await.unwrap();
    let create = format!(
        "CREATE TABLE {name} (k smallint PRIMARY KEY,
           parent int REFERENCES {name} ON DELETE CASCADE DEFERRABLE, v text, n numeric(4, 2));
         CREATE TABLE notes (k int REFERENCES {name} ON DELETE CASCADE)"
    );
    owner.batch_execute(&create).await.unwrap();
    let insert = format!(
        "INSERT INTO {name} VALUES (1, NULL, E'a\\u0000', '1.5'), (2, 1, 'b', '2'), \
         (3, 1, 'c', '1.555'), (70000, 1, 'd', '4')"
    );
    world.sql(&[&insert]).await.unwrap();
    let config =
        postgres.config(&[&table]).unwrap() + "on_nul = \"replace\"\non_violation = \"reject\"\n";
    let mut host = postgres.host_with(&config).unwrap();
    until(
        &postgres,
        &mut host,
        &format!("SELECT FROM {name} WHERE v = 'a\u{fffd}'"),
    )
    .await;
    let output = command(&postgres, &["verify"], true).await;
    assert!(
        output.contains("2 rows are equal, 2 differ because of dead letters"),
        "{output}"
    );
    assert!(!output.contains("not compared: older rows"), "{output}");

    let damage = format!(
        "INSERT INTO notes VALUES (2); INSERT INTO {name} VALUES (9);
         UPDATE {name} SET parent = 9 WHERE k = 1"
    );
    owner.batch_execute(&damage).await.unwrap();
    command(&postgres, &["verify"], false).await;
    command(&postgres, &["verify", "--repair", "--yes"], true).await;
    assert_eq!(owner.query("TABLE notes", &[]).await.unwrap().len(), 1);

    // A delete that would cascade is a dead letter, which can be replayed when the child has moved.
    let next = format!("INSERT INTO {name} VALUES (5, NULL, 'e', '5')");
    let [a, b, c] = [1, 3, 70000].map(|k| format!("DELETE FROM {name} WHERE k = {k}"));
    world.sql(&[&a, &b, &c, &next]).await.unwrap();
    until(
        &postgres,
        &mut host,
        &format!("SELECT FROM {name} WHERE k = 5"),
    )
    .await;
    world
        .sql(&[&format!("UPDATE {name} SET parent = 5")])
        .await
        .unwrap();
    until(
        &postgres,
        &mut host,
        &format!("SELECT FROM {name} WHERE parent = 5"),
    )
    .await;
    host.terminate().unwrap();
    assert!(
        host.end(PATIENCE)
            .await
            .unwrap()
            .output
            .contains("still-referenced")
    );
    command(&postgres, &["dlq", "replay", "--all", "--yes"], true).await;
    let output = command(&postgres, &["verify"], true).await;
    assert!(output.contains("2 rows are equal\n"), "{output}");
    assert_eq!(owner.query("TABLE notes", &[]).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_recreated_table_stops_every_worker_until_a_resnapshot() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let name = &table.name;
    postgres
        .world
        .sql(&[&format!("INSERT INTO {name} VALUES (1, 'a')")])
        .await
        .unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let recreate = format!("DROP TABLE {name}; CREATE TABLE {name} (k int PRIMARY KEY, v text)");
    postgres
        .connect()
        .await
        .unwrap()
        .batch_execute(&recreate)
        .await
        .unwrap();
    let first = host.end(PATIENCE).await.unwrap();
    let second = postgres
        .host(&[&table])
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    for ended in [first, second] {
        assert!(
            ended.output.contains("mz-wasm-sink resnapshot"),
            "{}",
            ended.output
        );
    }
    command(&postgres, &["resnapshot", "--yes"], true).await;
    let mut host = postgres.host(&[&table]).unwrap();
    until(&postgres, &mut host, &format!("SELECT FROM {name}")).await;
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn each_refused_row_of_a_snapshot_is_one_dead_letter() {
    let count: usize = std::env::var("POSTGRES_ROWS").map_or(200, |rows| rows.parse().unwrap());
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let name = &table.name;
    let owner = postgres.connect().await.unwrap();
    // The first rule is applied in each pass over the batch, and the second only in the last.
    let create = format!("CREATE TABLE {name} (k int PRIMARY KEY, v varchar(1) CHECK (v <> 'x'))");
    owner.batch_execute(&create).await.unwrap();
    let rows: Vec<_> = (0..count)
        .map(|k| format!("({k}, '{}')", ["a", "a ", "b", "x"][k % 4]))
        .collect();
    let insert = format!("INSERT INTO {name} VALUES {}", rows.join(", "));
    postgres.world.sql(&[&insert]).await.unwrap();
    let config = postgres.config(&[&table]).unwrap() + "on_violation = \"reject\"\n";
    let mut host = postgres.host_with(&config).unwrap();
    until(
        &postgres,
        &mut host,
        &format!("SELECT FROM {name} HAVING count(*) * 2 = {count}"),
    )
    .await;
    let letters = std::fs::read_to_string(postgres.world.file("dead-letters.jsonl")).unwrap();
    assert_eq!(letters.lines().count(), count / 2);
}
