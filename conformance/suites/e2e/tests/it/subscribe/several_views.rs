//! Subscriptions to several views.

use e2e::World;
use futures::StreamExt;
use materialize_sim::Column;
use mz_sink_subscribe::{Batch, Subscribe};

use super::in_time;
use super::library::{HOUR, create, insert, next, read_past};

#[tokio::test]
async fn each_view_can_have_its_own_key() {
    let (world, control) = World::controlled().await.unwrap();
    for table in ["a", "b"] {
        create(&control, table, HOUR);
        insert(&control, table, 1, "x");
    }
    let request = Subscribe::views(["a", "b"]).idle_interval(std::time::Duration::ZERO);
    let keyed = request.clone().key_of("b", ["v"]).key(["k"]);
    let mut batches = keyed.start(world.url()).unwrap();
    next(&mut batches).await;
    let deletes = ["DELETE FROM a", "DELETE FROM b"];
    world.sql(&deletes).await.unwrap();
    let parts = read_past(&mut batches, control.frontier("b").unwrap().unwrap()).await;
    let changes = parts.iter().flat_map(Batch::changes);
    let rows: Vec<(Option<i32>, Option<&str>)> =
        changes.map(|change| change.row().unwrap()).collect();
    assert_eq!(rows, [(Some(0), None), (None, Some("x"))]);

    for (view, problem) in [("a", "\"b\" has no key"), ("c", "given for \"c\"")] {
        let started = request.clone().key_of(view, ["k"]).start(world.url());
        let error = started.unwrap_err();
        assert_eq!(error.code(), "arguments");
        assert!(error.to_string().contains(problem), "{error}");
    }
}

#[tokio::test]
async fn more_columns_than_a_token_can_name_are_refused_before_reading() {
    let (world, control) = World::controlled().await.unwrap();
    let names: Vec<_> = (0..30).map(|view| format!("t{view}")).collect();
    for name in &names {
        let columns = (0..40).map(|at| Column::declared(format!("c{at:050}"), "text").unwrap());
        control.create_table(name, columns.collect(), HOUR).unwrap();
    }
    let first = next(&mut Subscribe::views(["t0"]).start(world.url()).unwrap()).await;
    for token in [None, first.token()] {
        let request = Subscribe::views(&names).resume(token);
        let ended = in_time(request.start(world.url()).unwrap().next()).await;
        let error = ended.unwrap().unwrap_err().to_string();
        assert!(error.contains("at most 65536; split the"), "{error}");
    }
    let is_read = |sql: &String| sql.contains("SUBSCRIBE") && sql.contains("t29");
    assert!(!control.statements().iter().any(is_read));
}
