//! No component takes more of the host than its limits.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use futures::{StreamExt, stream};
use hostile::{Arena, anything, cases, neighbours};

/// How many components run at the same time.
const AT_ONCE: usize = 3;

/// The numbers of randomly generated components; `cargo xtask fuzz --components` runs many more.
const CHANGED: u64 = 60;
const MADE_UP: u64 = 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn every_hostile_component_ends_as_its_file_says() {
    let cases = cases().unwrap();
    assert!(cases.len() >= 20, "only {} are there", cases.len());
    let arena = Arena::open().await.unwrap();
    let arena = &arena;
    let cases = e2e::share(&cases).collect::<Vec<_>>();
    let ended = stream::iter(cases).map(|case| async move { (case, arena.run(case).await) });
    let mut ended = ended.buffer_unordered(AT_ONCE);
    let mut failed = String::new();
    while let Some((case, report)) = ended.next().await {
        if let Err(error) = report {
            failed += &format!("{}: {error:#}\n\n", case.name);
        }
    }
    assert!(failed.is_empty(), "{failed}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn good_sinks_go_on_beside_hostile_ones() {
    // The twins for `wasi:http` put the same load on their neighbours.
    let mut cases = cases().unwrap();
    cases.retain(|case| !case.name.ends_with("-wasi"));
    let cases: Vec<_> = e2e::share(cases).collect();
    neighbours(&cases, 5, 2).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn components_that_nobody_wrote_end_every_command_soon() {
    let changed = (0..CHANGED).map(|n| (format!("changed-{n}"), anything::changed(n).unwrap()));
    let made_up = (0..MADE_UP).map(|n| (format!("made-up-{n}"), anything::made_up(n).unwrap()));
    let arena = Arena::open().await.unwrap();
    let fed = stream::iter(changed.chain(made_up)).map(|(name, component)| {
        let arena = &arena;
        async move { arena.feed(&name, &component).await }
    });
    let mut fed = fed.buffer_unordered(AT_ONCE);
    let mut ends = Vec::new();
    while let Some(ended) = fed.next().await {
        ends.extend(ended.unwrap());
    }
    // Some components are invalid, some trap, and some still work.
    for end in ["inspect: component", "run: sink-trapped", "run: no error"] {
        assert!(ends.iter().any(|found| found == end), "no {end}: {ends:?}");
    }
}
