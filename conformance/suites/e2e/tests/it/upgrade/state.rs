//! Ledgers, embeddings and ownership marks of a release are used. A sink that ignored them would
//! still resume.

use std::collections::BTreeMap;
use std::fs;

use e2e::release::{AUCTIONS, Deployment, fixtures};
use e2e::{PATIENCE, edited, guest};
use serde_json::{Value, json};

use super::{AFTER_UPGRADE, DURING_UPGRADE, assert_contains, await_log, restore};

/// What happens to the column `item` in the gap. Only the ledger has the previous values.
const TRANSITIONS: [&str; 3] = [r#""lamp" "new""#, r#""vase" null"#, r#"null "back""#];

/// The host counts the update as a retraction and an addition.
const TRANSITION_ROWS: usize = 4;

/// The `item` of the event that the release's receiver refused.
const REFUSED: &str = r#"café "table""#;

/// Restores a case with the release's component if that is kept, and otherwise with today's.
pub async fn restore_case(commit: &str, case: &str) -> Deployment {
    let name = case.split_once('-').unwrap().0.replace('_', "-");
    let mut component = fixtures(commit).join(&name).with_extension("wasm");
    if !component.exists() {
        component = guest(&name).unwrap();
    }
    restore(&fixtures(commit).join(case), &component).await
}

async fn run_until(deployment: &mut Deployment, expected: &str) -> String {
    let mut host = deployment.run().unwrap();
    await_log(deployment, &mut host, expected).await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean()
}

/// Changes rows and loses their history. The first start must close the gap with `rows` rows.
async fn resync(deployment: &mut Deployment, rows: usize) {
    const GAP_CLOSED: &str = "during the gap were not sent";
    deployment.execute(DURING_UPGRADE).await.unwrap();
    deployment.execute(AFTER_UPGRADE).await.unwrap();
    for table in [AUCTIONS, "market.bids"] {
        deployment.control.compact(table, u64::MAX).unwrap();
    }
    let log = run_until(deployment, GAP_CLOSED).await;
    let gap = log.lines().find(|line| line.contains(GAP_CLOSED)).unwrap();
    assert!(gap.contains("resynced"), "{log}");
    let written = gap.split(' ').find_map(|word| word.strip_prefix("rows="));
    assert_eq!(written, Some(rows.to_string().as_str()), "{log}");
}

/// Commands must find the dead letter before any new worker has run.
async fn assert_dead_letter(deployment: &Deployment, key: Value) {
    let list = deployment.sink_command(&["dlq", "list", "--json"]).await;
    assert_contains(&list.unwrap(), &format!(r#""row_key":{key}"#));
}

pub fn take_events(deployment: &Deployment) -> Vec<Value> {
    let requests = deployment.receiver.take_received();
    let events = requests
        .iter()
        .map(|request| serde_json::from_slice(&request.body));
    events.map(Result::unwrap).collect()
}

async fn replay_event(deployment: &Deployment) -> Value {
    let replay = deployment.sink_command(&["dlq", "replay", "--all", "--yes"]);
    assert_contains(&replay.await.unwrap(), "1 dead letter replayed");
    let [event] = take_events(deployment).try_into().unwrap();
    event
}

pub fn sorted(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<_> = lines.collect();
    lines.sort();
    lines
}

pub async fn keyed_ledger(commit: &str, case: &str) {
    let mut deployment = restore_case(commit, case).await;
    let key = json!({ "auction_id": "4", "buyer": "duplicate" });
    assert_dead_letter(&deployment, key).await;
    // One row for each statement, where a snapshot has eight.
    resync(&mut deployment, 5).await;
    deployment.sink_command(&["verify"]).await.unwrap();
}

pub async fn plain_events(commit: &str) {
    let mut deployment = restore_case(commit, "webhook-file").await;
    assert_dead_letter(&deployment, json!({ "auction_id": "1" })).await;
    resync(&mut deployment, 3).await;
    let change =
        |event: Value| format!("{} {}", event["op"], event["row"]["auction_id"]).replace('"', "");
    let changes = sorted(take_events(&deployment).into_iter().map(change));
    // Key 1 has a dead letter, so its row waits for the replay.
    assert_eq!(changes, ["delete 4", "put 2", "put 3"]);
    assert_eq!(replay_event(&deployment).await["row"]["item"], REFUSED);
}

/// Moves the ledger of `webhook-file` into the release's tables. Both stores hold the same bytes.
async fn move_ledger_to_postgres(commit: &str, deployment: &Deployment) {
    let dump = fs::read_to_string(fixtures(commit).join("webhook-debezium/postgres.sql")).unwrap();
    let mut sql = dump
        .lines()
        .filter(|line| !line.starts_with("INSERT"))
        .collect::<Vec<_>>()
        .join("\n");
    let file = deployment.path("events.checkpoint.ledger");
    let sqlite = rusqlite::Connection::open(&file).unwrap();
    for (table, query) in [
        (
            "ledgers",
            "SELECT quote(version) || ',' || quote(json) FROM manifest",
        ),
        (
            "ledger_pages",
            r"SELECT id || ',' || quote('\x' || hex(page)) FROM pages",
        ),
    ] {
        let mut query = sqlite.prepare(query).unwrap();
        for values in query.query_map([], |row| row.get::<_, String>(0)).unwrap() {
            sql += &format!(
                "\nINSERT INTO public.mz_wasm_sink_{table} VALUES ('auction-search', {});",
                values.unwrap()
            );
        }
    }
    drop(sqlite);
    fs::remove_file(file).unwrap();
    deployment
        .database
        .connect()
        .await
        .unwrap()
        .batch_execute(&sql)
        .await
        .unwrap();
    let path = deployment.path("mz-wasm-sink.toml");
    let url = deployment.database.url();
    let config = fs::read_to_string(&path).unwrap();
    fs::write(
        path,
        format!("{config}\n[ledger]\nstore = 'postgres:main'\n[postgres.main]\nurl = '{url}'\n"),
    )
    .unwrap();
}

/// Ordinary changes keep the release's digests, the first resync replaces them, and the next uses them.
pub async fn gains_digests(commit: &str, is_in_postgres: bool) {
    let mut deployment = restore_case(commit, "webhook-file").await;
    if is_in_postgres {
        move_ledger_to_postgres(commit, &deployment).await;
    }
    super::resume(&mut deployment, &fixtures(commit)).await;
    take_events(&deployment);
    deployment.control.overstate_sizes(32 << 20);
    for (item, read, expected) in [
        ("first", "its ledger is from an earlier release", &["first"]),
        ("second", "only the buckets that differ", &["second"]),
    ] {
        let update = format!("UPDATE {AUCTIONS} SET item = '{item}' WHERE auction_id = 2");
        deployment.execute(&[&update, "SELECT 1"]).await.unwrap();
        deployment.control.compact(AUCTIONS, u64::MAX).unwrap();
        assert_contains(&run_until(&mut deployment, "resynced").await, read);
        let events = take_events(&deployment).into_iter();
        assert_eq!(
            sorted(events.map(|event| event["row"]["item"].as_str().unwrap().into())),
            expected
        );
    }
}

/// The first resync of a large view reads only the buckets that differ from the release's digests.
pub async fn bucket_digests(commit: &str) {
    let mut deployment = restore_case(commit, "webhook-file").await;
    deployment.control.overstate_sizes(32 << 20);
    let update = format!("UPDATE {AUCTIONS} SET item = 'new' WHERE auction_id = 2");
    deployment.execute(&[&update, "SELECT 1"]).await.unwrap();
    deployment.control.compact(AUCTIONS, u64::MAX).unwrap();
    let log = run_until(&mut deployment, "resynced").await;
    assert_contains(&log, "only the buckets that differ");
    let events = take_events(&deployment).into_iter();
    let items = sorted(events.map(|event| event["row"]["item"].as_str().unwrap().into()));
    // The row of the release's dead letter waits for its replay.
    assert_eq!(items, ["new"]);
}

/// `pointer` leads to the object with `before` and `after` in an event of this format.
pub async fn envelope(commit: &str, format: &str, pointer: &str) {
    let mut deployment = restore_case(commit, &format!("webhook-{format}")).await;
    assert_dead_letter(&deployment, json!({ "auction_id": "1" })).await;
    resync(&mut deployment, TRANSITION_ROWS).await;
    let item = |event: &Value, side: &str| event.pointer(pointer).unwrap()[side]["item"].clone();
    let transition = |event| format!("{} {}", item(&event, "before"), item(&event, "after"));
    let events = take_events(&deployment).into_iter();
    assert_eq!(sorted(events.map(transition)), TRANSITIONS);
    assert_eq!(item(&replay_event(&deployment).await, "after"), REFUSED);
}

pub async fn before_after(commit: &str) {
    let mut deployment = restore_case(commit, "redis_streams-events").await;
    resync(&mut deployment, TRANSITION_ROWS).await;
    let range = deployment
        .redis
        .query(&["XRANGE", "auction_board", "-", "+"]);
    let entries: Vec<(String, BTreeMap<String, String>)> = range.await.unwrap();
    let item = |row: &str| serde_json::from_str::<Value>(row).unwrap()["item"].clone();
    // The release appended five rows and two changes.
    let added = entries[7..].iter();
    let added = added.map(|(_, row)| format!("{} {}", item(&row["before"]), item(&row["after"])));
    assert_eq!(sorted(added), TRANSITIONS);
}

/// A new snapshot embeds only the texts that the release has not stored.
pub async fn embeddings(commit: &str, case: &str) {
    let component = guest(case.split_once('-').unwrap().0).unwrap();
    let mut deployment = restore(&fixtures(commit).join(case), &component).await;
    deployment.embeddings.start_recording();
    deployment.execute(AFTER_UPGRADE).await.unwrap();
    deployment
        .sink_command(&["resnapshot", "--yes"])
        .await
        .unwrap();
    let log = run_until(&mut deployment, " committed ").await;
    assert_contains(&log, "with a snapshot");
    let texts = deployment
        .embeddings
        .take_recording()
        .into_iter()
        .flat_map(|request| {
            let mut body: Value = serde_json::from_str(&request.body).unwrap();
            serde_json::from_value::<Vec<String>>(body["input"].take()).unwrap()
        });
    assert_eq!(sorted(texts), ["back", "new"], "{log}");
}

/// Another sink id is refused with the name of the owner, which then retires.
async fn refuse_rival_and_retire(deployment: &Deployment, code: &str) {
    let path = deployment.path("mz-wasm-sink.toml");
    let config = fs::read_to_string(&path).unwrap();
    fs::write(&path, edited(&config, "auction-search", "rival")).unwrap();
    let refused = deployment.run().unwrap().end(PATIENCE).await.unwrap();
    assert_contains(&refused.output, code);
    assert_contains(refused.error(), "auction-search");
    fs::write(&path, config).unwrap();
    deployment.sink_command(&["retire", "--yes"]).await.unwrap();
}

pub async fn postgres_ownership(commit: &str) {
    let deployment = restore_case(commit, "postgres-table").await;
    refuse_rival_and_retire(&deployment, "table-taken").await;
    // `retire` drops only a table that is marked as created by the sink.
    let client = deployment.database.connect().await.unwrap();
    let tables = "SELECT FROM pg_tables WHERE tablename IN ('auction_board', 'bids')";
    assert!(client.query(tables, &[]).await.unwrap().is_empty());
}

pub async fn redis_ownership(commit: &str) {
    let case = fixtures(commit).join("redis-views");
    let deployment = restore(&case, &guest("redis").unwrap()).await;
    refuse_rival_and_retire(&deployment, "keys-owned").await;
    let left: Vec<String> = deployment.redis.query(&["KEYS", "bid:*"]).await.unwrap();
    assert_eq!(left, [""; 0]);
}

/// Another sink with the same id has stamped the configured file, so the dead letter is in a partition.
pub async fn partition(commit: &str) {
    let mut deployment = restore_case(commit, "webhook-partition").await;
    assert_dead_letter(&deployment, json!({ "auction_id": "1" })).await;
    resync(&mut deployment, 3).await;
    take_events(&deployment);
    assert_eq!(replay_event(&deployment).await["row"]["item"], REFUSED);
}

pub async fn last_failure(commit: &str) {
    let deployment = restore_case(commit, "webhook-failure").await;
    let status = deployment.sink_command(&["status", "--failure"]).await;
    assert_contains(&status.unwrap(), "403");
}

/// The release's repair has failed to delete another writer's document, and left its key in the ledger.
pub async fn failed_repair(commit: &str) {
    let mut deployment = restore_case(commit, "meilisearch-repair").await;
    deployment.add_foreign_document();
    let status = deployment.sink_command(&["status"]).await;
    assert_contains(&status.unwrap(), "1 extra");
    resync(&mut deployment, 3).await;
    assert_eq!(
        deployment.indexes.documents("main", "auction_board").len(),
        5
    );
}

/// The release's target has refused the first row, whose key another writer then takes.
pub async fn shared_ledger(commit: &str) {
    let mut deployment = restore_case(commit, "meilisearch-shared").await;
    assert_dead_letter(&deployment, json!({ "auction_id": "1" })).await;
    let foreign = json!({ "auction_id": 1, "item": "foreign" });
    (deployment.indexes).insert("main", "auction_board", "auction_id", foreign);
    let leave = "DELETE FROM market.auction_board WHERE auction_id IN (1, 4)";
    deployment.execute(&[leave]).await.unwrap();
    let mut host = deployment.run().unwrap();
    deployment.caught_up(&mut host).await.unwrap();
    assert_contains(&host.output(), "resuming from the last commit");
    let documents = deployment.indexes.documents("main", "auction_board");
    let items = sorted(
        documents
            .iter()
            .map(|document| document["item"].to_string()),
    );
    assert_eq!(items, [r#""foreign""#, r#""lamp""#, "null"]);
}

pub async fn recorded_endpoint(commit: &str) {
    let mut deployment = restore_case(commit, "turbopuffer-views").await;
    let path = deployment.path("mz-wasm-sink.toml");
    let setting = format!("endpoint = \"{}", deployment.embeddings.url());
    let config = fs::read_to_string(&path).unwrap();
    fs::write(&path, edited(&config, &setting, &format!("{setting}/v2"))).unwrap();
    let log = run_until(&mut deployment, "resuming from the last commit").await;
    assert_contains(&log, "the embeddings endpoint of `meaning` has changed");
}
