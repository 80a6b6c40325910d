//! Runs the examples of the manual.

use tokio::io::{AsyncBufReadExt, BufReader};

use super::consumer::{Language, interpreter};
use super::{in_time, root};

use futures::TryStreamExt;
use mz_sink_subscribe::{Error, Subscribe};

#[derive(serde::Deserialize)]
struct Order {
    cents: i64,
}

async fn watch_revenue(url: &str, show: impl Fn(i64)) -> Result<(), Error> {
    let mut revenue = 0;
    let mut batches = Subscribe::views(["orders"]).start(url)?;
    while let Some(batch) = batches.try_next().await? {
        if batch.replace().any(|view| view == "orders") {
            revenue = 0;
        }
        for change in batch.changes() {
            revenue += change.diff() * change.row::<Order>()?.cents;
        }
        if batch.token().is_some() {
            show(revenue);
        }
    }
    Ok(())
}

pub async fn check(language: Language) {
    let (world, _) = e2e::World::controlled().await.unwrap();
    let setup = [
        "CREATE TABLE orders (cents bigint)",
        "INSERT INTO orders VALUES (5), (5), (32)",
    ];
    world.sql(&setup).await.unwrap();
    let page = std::fs::read_to_string(root().join("host/docs/subscribe.md")).unwrap();
    let block = |name: &str| {
        page.split("```")
            .find_map(|block| block.strip_prefix(name))
            .unwrap()
    };
    let (program, arguments) = match language {
        Language::Python => ("python3", ["-u", "-c", block("python\n")]),
        Language::TypeScript => ("node", ["--input-type=module", "-e", block("ts\n")]),
        Language::Rust => {
            assert!(include_str!("examples.rs").contains(block("rust\n")));
            let (show, mut shown) = tokio::sync::mpsc::unbounded_channel();
            tokio::select! {
                result = watch_revenue(world.url(), |totals| show.send(totals).unwrap()) => panic!("{result:?}"),
                revenue = in_time(shown.recv()) => assert_eq!(revenue, Some(42)),
            }
            return;
        }
    };
    let mut command = interpreter(program, world.url());
    // Within its folder, a package can be imported by its name.
    command.current_dir(root().join("host/packages/npm"));
    let mut child = command.args(arguments).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(in_time(lines.next_line()).await.unwrap().unwrap(), "42");
}
