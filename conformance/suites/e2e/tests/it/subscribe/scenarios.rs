//! The scenarios for all languages. The test keeps the consumer's state, and compares it with the
//! server's at each frontier.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use materialize_sim::{Column, Control, Failure};
use serde_json::Value;

use super::consumer::{Consumer, Language};
use super::in_time;
use Step::*;

const A: &str = "blue.a";
/// It begins empty.
const B: &str = "public.b";
const BOTH: &[&str] = &[A, B];
const QUERY: &[&str] = &["SELECT k, v FROM blue.a"];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Subscribes with the last token, and the state that was stored with it.
    Start(&'static [&'static str]),
    /// Kills the consumer, which must leave no connection behind.
    Kill,
    /// Reads up to the present. Exactly these views are replaced on the way.
    CatchUp(&'static [&'static str]),
    /// Reads up to a part that is not the last.
    ReadPart,
    Fails(&'static str),
    /// Replaces a table's rows with so many others of 2 KiB, at one timestamp. One has three copies.
    Write(&'static str, u32),
    Expire(&'static str),
    /// Replaces `A` with a table whose `k` has this type.
    Swap(&'static str),
    Disconnect,
    Poison,
    Cure,
    Server(fn(&Control)),
    EditToken(fn(&str) -> String),
}

/// Each begins after the first snapshot of both views.
#[rustfmt::skip]
const SCENARIOS: &[(&str, &[Step])] = &[
    ("kill and resume", &[Write(A, 2), Kill, Write(B, 3), Write(A, 4), Start(BOTH), CatchUp(&[])]),
    ("killed within a timestamp", &[Write(A, 140), ReadPart, Kill, Start(BOTH), CatchUp(&[])]),
    ("killed within a snapshot", &[Kill, Write(A, 140), Expire(A), Start(BOTH), ReadPart, Kill, Write(A, 2), Start(BOTH), CatchUp(&[A])]),
    ("lost history", &[Kill, Write(A, 0), Write(B, 2), Expire(A), Start(BOTH), CatchUp(&[A]), Server(|server| assert!(server.logins() < 20))]),
    ("a swap", &[Swap("bigint"), Write(B, 2), CatchUp(&[A]), Write(A, 2), CatchUp(&[])]),
    ("a swap to a narrower type", &[Swap("smallint"), CatchUp(BOTH)]),
    ("a swap while stopped", &[Kill, Swap("int"), Start(BOTH), CatchUp(&[A])]),
    ("a view error", &[Poison, Fails("stream-poisoned"), Cure, Write(A, 2), Server(fail_once), Start(BOTH), CatchUp(&[A])]),
    ("a slow consumer", &[Write(A, 300), Write(B, 2), Write(A, 140), ReadPart, Disconnect, Write(A, 1), CatchUp(&[])]),
    ("a corrupt token", &[Kill, EditToken(|token| token.replacen('J', "K", 1)), Start(BOTH), Fails("bad-token")]),
    ("a newer token", &[Kill, EditToken(|token| token.replace("mz1.", "mz2.")), Start(BOTH), Fails("bad-token")]),
    ("a token of other views", &[Kill, Start(&[A]), Fails("bad-token"), Start(QUERY), Fails("bad-token")]),
    ("a token of another environment", &[Kill, Server(|server| server.set_environment_id("other")), Start(BOTH), Fails("environment-changed")]),
    ("an added view", &[Kill, Start(&[B, "nope", A]), Fails("unknown-object"), Start(&[B, "materialize.blue.a", A]), CatchUp(&["materialize.blue.a"])]),
];

/// Each begins after the first snapshot of `QUERY`.
#[rustfmt::skip]
const QUERY_SCENARIOS: &[(&str, &[Step])] = &[
    ("a token of another query", &[Write(A, 2), CatchUp(&[]), Kill, Start(&["SELECT k, v FROM blue.a WHERE k >= 0"]), CatchUp(&["query"])]),
    ("two columns of one name", &[Kill, Start(&["SELECT k, v AS k FROM blue.a"]), Fails("bad-query")]),
];

fn view_error() -> Failure {
    Failure::new("XX000", "Evaluation error: division by zero")
}

/// An error stays in the history of a view after its cause is fixed.
fn fail_once(control: &Control) {
    control.fail_next_subscription(A, view_error()).unwrap();
}

type Rows = BTreeMap<Vec<Option<String>>, i64>;

struct Play {
    language: Language,
    url: String,
    control: Control,
    consumer: Option<Consumer>,
    state: BTreeMap<String, Rows>,
    stored: BTreeMap<String, Rows>,
    token: Option<String>,
    is_unfinished: bool,
    last_write: u64,
    writes: u32,
}

pub async fn play_all(language: Language) {
    for (sources, views, scenarios) in [
        (BOTH, BOTH, SCENARIOS),
        (QUERY, &["query"], QUERY_SCENARIOS),
    ] {
        for (name, steps) in scenarios {
            let (world, control) = e2e::World::controlled().await.unwrap();
            let mut play = Play {
                language,
                url: world.url().into(),
                control,
                consumer: None,
                state: BTreeMap::new(),
                stored: BTreeMap::new(),
                token: None,
                is_unfinished: false,
                last_write: 0,
                writes: 0,
            };
            play.create(A, "int");
            play.create(B, "int");
            for step in [Write(A, 3), Start(sources), CatchUp(views)]
                .iter()
                .chain(*steps)
            {
                println!("{name}: {step:?}");
                in_time(play.step(*step)).await;
            }
        }
    }
}

impl Play {
    async fn step(&mut self, step: Step) {
        let control = self.control.clone();
        match step {
            Start(sources) => {
                self.state = self.stored.clone();
                self.is_unfinished = false;
                self.consumer = Some(self.language.subscribe(
                    &self.url,
                    sources,
                    self.token.as_deref(),
                ));
            }
            Kill => {
                self.consumer = None;
                e2e::until("the end of all sessions", async || {
                    control.connections() == 0
                })
                .await;
            }
            CatchUp(views) => self.catch_up(views).await,
            ReadPart => {
                while !self.is_unfinished {
                    let part = self.next().await;
                    self.apply(&part);
                }
            }
            Fails(code) => loop {
                let part = self.next().await;
                if let Some(found) = part.get("error") {
                    assert_eq!(found, code);
                    break;
                }
                self.apply(&part);
            },
            Write(table, count) => self.write(table, count),
            Expire(table) => {
                e2e::until("the last write to be complete", async || {
                    control.frontier(table).unwrap() > Some(self.last_write + 1)
                })
                .await;
                control.compact(table, u64::MAX).unwrap();
            }
            Swap(ty) => {
                self.create("green.a", ty);
                self.write("green.a", 5);
                control.swap_schemas("blue", "green").unwrap();
            }
            Disconnect => control.kill_connections(),
            Poison => control.poison(A, view_error()).unwrap(),
            Cure => control.cure(A).unwrap(),
            Server(change) => change(&control),
            EditToken(edit) => self.token = self.token.as_deref().map(edit),
        }
    }

    fn create(&self, table: &str, ty: &str) {
        self.control.create_schema(table.split_once('.').unwrap().0);
        let columns = vec![
            Column::new("k", ty).unwrap(),
            Column::new("v", "text").unwrap(),
        ];
        self.control
            .create_table(table, columns, Some(3_600_000))
            .unwrap();
    }

    fn write(&mut self, table: &str, count: u32) {
        let old = self.control.fold(table, self.last_write).unwrap();
        let value = format!("{:2048}", self.writes);
        let new = (0..count).map(|k| {
            (
                vec![Some(k.to_string()), Some(value.clone())],
                if k == 0 { 3 } else { 1 },
            )
        });
        let changes = new.chain(old.into_iter().map(|(row, count)| (row, -count)));
        let time = self.control.apply(table, changes.collect()).unwrap();
        self.last_write = self.last_write.max(time);
        self.writes += 1;
    }

    async fn next(&mut self) -> Value {
        self.consumer.as_mut().unwrap().next().await.unwrap()
    }

    /// Returns the views that the part replaces.
    fn apply(&mut self, part: &Value) -> Vec<String> {
        assert_eq!(part.get("error"), None);
        let replaced: Vec<String> = serde_json::from_value(part["replace"].clone()).unwrap();
        assert_eq!(part["first"], !self.is_unfinished);
        assert!(replaced.is_empty() || !self.is_unfinished);
        self.state
            .extend(replaced.iter().map(|view| (view.clone(), Rows::new())));
        let changes = part["changes"].as_array().unwrap();
        assert!(changes.len() <= 128, "a part has at most 256 KiB");
        for change in changes {
            let rows = self
                .state
                .get_mut(change["view"].as_str().unwrap())
                .unwrap();
            let row = ["k", "v"]
                .map(|field| change["row"][field].as_str().map(String::from))
                .to_vec();
            let count = rows.remove(&row).unwrap_or(0) + change["diff"].as_i64().unwrap();
            if count != 0 {
                assert!(
                    rows.keys().take(1).all(|key| key[1] == row[1]),
                    "retractions come first"
                );
                rows.insert(row, count);
            }
        }
        self.is_unfinished = part["token"].is_null();
        assert_eq!(part["frontier"].is_null(), self.is_unfinished);
        if let Some(token) = part["token"].as_str() {
            self.stored = self.state.clone();
            self.token = Some(token.into());
        }
        replaced
    }

    async fn catch_up(&mut self, views: &[&str]) {
        let mut awaited: BTreeSet<_> = views.iter().copied().collect();
        loop {
            let part = self.next().await;
            for view in self.apply(&part) {
                assert!(awaited.remove(view.as_str()), "{view} was replaced");
            }
            if !awaited.is_empty() {
                continue;
            }
            let Some(frontier) = part["frontier"].as_str() else {
                continue;
            };
            let time = frontier.parse::<u64>().unwrap() - 1;
            for (view, rows) in &self.state {
                let table = if view == "query" { A } else { view };
                assert!(
                    *rows == self.control.fold(table, time).unwrap(),
                    "{view} differs at {time}"
                );
            }
            if time >= self.last_write {
                return;
            }
        }
    }
}
