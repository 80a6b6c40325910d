//! Dead letters in a PostgreSQL table.

use e2e::kubernetes::eventually;
use e2e::{Ended, Host, PATIENCE, Postgres, edited, guest};
use tokio_postgres::Client;

use super::{COLUMNS, says};

const LETTERS: &str = "mz_wasm_sink_dead_letters";

async fn count(client: &Client, rows: &str) -> usize {
    let rows = client.query(&format!("SELECT FROM {rows}"), &[]).await;
    rows.map_or(0, |rows| rows.len())
}

async fn until(client: &Client, rows: &str, expected: usize) {
    let check = async || {
        let found = count(client, rows).await;
        Ok((found == expected)
            .then_some(())
            .ok_or(format!("{found} in {rows}")))
    };
    eventually(check).await.unwrap();
}

async fn command(postgres: &Postgres, arguments: &str) -> Ended {
    let config = postgres.world.file("mz-wasm-sink.toml");
    let component = guest("postgres").unwrap();
    let words = arguments.split(' ').map(|word| match word {
        "SINK" => component.as_os_str(),
        word => word.as_ref(),
    });
    let words: Vec<_> = words
        .chain(["--config".as_ref(), config.as_os_str()])
        .collect();
    let host = Host::start_with(&words, config.parent().unwrap()).unwrap();
    host.end(PATIENCE).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_keeps_each_dead_letter_once_through_crashes_and_serves_the_commands() {
    let postgres = Postgres::start().await.unwrap();
    let database = postgres_server::database().await.unwrap();
    let state = database.connect().await.unwrap();
    let target = postgres.connect().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let name = &table.name;
    let insert = async |values: &str| {
        let insert = format!("INSERT INTO {name} VALUES {values}");
        postgres.world.sql(&[&insert]).await.unwrap();
    };
    let config = edited(
        &postgres.config(&[&table]).unwrap(),
        "dead_letter.path = \"dead-letters.jsonl\"",
        "dead_letter.store = \"postgres:state\"",
    );
    let url = database.url();
    let config = format!("{config}on_violation = \"reject\"\n[postgres.state]\nurl = \"{url}\"\n");
    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    says(&command(&postgres, "dlq list").await, 0, "no dead letters");
    let rule = format!("ALTER TABLE {name} ADD CONSTRAINT rule CHECK (v <> 'canary')");
    target.batch_execute(&rule).await.unwrap();
    insert("(1, 'canary'), (2, 'a')").await;
    until(&target, name, 1).await;
    assert_eq!(count(&state, LETTERS).await, 1);

    // The worker dies while it inserts a dead letter, over a connection that it had to renew.
    let others = "pg_stat_activity WHERE datname = current_database() AND usename = user \
                  AND pid <> pg_backend_pid()";
    let lock = format!(
        "SELECT pg_terminate_backend(pid) FROM {others}; BEGIN; LOCK {LETTERS} IN SHARE MODE"
    );
    state.batch_execute(&lock).await.unwrap();
    insert("(3, 'canary'), (4, 'a')").await;
    until(
        &state,
        &format!("pg_locks WHERE relation = '{LETTERS}'::regclass AND NOT granted"),
        1,
    )
    .await;
    host.kill_9().unwrap();
    state.batch_execute("COMMIT").await.unwrap();
    assert_eq!(
        count(&target, name).await,
        1,
        "committed before its dead letter"
    );

    // Neither a full store nor one that refuses the row lets the batch commit.
    let full = postgres.host_with(&format!("limits.dead_letter_file = \"1B\"\n{config}"));
    let ended = full.unwrap().end(PATIENCE).await.unwrap();
    says(&ended, 1, "`limits.dead_letter_file` allows 1");
    let refuse = format!("ALTER TABLE {LETTERS} ADD CONSTRAINT refuse CHECK (false) NOT VALID");
    state.batch_execute(&refuse).await.unwrap();
    let ended = postgres
        .host_with(&config)
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    says(&ended, 1, "mz_wasm_sink_dead_letters cannot be used");
    assert!(!ended.output.contains("canary"), "{}", ended.output);
    assert_eq!(count(&target, name).await, 1);
    let accept = format!("ALTER TABLE {LETTERS} DROP CONSTRAINT refuse");
    state.batch_execute(&accept).await.unwrap();

    let mut host = postgres.host_with(&config).unwrap();
    insert("(5, 'canary'), (6, 'a')").await;
    until(&target, name, 3).await;
    assert_eq!(count(&state, LETTERS).await, 3);
    says(&command(&postgres, "dlq list").await, 0, "3 dead letters");
    says(
        &command(&postgres, "verify SINK").await,
        0,
        "3 differ because of dead letters",
    );

    let key = format!("hashtextextended('{LETTERS} e2e', 0)");
    state
        .batch_execute(&format!("SELECT pg_advisory_lock({key})"))
        .await
        .unwrap();
    says(
        &command(&postgres, "dlq discard --all --yes").await,
        1,
        "another dlq command",
    );
    state
        .batch_execute("SELECT pg_advisory_unlock_all()")
        .await
        .unwrap();
    let last = format!("SELECT id FROM {LETTERS} ORDER BY position DESC LIMIT 1");
    let id: String = state.query_one(&last, &[]).await.unwrap().get(0);
    says(
        &command(&postgres, &format!("dlq show {id}")).await,
        0,
        "canary",
    );
    says(
        &command(&postgres, &format!("dlq discard {id} --yes")).await,
        0,
        "1 dead letter discarded",
    );
    postgres
        .world
        .sql(&[&format!("DELETE FROM {name} WHERE k = 5")])
        .await
        .unwrap();

    // Unlike a file, the table is not locked by the running worker.
    let allow = format!("ALTER TABLE {name} DROP CONSTRAINT rule");
    target.batch_execute(&allow).await.unwrap();
    insert("(7, 'a')").await;
    until(&target, name, 4).await;
    says(
        &command(&postgres, "dlq replay SINK --all --yes").await,
        0,
        "2 dead letters replayed",
    );
    assert_eq!(count(&state, LETTERS).await, 0);
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}
