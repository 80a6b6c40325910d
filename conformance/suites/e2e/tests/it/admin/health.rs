//! Breaks a sink in many ways, under `run`, `serve` or a failover pair. The commands, the admin
//! API and the alert rules must agree while the fault lasts, and turn green once it is fixed.
//!
//! The unit tests of `mz-sink-health` judge every fault in every mode. These cases show that each
//! fault reaches that verdict, in a second mode only if the fault takes another way there.

mod look;
mod site;

use std::time::{Duration, UNIX_EPOCH};

use futures::StreamExt as _;
use serde_json::{Value, json};

use crate::turbopuffer_targets::asked;
use look::Expected;
use site::Mode::{self, Pair, Run, Serve};
use site::Site;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    DiscardedDeadLetter,
    DeliveredDeadLetter,
    DeadLetterAndRestart,
    DamagedDeadLetter,
    Killed,
    Stopped,
    Paused,
    RefusedSinkFile,
    RefusedTenantFile,
    TargetRefuses,
    ViewDropped,
    HistoryLost,
    TargetDiffers,
    ActiveKilled,
    Frozen,
    ActiveFrozen,
    WrongClock,
    TargetUnavailable,
    MaterializeDown,
}

const DAMAGED: &str = "{damaged\n";

/// The faults from this index on take up to a minute to show, so only a full run has them.
const FIRST_SLOW: usize = 14;

/// Each fault, where it runs, the states that it may cause, and its alert. A process that does
/// not respond causes `MzSinkDown` instead.
#[rustfmt::skip]
const FAULTS: [(Fault, &[Mode], Expected); 19] = [
    (Fault::DiscardedDeadLetter, &[Serve], Expected(&["degraded"], "MzSinkDeadLetters")),
    (Fault::DeliveredDeadLetter, &[Pair], Expected(&["degraded"], "MzSinkDeadLetters")),
    (Fault::DeadLetterAndRestart, &[Run], Expected(&["degraded"], "MzSinkDeadLetters")),
    (Fault::Killed, &[Run, Pair], Expected(&["failed"], "MzSinkDown")),
    (Fault::Stopped, &[Run, Serve], Expected(&["stopped"], "MzSinkDown")),
    (Fault::Paused, &[Run, Pair], Expected(&["paused"], "MzSinkPausedLong")),
    (Fault::RefusedSinkFile, &[Serve], Expected(&["degraded"], "MzSinkChangeRefused")),
    (Fault::RefusedTenantFile, &[Pair], Expected(&["degraded"], "MzSinkChangeRefused")),
    (Fault::TargetRefuses, &[Run, Serve], Expected(&["stuck", "failed"], "MzSinkStuck")),
    (Fault::ViewDropped, &[Serve], Expected(&["stuck"], "MzSinkStuck")),
    (Fault::HistoryLost, &[Run, Pair], Expected(&["failed", "stuck"], "MzSinkStuck")),
    (Fault::TargetDiffers, &[Pair], Expected(&["degraded"], "MzSinkTargetDiffers")),
    (Fault::ActiveKilled, &[Pair], Expected(&["stuck"], "MzSinkStuck")),
    (Fault::DamagedDeadLetter, &[Serve], Expected(&["degraded"], "MzSinkDeadLetters")),
    (Fault::Frozen, &[Run], Expected(&["stuck"], "MzSinkDown")),
    (Fault::ActiveFrozen, &[Pair], Expected(&["stuck"], "MzSinkStuck")),
    (Fault::WrongClock, &[Serve], Expected(&["degraded"], "MzSinkClockSkew")),
    (Fault::TargetUnavailable, &[Pair], Expected(&["stuck"], "MzSinkStuck")),
    (Fault::MaterializeDown, &[Run], Expected(&["stuck"], "MzSinkStuck")),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn every_interface_agrees_while_a_fault_lasts_and_turns_green_after_it() {
    let count = if e2e::is_full() {
        FAULTS.len()
    } else {
        FIRST_SLOW
    };
    let cases = FAULTS[..count].iter().flat_map(|(fault, modes, expected)| {
        modes.iter().map(move |mode| (*fault, *mode, *expected))
    });
    futures::stream::iter(e2e::every(6, cases))
        .for_each_concurrent(4, |(fault, mode, expected)| play(fault, mode, expected))
        .await;
}

async fn play(fault: Fault, mode: Mode, expected: Expected) {
    let mut site = Site::new(fault, mode).await;
    let mut clock = None;
    // Materialize's clock cannot go back, so this fault is there from the start.
    if fault == Fault::WrongClock {
        let control = site.control.clone();
        clock = Some(tokio::spawn(async move {
            loop {
                control.set_clock(Some(ten_minutes_ago()));
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }));
    }
    site.start().await;
    let before = match clock {
        None => Some(site.await_agreement(look::GREEN).await),
        Some(_) => None,
    };

    site.cause(fault).await;
    let mut during = vec![site.await_agreement(expected).await];
    for _ in 0..if e2e::is_full() { 4 } else { 1 } {
        // The processes of a pair take the sink from each other meanwhile.
        if fault == Fault::TargetUnavailable {
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        let look = site.look().await;
        assert!(look.agrees(expected), "{}", site.report(&look));
        during.push(look);
    }

    if let Some(clock) = clock {
        clock.abort();
        clock.await.unwrap_err();
    }
    site.fix(fault).await;
    let after = site.await_agreement(look::GREEN).await;
    site.check_alerts(before.as_ref(), &during, &after, expected)
        .await;
    println!("{fault:?} under {mode:?}: ok");
}

fn ten_minutes_ago() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 - 600_000
}

impl Site {
    async fn cause(&mut self, fault: Fault) {
        let refuse = |status| self.receiver.refuse(move |_| Some(status));
        match fault {
            Fault::DiscardedDeadLetter
            | Fault::DeliveredDeadLetter
            | Fault::DeadLetterAndRestart => {
                refuse(422);
                self.sql("INSERT INTO t VALUES (2, 'rejected')").await;
                if fault == Fault::DeadLetterAndRestart {
                    self.await_agreement(FAULTS[0].2).await;
                    self.kill(self.all());
                    self.start().await;
                }
            }
            Fault::DamagedDeadLetter => {
                Box::pin(self.cause(Fault::DeliveredDeadLetter)).await;
                self.await_agreement(FAULTS[0].2).await;
                self.edit_dead_letters(|lines| format!("{DAMAGED}{lines}"));
            }
            Fault::Killed => self.kill(self.all()),
            Fault::ActiveKilled => self.kill(1..2),
            Fault::Stopped => self.terminate().await,
            Fault::Frozen => self.freeze(self.all(), true),
            Fault::ActiveFrozen => self.freeze(1..2, true),
            Fault::Paused => self.succeeds("pause NAME").await,
            Fault::RefusedSinkFile => self.write("sinks/acme/s.toml", "="),
            Fault::RefusedTenantFile => self.write("tenants/acme.toml", "="),
            Fault::TargetRefuses | Fault::TargetUnavailable => {
                refuse(if fault == Fault::TargetRefuses {
                    403
                } else {
                    503
                });
                self.sql("INSERT INTO t VALUES (2, 'late')").await;
            }
            Fault::ViewDropped => self.sql("DROP MATERIALIZED VIEW v").await,
            Fault::HistoryLost => {
                self.terminate().await;
                self.control.set_retention("v", 100).unwrap();
                self.world.lose_history("v").await.unwrap();
                self.control.set_retention("v", 3_600_000).unwrap();
                self.sql("INSERT INTO t VALUES (2, 'in the gap')").await;
                self.start().await;
            }
            Fault::TargetDiffers => self.overwrite("tampered").await,
            Fault::MaterializeDown => self.control.stop(),
            Fault::WrongClock => {}
        }
    }

    async fn fix(&mut self, fault: Fault) {
        self.receiver.refuse(|_| None);
        match fault {
            Fault::DiscardedDeadLetter => {
                self.succeeds("pause NAME").await;
                self.succeeds("dlq discard NAME --all --yes").await;
                self.succeeds("resume NAME").await;
            }
            Fault::DeliveredDeadLetter | Fault::DeadLetterAndRestart => {
                self.sql("UPDATE t SET v = 'accepted' WHERE k = 2").await;
            }
            Fault::DamagedDeadLetter => {
                self.edit_dead_letters(|lines| lines.replace(DAMAGED, ""));
                self.sql("UPDATE t SET v = 'accepted' WHERE k = 2").await;
            }
            Fault::Frozen | Fault::ActiveFrozen => self.freeze(self.all(), false),
            Fault::Paused => self.succeeds("resume NAME").await,
            Fault::RefusedSinkFile | Fault::RefusedTenantFile => self.write_files(),
            Fault::TargetRefuses if self.mode != Run => self.succeeds("restart NAME").await,
            Fault::ViewDropped => self.sql(site::CREATE_VIEW).await,
            Fault::HistoryLost => {
                let sink = if self.mode == Run { "SINK" } else { "NAME" };
                self.succeeds(&format!("resnapshot {sink} --yes")).await;
            }
            Fault::TargetDiffers => self.overwrite("one").await,
            Fault::MaterializeDown => self.control.start(),
            Fault::WrongClock => self.control.set_clock(None),
            _ => {}
        }
        self.start().await;
    }

    fn edit_dead_letters(&self, edit: impl Fn(&str) -> String) {
        let mut paths = vec![self.world.file("")];
        while let Some(path) = paths.pop() {
            if let Ok(entries) = path.read_dir() {
                paths.extend(entries.map(|entry| entry.unwrap().path()));
            } else if path
                .extension()
                .is_some_and(|extension| extension == "jsonl")
            {
                let lines = std::fs::read_to_string(&path).unwrap();
                return std::fs::write(path, edit(&lines)).unwrap();
            }
        }
        panic!("the sink has no dead-letter file");
    }

    /// Changes a row in the target behind the sink's back.
    async fn overwrite(&self, value: &str) {
        let url = format!("{}/v1/namespaces?prefix=e2e", self.world.turbopuffer.url());
        let listed = super::client().get(url).bearer_auth(e2e::API_KEY).send();
        let listed: Value = listed.await.unwrap().json().await.unwrap();
        let namespace = listed["namespaces"][0]["id"].as_str().unwrap();
        let body = json!({ "patch_rows": [{ "id": "1", "v": value }] });
        asked(&self.world, "POST", namespace, &body).await;
    }
}
