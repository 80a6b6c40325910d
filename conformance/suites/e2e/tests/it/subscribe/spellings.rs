//! Materialize is upgraded under a subscription, and then prints intervals in another way.

use std::time::Duration;

use e2e::World;
use materialize_sim::{Column, Options};
use mz_sink_subscribe::{Batch, Subscribe};

use super::library::{HOUR, create, insert, read_past};

fn replaced(parts: &[Batch]) -> Vec<&str> {
    parts.iter().flat_map(Batch::replace).collect()
}

async fn replaces_only_the_view_with_intervals_once(options: Options) {
    let world = World::simulated(options).await.unwrap();
    let control = world.control().unwrap();
    create(&control, "t", HOUR);
    let columns = vec![Column::declared("i", "interval").unwrap()];
    control.create_table("s", columns, HOUR).unwrap();
    let row = vec![Some("2 months".into())];
    let time = control.apply("s", vec![(row, 1)]).unwrap();
    let request = Subscribe::views(["s", "t"]).idle_interval(Duration::ZERO);
    let mut running = request.clone().start(world.url()).unwrap();
    let before = read_past(&mut running, time).await;

    control.stop();
    control.set_new_spellings(true);
    control.start();
    let after = read_past(&mut running, insert(&control, "t", 1, "a")).await;
    assert_eq!(replaced(&after), ["s"]);
    drop(running);

    for (parts, expected) in [(before, &["s"][..]), (after, &[])] {
        let resumed = request.clone().resume(parts.last().unwrap().token());
        let mut resumed = resumed.start(world.url()).unwrap();
        let parts = read_past(&mut resumed, insert(&control, "t", 1, "b")).await;
        assert_eq!(replaced(&parts), expected);
    }
}

#[tokio::test]
async fn an_upgrade_replaces_a_view_whose_rows_have_two_spellings() {
    replaces_only_the_view_with_intervals_once(Options::default()).await;
}

/// A version that cannot be parsed leaves tokens without a release, as older programs do.
#[tokio::test]
async fn a_token_without_a_release_may_have_the_old_spellings() {
    let options = Options {
        version: "unknown".into(),
        ..Options::default()
    };
    replaces_only_the_view_with_intervals_once(options).await;
}
