//! Each case stops a deployed sink, does what the error advises, and verifies the running sink.

mod codes;

use super::*;
use Action::*;
use materialize_sim::Failure;

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Swaps in a view with these columns and rows.
    Swap(&'static str, &'static str),
    /// Statements for Materialize.
    Source(&'static str),
    /// Statements for PostgreSQL, as a superuser. `ROLE` is the sink's role.
    Sql(&'static str),
    /// Method, path and body. `ACTIVE` is the first namespace or index.
    Http(&'static str, &'static str, &'static str),
    /// Replaces a part of the configuration.
    Edit(&'static str, &'static str),
    /// Adds a setting outside of `[sink]`.
    Set(&'static str),
    /// Adds a setting to `[sink]`.
    Sink(&'static str),
    LoseHistory,
    /// The view computes an error.
    Poison,
    Cure,
    /// Does something to the simulated Materialize.
    Simulate(fn(&Control)),
    /// Does something to the path `folder` beside the configuration.
    Folder(fn(&std::path::Path) -> std::io::Result<()>),
    /// Starts a worker.
    Start,
    /// Starts a second worker beside the first, and stops it once it has committed.
    TakeOver,
    /// The command fails with this code and this advice.
    Fails(&'static str, &'static str, &'static str),
    /// The worker, or a new one, stops with this code and this advice.
    Stops(&'static str, &'static str),
    /// Runs the last command in the error.
    AdvisedCommand,
    /// Runs a command that a component can only mention.
    Command(&'static str),
    /// Writes the output of a command to a file, which later commands call `SAVED`.
    Save(&'static str),
    /// Runs the SQL in the error that starts with this word.
    AdvisedSql(&'static str),
    /// The same in Materialize.
    AdvisedSource(&'static str),
}

const FOLLOW: &str = "source.on_schema_change = 'follow'";
const STOP: &str = "source.on_schema_change = 'stop'";
const STOP_AT_ERROR: &str = "source.on_view_error = 'stop'";
const NO_FOLLOW: Action = Edit(FOLLOW, STOP);
const SAME: Action = Swap(COLUMNS, "(3, 'c', 1)");
const WIDER: Action = Swap("k int, n bigint, w text", "(2, 5000000000, 'w')");
const INSERT: Action = Source("INSERT INTO blue.t VALUES (3, 'a', -1)");
const STOP_AT_GAP: &str = "source.on_history_loss = 'stop'";
const REJECT: Action = Sink("on_violation = 'reject'");
const REPLACE: Action = Sink("on_existing = 'replace'");
const DELETE_DOCUMENT: Action = Http("POST", "/checkpoints", r#"{"deletes": ["e2e"]}"#);

/// For every built-in sink that stores rows.
#[rustfmt::skip]
const HOST: &[&[Action]] = &[
    &[NO_FOLLOW, WIDER, Stops("schema-mismatch", r#"is now "n" bigint, "w" text"#), AdvisedCommand],
    &[NO_FOLLOW, WIDER, Stops("schema-mismatch", "on_schema_change"), Edit(STOP, FOLLOW)],
    &[Swap("k smallint, v int", "(2, 1)"), Stops("schema-mismatch", "--view t"), AdvisedCommand],
    &[Edit("['k']", "['v']"), Stops("configuration-changed", "source.key"), AdvisedCommand],
    &[Swap("j text, n int", "('x', 1)"), Edit("['k']", "['j']"), Stops("configuration-changed", "key"), AdvisedCommand],
    &[Edit("['k']", "['v']"), Stops("configuration-changed", "change it back"), Edit("['v']", "['k']")],
    &[Edit(T, U), Stops("configuration-changed", "source.name"), AdvisedCommand],
    &[Edit("'blue.t'", "'u', name = 't'"), Stops("configuration-changed", "source.object"), AdvisedCommand],
    &[NO_FOLLOW, SAME, Stops("object-replaced", "resnapshot"), AdvisedCommand],
    &[NO_FOLLOW, SAME, Stops("object-replaced", "refollow"), Set("source.refollow = true")],
    &[NO_FOLLOW, Start, Source("DROP TABLE blue.t"), Stops("object-dropped", "create it again"),
      Source("CREATE TABLE blue.t (k int, v text, n int) WITH (RETAIN HISTORY FOR '1h')"),
      Set("source.refollow = true")],
    &[INSERT, LoseHistory],
    &[Set(STOP_AT_GAP), INSERT, LoseHistory, Stops("history-lost", "resnapshot"), AdvisedCommand],
    &[Set(STOP_AT_GAP), INSERT, LoseHistory, Stops("history-lost", "on_history_loss"), Edit("'stop'", "'resync'")],
    &[Set(STOP_AT_ERROR), Poison, Stops("stream-poisoned", "resnapshot"), Cure, AdvisedCommand],
    &[Set(STOP_AT_ERROR), Poison, Stops("stream-poisoned", "on_view_error"), Cure,
      Edit(STOP_AT_ERROR, "source.on_view_error = 'wait'")],
    &[Set("source.on_key_violation = 'stop'"), Source("INSERT INTO blue.t VALUES (3, 'x', 1), (3, 'y', 1)"),
      Stops("key-violation", "--view t"), Source("DELETE FROM blue.t WHERE v = 'x'"), AdvisedCommand],
    &[Source("CREATE INDEX i ON blue.t (k)"), Stops("indexed-target", "drop the index"), Source("DROP INDEX blue.i")],
];

const NO_HOLDS: Action = Set("source.on_history_loss = 'resnapshot'");
const HOLDS: Action = Set("source.hold_limit = '15m'");
const SHORT_RETENTION: Action = Source("ALTER TABLE blue.t SET (RETAIN HISTORY FOR '1s')");
const PLAIN_VIEW: Action = Source("DROP TABLE blue.t; CREATE VIEW blue.t AS SELECT k, v, n FROM u");
const ALLOW_SHORT: Action = Set("source.allow_short_retention = true");
const WIDE_ROW: Action =
    Source("INSERT INTO blue.t SELECT g, repeat('x', 3000), g FROM generate_series(4, 4) g");
const NULL_KEY: Action = Source("INSERT INTO blue.t VALUES (NULL, 'x', 1)");
const MANY_ROWS: Action =
    Source("INSERT INTO blue.t SELECT g, repeat('x', 3000), g FROM generate_series(4, 1000) g");
const VIEWS: &str = "source.views = [{ object = 'blue.t', key = ['k'] },]";
const BAD_QUERY: &str = "source.query = 'DELETE FROM u'\nsource.name = 't'\nsource.key = ['k']";
const BOTH: &str = "{ object = 'blue.t', key = ['k'] },{ object = 'u', key = ['k'] },";
const WRONG_PIN: &str = "[component]\ndigest = 'sha256:0000000000000000000000000000000000000000000000000000000000000000'";

/// Errors that do not depend on the sink. They are played with turbopuffer, which needs no server.
#[rustfmt::skip]
const ANY_SINK: &[&[Action]] = &[
    &[INSERT, Set("source.on_history_loss = 'stall'"), Stops("config", "\"stop\""), Edit("'stall'", "'stop'")],
    &[INSERT, Edit("['k']", "['x']"), Stops("no-key", "correct the key"), Edit("['x']", "['k']"), AdvisedCommand],
    &[INSERT, NO_FOLLOW, Edit("blue.t", "blue.x"), Stops("unknown-object", "materialize.url"), Edit("blue.x", "blue.t")],
    &[INSERT, Edit("[materialize]", "[materialize]\ncluster = 'x'"), Stops("unknown-cluster", "quickstart"),
      Edit("'x'", "'quickstart'")],
    &[INSERT, NO_HOLDS, SHORT_RETENTION, Stops("short-retention", "hold_limit = \"15m\""), HOLDS],
    &[INSERT, NO_HOLDS, SHORT_RETENTION, Stops("short-retention", "allow_short_retention = true"), ALLOW_SHORT],
    &[INSERT, NO_HOLDS, SHORT_RETENTION, Stops("short-retention", "RETAIN HISTORY"), AdvisedSource("ALTER")],
    &[NO_HOLDS, PLAIN_VIEW, Stops("not-durable", "hold_limit = \"15m\""), HOLDS],
    &[INSERT, Simulate(|server| server.set_environment_id("other")),
      Stops("environment-changed", "--accept-environment"), AdvisedCommand],
    &[INSERT, Simulate(Control::stop), Stops("connection", "once it is reachable"), Simulate(Control::start)],
    &[INSERT, Simulate(|server| server.fail_statements("SUBSCRIBE", Some(Failure::query_rejected("quickstart")))),
      Stops("server-error", "change the cluster's policy"), Simulate(|server| server.fail_statements("SUBSCRIBE", None))],
    &[Simulate(|server| server.set_max_result_size(Some(2000))), INSERT, WIDE_ROW, Stops("result-too-large", "filter such rows"),
      Source("DELETE FROM blue.t WHERE k = 4"), AdvisedCommand],
    &[Simulate(|server| server.set_max_result_size(Some(2000))), WIDE_ROW, Stops("result-too-large", "raise max_result_size"),
      Simulate(|server| server.set_max_result_size(None))],
    &[Edit("[limits]", "[limits]\nhttp_response = '10B'"), INSERT, Stops("sink-retryable", "limits.http_response"),
      Stops("sink-retryable", "resumes from its last commit"), Edit("'10B'", "'1MiB'")],
    &[Start, TakeOver, Stops("fenced", "start this one again"), INSERT],
    &[Command("checkpoint reset --yes"), Set("source.up_to = 5"), Stops("up-to-passed", "choose a later time"),
      Edit("up_to = 5", "up_to = 99999999999999")],
    &[DELETE_DOCUMENT, Fails("verify", "nothing-committed", "run the sink")],
    &[Fails("resnapshot", "arguments", "--yes"), Command("resnapshot --yes"), INSERT],
    &[Http("POST", "/ACTIVE", r#"{"deletes": ["1"]}"#), Fails("verify", "different", "--repair"),
      Command("verify --repair --yes")],
    // The deletion of a row without a key is a dead letter too, so correcting the view is not enough.
    &[NULL_KEY, Fails("run --once", "undelivered", "dlq"), Source("UPDATE blue.t SET k = 3 WHERE k IS NULL"),
      Fails("run --once", "undelivered", "dlq replay"), Command("dlq replay --all --yes"), Command("run --once")],
    &[INSERT, Edit("blue.t", "a.b.c.d"), Stops("catalog", "correct it"), Edit("a.b.c.d", "blue.t")],
    &[INSERT, Edit(VIEWS, BAD_QUERY), Stops("bad-query", "source.query"), Edit(BAD_QUERY, VIEWS)],
    &[INSERT, Simulate(|server| server.set_own_timeline("u").unwrap()), Edit(T, BOTH),
      Stops("own-timeline", "its own sink"), Edit(U, "")],
    &[INSERT, Simulate(|server| server.fail_statements("SUBSCRIBE", Some(Failure::authentication_expired()))),
      Stops("credentials-expired", "renew"), Simulate(|server| server.fail_statements("SUBSCRIBE", None))],
    &[INSERT, Edit("[component]", WRONG_PIN), Stops("component", "digest"), Edit(WRONG_PIN, "[component]")],
    &[INSERT, Edit("[limits]", "[limits]\ncomponent.size = '100KiB'"), Stops("component-limit", "raise it"),
      Edit("'100KiB'", "'64MiB'")],
    &[MANY_ROWS, Edit("[limits]", "[limits]\nmemory = '2MiB'"), Stops("sink-limit", "limits.memory"),
      Edit("'2MiB'", "'512MiB'")],
    &[MANY_ROWS, Set("buffer = { memory = '64KiB', spill = '128KiB' }"),
      Edit("[commit]", "[commit]\nmax_bytes = '64KiB'"), Stops("timestamp-too-large", "buffer.spill"),
      Edit("'128KiB'", "'1GiB'")],
    &[Folder(|path| std::fs::create_dir(path)), Set("buffer = { memory = '64KiB', dir = 'folder' }"), Start,
      Folder(|path| std::fs::remove_dir_all(path)), MANY_ROWS, Stops("spill", "buffer.dir"), Edit("'folder'", "'.'")],
    &[NULL_KEY, Edit("[limits]", "[limits]\ndead_letter_file = '10B'"), Stops("dead-letter", "dead_letter_file"),
      Edit("'10B'", "'1MiB'"), Fails("run --once", "undelivered", "dlq")],
    &[Http("POST", "/ACTIVE", r#"{"deletes": ["1"]}"#), Command("resnapshot --yes"),
      Fails("verify --repair --yes", "snapshot-pending", "run the sink")],
    &[INSERT, Save("checkpoint show"), Fails("checkpoint import --yes --from SAVED", "checkpoint", "checkpoint export"),
      Save("checkpoint export"), Command("checkpoint import --yes --from SAVED")],
];

#[rustfmt::skip]
const POSTGRES: &[&[Action]] = &[
    &[Sink("tables.t.rename = { k = 'id', v = 'w' }"), Stops("settings-changed", "tables.t.rename"), AdvisedCommand,
      Start, Sql("SELECT id, w FROM t")],
    &[Sink("tables.t.types.n = 'text'"), Stops("settings-changed", "tables.t.types"), AdvisedCommand,
      Start, Sql("SELECT length(n) FROM t")],
    &[Sink("tables.t.name = 'other'"), Stops("table-gone", "other"), AdvisedCommand],
    &[Set("source.envelope = 'diff'"), Stops("configuration-changed", "envelope"), AdvisedCommand, Start, WIDER],
    &[Sql("ALTER TABLE t OWNER TO CURRENT_USER; GRANT ALL ON t TO ROLE"), WIDER,
      Stops("ddl-refused", "as the owner"), AdvisedSql("ALTER")],
    &[Sql("CREATE VIEW app AS TABLE t"), WIDER, Stops("ddl-refused", "Drop the views"),
      Sql("DROP VIEW app"), AdvisedSql("ALTER")],
    &[Sql("ALTER TABLE t ADD mine int"), Swap(COLUMNS, "(1, 'a', 1)"), Edit("['k']", "['n']"),
      Stops("configuration-changed", "key"), AdvisedCommand, Stops("ddl-refused", "Correct the rows"),
      Sql("DELETE FROM t WHERE k = 2"), AdvisedSql("ALTER")],
    &[Start, Sql("DROP TABLE t"), Stops("table-changed", "Start the sink again"), Stops("table-gone", "resnapshot"),
      AdvisedCommand],
    &[Sql("ALTER TABLE t DROP v"), Stops("table-does-not-fit", "lacks"), AdvisedSql("ALTER"), AdvisedCommand],
    &[Start, Sql("ALTER TABLE t DROP v, ADD v text"), Stops("table-changed", "resnapshot"), AdvisedCommand],
    &[Sql("ALTER TABLE t DROP CONSTRAINT t_pkey"), Stops("table-does-not-fit", "primary key"), AdvisedSql("ALTER")],
    &[Sql("ALTER TABLE t SET UNLOGGED"), Stops("table-does-not-fit", "UNLOGGED"), AdvisedSql("ALTER")],
    &[Sql("REVOKE INSERT ON t FROM ROLE"), Stops("table-does-not-fit", "may not write"), AdvisedSql("GRANT")],
    &[Sql("ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"),
      Stops("table-does-not-fit", "BYPASSRLS"), Sql("ALTER USER ROLE BYPASSRLS")],
    &[Sql("ALTER TABLE t ADD mine int NOT NULL DEFAULT 1; ALTER TABLE t ALTER mine DROP DEFAULT"),
      Stops("table-does-not-fit", "drop NOT NULL"), Sql("ALTER TABLE t ALTER mine DROP NOT NULL"), INSERT],
    &[Sql("ALTER TABLE t ADD CHECK (n > 0)"), INSERT, Stops("row-refused", "on_violation"), REJECT],
    &[Sql("ALTER TABLE t ADD CHECK (n > 0)"), INSERT, Stops("row-refused", "correct the row"),
      Source("UPDATE blue.t SET n = 1"), AdvisedCommand],
    &[Sql("ALTER TABLE t ADD UNIQUE (v)"), INSERT, Stops("row-refused", "correct the rows"),
      Source("DELETE FROM blue.t WHERE k = 1"), AdvisedCommand],
    &[Sql("CREATE TABLE app (k int REFERENCES t); INSERT INTO app VALUES (1)"), Source("DELETE FROM blue.t"),
      Stops("row-refused", "drop the foreign key"), Sql("ALTER TABLE app DROP CONSTRAINT app_k_fkey")],
    &[Sql("ALTER TABLE t ALTER n TYPE smallint"), Source("INSERT INTO blue.t VALUES (3, 'c', 70000)"),
      Stops("sink-permanent", "on_violation"), REJECT],
    &[Start, Sql("DELETE FROM mz_wasm_sink"), Stops("checkpoint-lost", "start it again"),
      Stops("table-not-empty", "on_existing"), REPLACE],
    &[Sql("CREATE TABLE u (k int PRIMARY KEY); INSERT INTO u VALUES (9); ALTER TABLE u OWNER TO ROLE"),
      Edit("views = [", "views = [{ object = 'u', key = ['k'] },"), Stops("table-not-empty", "on_existing"), REPLACE],
    &[Sql("UPDATE mz_wasm_sink SET checkpoint = 'x'"), Stops("checkpoint-unusable", "reset"), AdvisedCommand],
    &[Sql("CREATE TABLE backup AS TABLE mz_wasm_sink"), Start,
      Sql("UPDATE mz_wasm_sink SET checkpoint = (SELECT checkpoint FROM backup)"),
      Stops("checkpoint-went-back", "Restart")],
    &[Sql(r#"UPDATE mz_wasm_sink SET checkpoint = replace(checkpoint, 'frontier":"', 'frontier":"1')"#),
      Stops("checkpoint-ahead", "resnapshot"), AdvisedCommand],
];

#[rustfmt::skip]
const TURBOPUFFER: &[&[Action]] = &[
    &[Sink("types.n = 'string'\nrename.v = 'w'"), Stops("settings-changed", "sink.rename, sink.types"), AdvisedCommand],
    &[Sink("full_text_search.v = { stemming = true }")],
    &[Http("DELETE", "/ACTIVE", "{}"), Stops("no-namespace", "delete document"), DELETE_DOCUMENT],
    &[Http("POST", "/checkpoints", r#"{"patch_rows": [{"id": "e2e", "digest": "x"}]}"#),
      Stops("damaged-checkpoint", "delete it"), DELETE_DOCUMENT],
    &[Http("POST", "/checkpoints", r#"{"patch_rows": [{"id": "e2e", "active": null}]}"#),
      Stops("no-incarnation", "delete document"), DELETE_DOCUMENT],
    &[Start, DELETE_DOCUMENT, Stops("checkpoint-lost", "start it again")],
];

#[rustfmt::skip]
const OPENSEARCH: &[&[Action]] = &[
    &[Sink("fields.v = { type = 'text', analyzer = 'english' }"), Stops("settings-changed", "sink.fields"), AdvisedCommand],
    &[Sink("fields.n.type = 'keyword'"), Stops("schema-conflict", "resnapshot"), AdvisedCommand],
    &[Sink("rename.v = 'w'"), Stops("schema-conflict", "resnapshot"), AdvisedCommand],
    &[Http("DELETE", "/ACTIVE", "{}"), Stops("no-index", "`checkpoint reset`"), Command("checkpoint reset --yes")],
    &[Http("PUT", "/ALIAS-other", r#"{"aliases": {"ALIAS": {}}}"#), Stops("alias-taken", "Remove the alias"),
      Http("POST", "/_aliases", r#"{"actions": [{"remove": {"index": "ALIAS-other", "alias": "ALIAS"}}]}"#)],
    &[Http("PUT", "/ALIAS-control/_doc/e2e", r#"{"x": 1}"#), Stops("damaged-checkpoint", "delete it"),
      Http("DELETE", "/ALIAS-control/_doc/e2e", "{}")],
];

async fn play(kind: Kind, actions: &[Action]) {
    let (mut sink, first) = Deployed::start(kind).await;
    stop(first).await;
    let active = sink
        .committed()
        .await
        .map(|committed| committed.namespace)
        .unwrap_or_default();
    let saved = sink.world.file("saved");
    let with_saved = |line: &str| line.replace("SAVED", saved.to_str().unwrap());
    let mut host = None;
    let mut error = String::new();
    for action in actions {
        match *action {
            Swap(columns, rows) => sink.swap(columns, rows).await,
            Source(sql) => sink.source(sql).await,
            Sql(sql) => as_superuser(&sink, sql).await,
            Http(method, path, body) => drop(
                sink.http(method, &path.replace("ACTIVE", &active), body)
                    .await
                    .unwrap(),
            ),
            Edit(from, to) => sink.edit(from, to),
            Set(line) => sink.config.insert_str(0, &format!("{line}\n")),
            Sink(line) => sink.config += &format!("{line}\n"),
            LoseHistory => sink.control.compact("blue.t", sink.now().await).unwrap(),
            Poison => {
                let failure = Failure::new("XX000", "Evaluation error: division by zero");
                sink.control.poison("blue.t", failure).unwrap();
            }
            Cure => sink.control.cure("blue.t").unwrap(),
            Simulate(action) => action(&sink.control),
            Folder(action) => action(&sink.world.file("folder")).unwrap(),
            Start => host = Some(sink.running().await),
            TakeOver => {
                let mut successor = sink.spawn("run");
                successor.until_logged("caught up").await;
                stop(successor).await;
            }
            Fails(line, code, advice) => {
                let ended = sink.command(&with_saved(line)).await;
                ended.error().clone_into(&mut error);
                let has_code = error.starts_with(&format!("error[{code}]"));
                assert!(has_code && ended.says(advice), "{}", ended.output);
            }
            Stops(code, advice) => {
                let worker = host.take().unwrap_or_else(|| sink.spawn("run"));
                let ended = worker.end(PATIENCE).await.unwrap();
                ended.error().clone_into(&mut error);
                assert!(
                    error.contains(code) && ended.says(advice),
                    "{}",
                    ended.output
                );
                if code == "settings-changed" {
                    let Ended { code, output, .. } = sink.command("check").await;
                    assert!(code == Some(1) && output.contains(advice), "{output}");
                }
            }
            AdvisedCommand => {
                // A note after the advice may name `status --failure`.
                let mut commands = error.rsplit("`mz-wasm-sink ");
                let rest = commands.find(|rest| !rest.starts_with("status")).unwrap();
                let (command, _) = rest.split_once('`').unwrap();
                // `command` adds the same component and file.
                let words = command.split(' ');
                let words = words.filter(|word| *word != "--config" && !word.contains('/'));
                let command = Vec::from_iter(words).join(" ");
                sink.command(&format!("{command} --yes"))
                    .await
                    .assert_clean();
            }
            Command(line) => drop(sink.command(&with_saved(line)).await.assert_clean()),
            Save(line) => std::fs::write(&saved, sink.command(line).await.stdout).unwrap(),
            AdvisedSource(word) => {
                let sql = &error[error.find(word).unwrap()..];
                sink.source(sql.lines().next().unwrap()).await;
            }
            AdvisedSql(word) => {
                let sql = &error[error.find(word).unwrap()..];
                as_superuser(&sink, sql.split(". ").next().unwrap()).await;
            }
        }
    }
    sink.verified(&mut host.unwrap_or_else(|| sink.spawn("run")))
        .await;
}

async fn as_superuser(sink: &Deployed, sql: &str) {
    let postgres = sink.postgres.as_ref().unwrap();
    let url = postgres_server::url(
        postgres.proxy.address(),
        postgres_server::SUPERUSER,
        &postgres.database,
    );
    let client = postgres_server::connect(&url).await.unwrap();
    client
        .batch_execute(&sql.replace("ROLE", &postgres.database))
        .await
        .unwrap();
}

/// A default run plays a share of a sink's own cases, and divides the host's cases among the sinks.
async fn play_all(kind: Kind, own: &'static [&'static [Action]]) {
    let shared = HOST
        .iter()
        .zip(BUILT_IN.iter().cycle().skip(e2e::rotation()))
        .filter(|(_, turn)| e2e::is_full() || **turn == kind);
    play_each(
        kind,
        shared.map(|(actions, _)| actions).chain(e2e::share(own)),
    )
    .await;
}

async fn play_each(kind: Kind, cases: impl Iterator<Item = &'static &'static [Action]>) {
    let tasks = tokio::task::LocalSet::new();
    let mut failed = Vec::new();
    for actions in cases {
        eprintln!("playing {actions:?}");
        if tasks
            .run_until(tasks.spawn_local(play(kind, actions)))
            .await
            .is_err()
        {
            failed.push(format!("{actions:?}"));
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn advice_works_with_postgres() {
    play_all(Kind::Postgres, POSTGRES).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn advice_works_with_turbopuffer() {
    play_all(Kind::Turbopuffer, TURBOPUFFER).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn advice_works_with_opensearch() {
    play_all(Kind::OpenSearch, OPENSEARCH).await;
}

#[tokio::test]
#[ignore = "long-running"]
async fn advice_works_with_any_sink() {
    play_each(Kind::Turbopuffer, e2e::share(ANY_SINK)).await;
}
