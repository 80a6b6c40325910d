//! `test` and `dev` use the columns that a sink declares.

use std::io::{BufRead as _, BufReader, Write as _};

use e2e::{Wait, edited};

use super::{Kit, dev, says};

const CONFIG: &str = r#"sink_id = "kit"
source = { object = "shop.sales.orders", key = ["region", "number"] }
checkpoint.store = "file:kit.checkpoint"
grants.http = ["http://127.0.0.1:7070"]
sink.url = "http://127.0.0.1:7070/stores/kit"
test.emulate = { "http://127.0.0.1:7070" = "kv" }
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn scenarios_run_on_the_declared_columns_and_the_others_are_listed() {
    let kit = Kit::new("declared", CONFIG);
    let ended = kit.run(&["--calls=2", "--random=5"]).await;
    let skipped = "null-key, nested-types: no declared column has such values";
    says(
        &ended,
        0,
        &[
            "ok   numbers",
            "ok   whole-key",
            "ok   changes/lost",
            "ok   random",
            skipped,
        ],
    );
    says(
        &kit.run(&["--only=odd-names"]).await,
        2,
        &["odd-names does not apply"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn samples_reach_the_sink_and_mistakes_in_the_configuration_are_named() {
    let samples = |line| format!("{CONFIG}[test.samples]\n{line}");
    for (config, code, expected) in [
        (
            samples("v = ['a', 'refused']"),
            1,
            "the sink refuses this value",
        ),
        (
            samples("v = 'refused'\norders.v = 'a{n}'"),
            0,
            "1 test passed",
        ),
        (samples("w = 'a'"), 2, "test.samples.w"),
        (samples("total = 'much'"), 2, "not a valid numeric"),
        (samples("total = []"), 2, "expected one or more"),
        (
            edited(CONFIG, "sales.orders", "sales.users"),
            2,
            r#"but not for "users""#,
        ),
        (
            edited(CONFIG, "key =", "typed_values = false, key ="),
            2,
            "needs typed values",
        ),
    ] {
        says(
            &Kit::new("declared", &config).run(&["--only=inserts"]).await,
            code,
            &[expected],
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn dev_starts_with_the_table_and_its_example_row_reaches_the_target() {
    let kit = Kit::new("declared", CONFIG);
    let mut session = dev::start(&kit.component, &kit.file("kit.toml"), "unrelated");
    let mut input = session.stdin.take().unwrap();
    let mut lines = BufReader::new(session.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let insert = lines.find(|line| {
        line.starts_with("  INSERT INTO shop.sales.orders") || line.contains("`rows;`")
    });
    writeln!(input, "{}", insert.unwrap()).unwrap();
    let mut wait = Wait::new("the example row");
    loop {
        writeln!(input, "rows;").unwrap();
        let line = lines.next().unwrap();
        if line.contains(r#""total":"1.25""#) {
            break;
        }
        wait.pending(line).await.unwrap();
    }
    drop(input);
    says(&dev::end(session).await, 0, &[]);
}
