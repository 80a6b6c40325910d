//! The first two lines of `status` say what has happened to a sink, and errors name their real cause.

use std::time::Duration;

use e2e::{Host, PATIENCE};
use event_receiver::{Fault, Server};

use super::Shell;

impl Shell {
    /// Checks the first line of `status --check` and its exit code, and returns the second line.
    async fn status(&self, sink: &str, code: i32, state: &str, reason: &str) -> String {
        let output = self
            .expect(&format!("status {sink} --check"), code, "")
            .await;
        let lines: Vec<_> = output.lines().collect();
        assert!(
            lines[0].starts_with(state) && lines[0].contains(reason),
            "{output}"
        );
        lines[1].into()
    }

    async fn caught_up(&self, sink: &str) -> Host {
        let mut host = self.start(&format!("run {sink}"));
        host.until_logged("caught up").await;
        host
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn status_names_each_state_of_a_run_also_while_materialize_is_down() {
    let shell = Shell::new().await;
    let receiver = Server::start().await.unwrap();
    let sink = &format!(
        "webhook --from orders --key id --sink-id s --to {}",
        receiver.url()
    );
    let route = shell.status(sink, 1, "stopped", "never started").await;
    assert!(
        route.ends_with(&format!("orders to {}", receiver.url())),
        "{route}"
    );
    shell.expect(&format!("run {sink} --once"), 0, &route).await;
    shell.status(sink, 0, "stopped", "--once").await;
    shell.status("s", 0, "stopped", "--once").await;

    let host = shell.caught_up(sink).await;
    shell.status(sink, 0, "running", "up to date").await;
    shell.expect("pause s", 0, "").await;
    shell.status("s", 1, "paused", "operator").await;
    shell
        .expect(&format!("status {sink}"), 0, "`mz-wasm-sink resume run/s`")
        .await;
    host.kill_9().unwrap();
    shell.status(sink, 1, "paused", "operator").await;
    shell.expect("resume run/s", 0, "resumed").await;
    shell.status(sink, 1, "failed", "killed").await;
    let other_settings = format!("{sink} --set sink.statuses.400=reject");
    shell.status(&other_settings, 1, "failed", "killed").await;

    let host = shell.caught_up(sink).await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
    shell.status(sink, 1, "stopped", "signal").await;

    receiver.refuse(|_| Some(403));
    shell
        .world
        .sql(&["INSERT INTO orders VALUES (2, 'milk')"])
        .await
        .unwrap();
    shell.expect(&format!("run {sink}"), 1, "403").await;
    shell.status(sink, 1, "failed", "403").await;
    shell.status("s", 1, "failed", "403").await;
    shell
        .expect(&format!("status {sink} --json"), 0, r#""state":"failed""#)
        .await;

    let refusal = materialize_sim::Failure::new("XX000", "it is down");
    shell
        .world
        .control()
        .unwrap()
        .fail_statements("", Some(refusal));
    shell
        .expect(&format!("status {sink}"), 1, "it is down")
        .await;
    assert_eq!(shell.status(sink, 1, "failed", "403").await, route);
    shell
        .expect(&format!("status {sink} --failure"), 0, "403")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_dropped_view_is_named_at_once() {
    let shell = Shell::new().await;
    let receiver = Server::start().await.unwrap();
    let sink = &format!("webhook --from totals --to {}", receiver.url());
    let mut host = shell.caught_up(sink).await;
    shell
        .world
        .sql(&["DROP MATERIALIZED VIEW totals"])
        .await
        .unwrap();
    // Between the subscription's error and the next lookup, only the server's message names the view.
    let check = format!("status {sink} --check");
    let first = shell.expect(&check, 1, "").await.replace('"', "");
    assert!(
        first.starts_with("stuck") && first.contains("totals was dropped"),
        "{first}"
    );
    host.until("the view's name in the first line", async |_| {
        let output = shell.expect(&check, 1, "stuck").await;
        (output.lines().next()).is_some_and(|line| line.contains("totals was dropped"))
    })
    .await;
    host.until("the report of the dropped view", async |_| {
        shell.expect("sinks", 0, "").await.contains("dropped")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_body_that_never_ends_matters_only_if_a_setting_reads_it() {
    let shell = Shell::new().await;
    let receiver = Server::start().await.unwrap();
    receiver.order((0..20).map(|_| Fault::SlowBody(Duration::from_secs(3600))));
    let run = format!(
        "run webhook --once --from orders --key id --to {}",
        receiver.url()
    );
    shell.expect(&run, 0, "caught up").await;
    assert_eq!(receiver.received().len(), 1);
    let mut host = shell.start(&format!(
        "{run} --sink-id b --set sink.failure.field=/error --set limits.http_timeout=1s"
    ));
    host.until("a second event", async |_| receiver.received().len() > 1)
        .await;
    host.until_logged("but its body did not end").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_wrong_password_a_dotted_table_and_a_revoked_privilege_are_named() {
    let shell = Shell::new().await;
    let database = postgres_server::database().await.unwrap();
    let role = database.name();
    let address = database.cluster().address();
    let sink = |password: &str| {
        format!(
            "postgres --from orders --key id --to postgres://{role}:{password}@{address}/{role}"
        )
    };
    let output = shell
        .expect(&format!("run {}", sink("wrong")), 1, "password")
        .await;
    assert_eq!(output.matches(" sink_id=").count(), 1, "{output}");
    let output = shell
        .expect(&format!("check {}", sink("wrong")), 1, "password")
        .await;
    let (_, after_error) = output.split_once("\nerror ").unwrap();
    assert!(
        !after_error.contains("\nok ") && !after_error.contains("\nskipped "),
        "{output}"
    );

    let sink = sink(postgres_server::PASSWORD) + " --set sink.tables.orders.name=marts.t";
    let host = shell.caught_up(&sink).await;
    let revoke = "REVOKE INSERT ON \"marts.t\" FROM CURRENT_USER";
    database
        .connect()
        .await
        .unwrap()
        .batch_execute(revoke)
        .await
        .unwrap();
    shell
        .world
        .sql(&["INSERT INTO orders VALUES (2, 'milk')"])
        .await
        .unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    ended.assert(
        1,
        &[
            "to the table public.\"marts.t\"",
            "sink.schema = \"marts\"",
            "missing-privilege",
            "GRANT INSERT",
        ],
    );
    assert!(!ended.output.contains("altered"), "{}", ended.output);
}
