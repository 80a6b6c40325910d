//! A component that declares nothing is called as it always was. The sink `relay` passes its calls on
//! to a target that stages rows, publishes them with the checkpoint, and stores them by `id`.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use e2e::{Ended, Host, PATIENCE, World};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// With this time for each row, the 40 rows of `items` make a long write.
pub(crate) const SLOW: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Target {
    /// The calls of each instance, in the order in which the instances were opened.
    pub(crate) calls: Vec<Vec<String>>,
    /// The rows, by the index of their view and their `id`.
    pub(crate) records: BTreeMap<(u64, u64), Value>,
    pub(crate) row_time: Duration,
    /// The instance whose rows get no response for now.
    pub(crate) held: Option<usize>,
    /// Whether a row of that instance has arrived.
    pub(crate) is_holding: bool,
    pub(crate) rejects_rows: bool,
    /// Whether `open` ends the sessions of earlier instances.
    has_one_session: bool,
    /// Whether `open` fails unless it has these keys.
    required_keys: Option<&'static str>,
    staged: Vec<Value>,
    checkpoint: Value,
}

impl Target {
    fn respond(&mut self, request: &Value) -> Result<Value, StatusCode> {
        let call = request["call"].as_str().unwrap();
        let Some(session) = request["session"].as_u64().map(|id| id as usize) else {
            let keys = request["keys"].as_str().unwrap();
            self.calls.push(vec![format!("open({keys})")]);
            if self.required_keys.is_some_and(|required| required != keys) {
                return Err(StatusCode::BAD_REQUEST);
            }
            // A crashed run may have left rows behind.
            self.staged.clear();
            return Ok(json!({ "session": self.calls.len() - 1, "checkpoint": self.checkpoint }));
        };
        if self.has_one_session && session + 1 < self.calls.len() {
            return Err(StatusCode::UNAUTHORIZED);
        }
        if !matches!(call, "stage" | "commit") {
            self.calls[session].push(call.into());
        }
        match call {
            "stage" if self.rejects_rows => return Ok(json!({ "rejects": true })),
            "stage" => self.staged.push(request.clone()),
            "commit" if request["expected"] == self.checkpoint => self.commit(&request["next"]),
            "retire" => self.checkpoint = Value::Null,
            "rows" => {
                let records = self.records.iter();
                let rows = records.filter(|((view, _), _)| request["view"] == *view);
                return Ok(rows.map(|(_, row)| row.clone()).collect());
            }
            _ => {}
        }
        Ok(json!({ "checkpoint": self.checkpoint }))
    }

    fn commit(&mut self, next: &Value) {
        self.checkpoint = next.clone();
        for change in self.staged.drain(..) {
            let view = change["view"].as_u64().unwrap();
            if let Some(id) = change["row"]["id"].as_u64() {
                self.records.insert((view, id), change["row"].clone());
            } else {
                let id = change["key"][0].as_str().unwrap().parse().unwrap();
                self.records.remove(&(view, id));
            }
        }
    }
}

/// The sink with two views: `items` has 40 rows, and `top` has at most one, as with `LIMIT 1`.
pub(crate) struct Relay {
    pub(crate) world: World,
    target: Arc<Mutex<Target>>,
    config: String,
}

impl Relay {
    pub(crate) async fn start() -> Self {
        let target = Arc::new(Mutex::new(Target::default()));
        let shared = target.clone();
        let serve = async move |Json(request): Json<Value>| {
            let target = || shared.lock().unwrap();
            if request["call"] == "stage" {
                let time = target().row_time;
                tokio::time::sleep(time).await;
                while target().held.is_some_and(|held| request["session"] == held) {
                    target().is_holding = true;
                    tokio::time::sleep(SLOW).await;
                }
            }
            target().respond(&request).map(Json)
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, Router::new().route("/", post(serve))).into_future());

        let (world, control) = World::controlled().await.unwrap();
        let items = Vec::from_iter((0..40).map(|id| format!("({id}, 'a')"))).join(", ");
        for (name, rows, key) in [("items", &*items, &[0][..]), ("top", "(5, 'a')", &[])] {
            let columns = "(id int NOT NULL, v text) WITH (RETAIN HISTORY FOR '1h')";
            let create = format!("CREATE TABLE {name} {columns}");
            let insert = format!("INSERT INTO {name} VALUES {rows}");
            world.sql(&[&create, &insert]).await.unwrap();
            control.set_proved_key(name, key).unwrap();
        }
        let component = e2e::guest("relay").unwrap();
        let file = json!(component);
        let cache = json!(e2e::cache(&component).unwrap());
        let config = format!(
            "version = 2\nsink_id = 'relay'\nmaterialize.url = '{}'\nverify.on_start = false\n\
             source.views = [{{ object = 'items' }}, {{ object = 'top' }}]\n\
             component = {{ file = {file}, cache_dir = {cache} }}\n\
             commit.idle_interval = '200ms'\nlimits.http_timeout = '10min'\n\
             grants.http = ['{url}']\nsink.url = '{url}'\n",
            world.url()
        );
        world.config_file(&config).unwrap();
        Self {
            world,
            target,
            config,
        }
    }

    pub(crate) fn target(&self) -> MutexGuard<'_, Target> {
        self.target.lock().unwrap()
    }

    pub(crate) fn spawn(&self, line: &str) -> Host {
        let words = Vec::from_iter(line.split(' ').map(OsStr::new));
        let folder = self.world.file("");
        Host::start_from(&folder, &words, &folder, &[]).unwrap()
    }

    pub(crate) async fn run(&self, line: &str) -> Ended {
        let ended = self.spawn(line).end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.output);
        ended
    }

    /// Runs a statement, and delivers its changes.
    pub(crate) async fn deliver(&self, statement: &str) {
        self.world.sql(&[statement]).await.unwrap();
        self.run("run --once").await;
    }

    /// Returns the ids of the records of `top`.
    fn top(&self) -> Vec<u64> {
        let target = self.target();
        let ids = target.records.keys().filter(|(view, _)| *view == 1);
        ids.map(|(_, id)| *id).collect()
    }
}

async fn load_slowly(has_one_session: bool) {
    let relay = Relay::start().await;
    relay.target().row_time = SLOW;
    relay.target().has_one_session = has_one_session;
    relay.run("run --once").await;
    assert_eq!(relay.target().records.len(), 41);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_long_write_loses_no_row_although_open_discards_staged_rows() {
    load_slowly(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_long_write_commits_although_open_ends_the_earlier_session() {
    load_slowly(true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_that_deletes_by_key_keeps_another_writers_record_beside_a_single_row() {
    let relay = Relay::start().await;
    relay.target().records.insert((1, 1), json!({ "id": 1 }));
    relay.run("run --once").await;
    assert_eq!(relay.top(), [1, 5]);
    relay.deliver("UPDATE top SET id = 7").await;
    assert_eq!(relay.top(), [1, 7]);
    relay.deliver("DELETE FROM top").await;
    assert_eq!(relay.top(), [1]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_that_has_started_with_the_constant_key_keeps_it_even_if_it_refuses_others() {
    const KEYS: &str = "items by id, top by mz_singleton";
    let relay = Relay::start().await;
    let named = e2e::edited(&relay.config, "'top'", "'top', key = ['mz_singleton']");
    relay.world.config_file(&named).unwrap();
    relay.run("run --once").await;

    relay.world.config_file(&relay.config).unwrap();
    for (required_keys, id) in [(None, 6), (Some(KEYS), 7)] {
        relay.target().required_keys = required_keys;
        relay.deliver(&format!("UPDATE top SET id = {id}")).await;
        assert_eq!(relay.target().records[&(1, id)]["mz_singleton"], 1);
    }
    relay.run("check").await;
}
