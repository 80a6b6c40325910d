//! One sink with its servers and processes.

use std::ffi::OsStr;
use std::ops::Range;

use e2e::{Ended, Host, PATIENCE, World};
use event_receiver::Server;
use materialize_sim::Control;

use super::Fault;
use crate::admin::{TOKEN, address};

pub(super) const CREATE_VIEW: &str =
    "CREATE MATERIALIZED VIEW v WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM t";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Mode {
    Run,
    Serve,
    /// Two processes with one directory. The second is the active one at first.
    Pair,
}

pub(super) struct Site {
    pub(super) fault: Fault,
    pub(super) mode: Mode,
    pub(super) world: World,
    pub(super) control: Control,
    pub(super) receiver: Server,
    /// Each process with its address, unless it was ended.
    pub(super) hosts: Vec<Option<(Host, String)>>,
}

impl Site {
    pub(super) async fn new(fault: Fault, mode: Mode) -> Self {
        let (world, control) = World::controlled().await.unwrap();
        if fault == Fault::WrongClock {
            control.set_clock(Some(super::ten_minutes_ago()));
        }
        let site = Self {
            hosts: (0..if mode == Mode::Pair { 2 } else { 1 })
                .map(|_| None)
                .collect(),
            receiver: Server::start().await.unwrap(),
            fault,
            mode,
            world,
            control,
        };
        site.sql("CREATE TABLE t (k int NOT NULL, v text)").await;
        site.sql("INSERT INTO t VALUES (1, 'one')").await;
        site.sql(CREATE_VIEW).await;
        site.write_files();
        site
    }

    pub(super) async fn sql(&self, statement: &str) {
        self.world.sql(&[statement]).await.unwrap();
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.world.file("directory").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub(super) fn write_files(&self) {
        let has_keys = self.fault == Fault::TargetDiffers;
        let (component, url) = if has_keys {
            ("turbopuffer", self.world.turbopuffer.url())
        } else {
            ("webhook", self.receiver.url())
        };
        let settings = if has_keys {
            format!(
                "verify.interval = '1s'\n\
                 sink = {{ base_url = '{url}', namespace = 'e2e', control_namespace = 'checkpoints' }}"
            )
        } else {
            format!("sink = {{ url = '{url}', statuses = {{ 422 = 'reject' }} }}")
        };
        let policy = match self.fault {
            Fault::HistoryLost => "on_history_loss = 'stop'",
            _ => "on_schema_change = 'follow'",
        };
        let sink = format!(
            "component.file = 'builtin:{component}'\n\
             source = {{ object = 'materialize.public.v', key = ['k'], {policy} }}\n\
             commit.idle_interval = '200ms'\n\
             retry = {{ attempts = 1000, min_backoff = '100ms', max_backoff = '500ms' }}\n\
             {settings}\n"
        );
        let mut grants = format!(
            "materialize.url = '{}'\ngrants.http = ['{url}']\n",
            self.world.url()
        );
        if has_keys {
            grants += &format!(
                "secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{url}'] }}\n"
            );
        }
        let cache = crate::serve::shared_cache(component);
        let admin = "admin = { listen = '127.0.0.1:0', tokens.ops.env = 'MZ_WASM_SINK_TOKEN' }\n";
        if self.mode == Mode::Run {
            let store = if has_keys {
                ""
            } else {
                "checkpoint.store = 'file:s.checkpoint'\n"
            };
            let text = format!("sink_id = 's'\n{store}component.{cache}{sink}{grants}{admin}");
            return self.write("mz-wasm-sink.toml", &text);
        }
        // Only an outage of the target is meant to make the pair take the sink from each other.
        let patience = if self.fault == Fault::TargetUnavailable {
            "2s"
        } else {
            "1h"
        };
        self.write(
            "serve.toml",
            &format!("take_over_after = '{patience}'\n{cache}{admin}"),
        );
        self.write(
            "tenants/acme.toml",
            &format!("objects = ['materialize.public.*']\n{grants}"),
        );
        self.write("sinks/acme/s.toml", &sink);
    }

    /// Starts the program. `NAME` stands for the running sink, and `SINK` for its files.
    fn spawn(&self, line: &str) -> Host {
        let (name, sink) = match self.mode {
            Mode::Run => ("run/s", "mz-wasm-sink.toml"),
            Mode::Serve | Mode::Pair => ("acme/s", "acme/s --config-dir ."),
        };
        let line = line.replace("NAME", name).replace("SINK", sink);
        let words: Vec<_> = line.split(' ').map(OsStr::new).collect();
        let directory = self.world.file("directory");
        let folder = self.world.file("");
        Host::start_from(
            &directory,
            &words,
            &folder,
            &[("MZ_WASM_SINK_TOKEN", TOKEN)],
        )
        .unwrap()
    }

    pub(super) async fn command(&self, line: &str) -> Ended {
        self.spawn(line).end(PATIENCE).await.unwrap()
    }

    pub(super) async fn succeeds(&self, line: &str) {
        self.command(line).await.assert_clean();
    }

    pub(super) fn all(&self) -> Range<usize> {
        0..self.hosts.len()
    }

    /// Starts each process that is not running, one after the other.
    pub(super) async fn start(&mut self) {
        for index in self.all() {
            if (self.hosts[index].as_mut()).is_some_and(|(host, _)| host.runs().unwrap()) {
                continue;
            }
            let mut host = self.spawn(match self.mode {
                Mode::Run => "run",
                Mode::Serve | Mode::Pair => "serve --config-dir .",
            });
            let address = address(&host).await;
            if self.mode == Mode::Pair && self.fault != Fault::WrongClock {
                host.until("the sink to catch up or fail", async |host| {
                    let log = host.output();
                    log.contains("caught up") || log.contains("needs an operator")
                })
                .await;
            }
            self.hosts[index] = Some((host, address));
        }
    }

    pub(super) fn kill(&mut self, hosts: Range<usize>) {
        self.hosts[hosts].fill_with(|| None);
    }

    pub(super) async fn terminate(&mut self) {
        for (host, _) in self.hosts.iter_mut().filter_map(Option::take) {
            host.terminate().unwrap();
            host.end(PATIENCE).await.unwrap().assert_clean();
        }
    }

    pub(super) fn freeze(&self, hosts: Range<usize>, is_frozen: bool) {
        for (host, _) in self.hosts[hosts].iter().flatten() {
            host.pause(is_frozen).unwrap();
        }
    }
}
