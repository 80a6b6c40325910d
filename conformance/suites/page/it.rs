//! The page with many sinks, some of which have names and errors that try to become HTML.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod screenshots;
mod states;

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use mz_sink_admin::health::DeadLetterCount;
use mz_sink_admin::recovery::{Command, CommandResult};
use mz_sink_admin::{
    Access, Admin, DeadLetter, Fleet, Name, Operations, Problem, RecentLog, Record, Scope, Setting,
    SinkInfo, Token, Work, serve_tcp,
};
use mz_sink_health::Activity;
use serde_json::json;

const TOKEN: &str = "a-token-for-the-page";
const STATUS_TOKEN: &str = "a-status-token-for-the-page";

/// Each would call `attacked` if a browser took it for HTML or code.
const ATTACKS: [&str; 5] = [
    "<script>attacked()</script>",
    "<img src=x onerror=attacked()>",
    "\"><svg/onload=attacked()>",
    "javascript:attacked()",
    "</style></title><iframe srcdoc='<script>parent.attacked()</script>'>",
];

/// Answers with the same texts.
struct Hostile;

impl Operations for Hostile {
    fn pause(&self, sink: &Record, pause: Option<mz_sink_admin::Pause>) -> Result<bool, Problem> {
        Ok(sink.pause(pause))
    }
    fn resnapshot(&self, _: Name, _: Vec<String>) -> Work<'_> {
        Box::pin(async { Err(Problem::conflict("attack", ATTACKS[1])) })
    }
    fn dead_letters(&self, _: Name) -> Work<'_, Vec<DeadLetter>> {
        let letters = ATTACKS.map(|text| DeadLetter {
            id: text.into(),
            view: text.into(),
            time: 1,
            category: text.into(),
            message: text.into(),
        });
        Box::pin(async { Ok(letters.into()) })
    }
    fn recover(&self, name: Name, command: Command) -> CommandResult<'_> {
        Box::pin(async move {
            let message = match command {
                Command::ListDeadLetters => {
                    let mut letters = json!(self.dead_letters(name).await?);
                    for letter in letters.as_array_mut().unwrap() {
                        letter["row_key"] = json!({ "customer": ATTACKS[1], "region": null });
                    }
                    return Ok(letters);
                }
                Command::Discard(ids) => self.discard(name, ids),
                Command::Replay { ids, .. } => self.replay(name, ids),
                _ => self.resnapshot(name, Vec::new()),
            };
            Ok(json!({ "message": message.await? }))
        })
    }
    fn replay(&self, _: Name, ids: Vec<String>) -> Work<'_> {
        Box::pin(async move { Ok(format!("{} written: {}", ids.len(), ATTACKS[0])) })
    }
    fn discard(&self, _: Name, _: Vec<String>) -> Work<'_> {
        Box::pin(async { Ok(ATTACKS[0].to_owned()) })
    }
}

fn fleet(sinks: usize) -> Fleet {
    let fleet = Fleet::default();
    for sink in 0..sinks {
        let name = Name {
            tenant: format!("tenant-{}", sink % 20),
            sink: match ATTACKS.get(sink) {
                Some(attack) => (*attack).into(),
                None => format!("orders-{sink}"),
            },
        };
        let record = Record::new(name, format!("id-{sink}"), false);
        let settings = ATTACKS.map(|text| Setting {
            name: text.into(),
            value: text.into(),
            from: text.into(),
        });
        let about = SinkInfo {
            settings: settings.into(),
            ..SinkInfo::default()
        };
        record.works(about, Arc::default());
        record.is(match sink % 50 {
            0..5 => Activity::Failed,
            5 => Activity::Paused,
            _ => Activity::Finished,
        });
        if let Some(attack) = ATTACKS.get(sink) {
            record.progress.mention(attack, attack.to_string().into());
            record.progress.record_warning("attack", *attack);
        }
        if sink == 7 {
            let stored = 5;
            let undelivered = 2;
            record.progress.set(Some(u64::MAX), None, 0, 0);
            record.is(Activity::Running);
            record.set_target("the index orders".into());
            record.set_dead_letters(DeadLetterCount {
                stored,
                undelivered,
            });
        }
        fleet.add(record);
    }
    fleet
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node and Chromium"]
async fn the_page_works_with_a_thousand_sinks_and_hostile_texts() {
    let access = Access::default();
    access.set(vec![
        Token::new("ops", Scope::Operator, TOKEN).unwrap(),
        Token::new("status", Scope::Tenant("tenant-1".into()), STATUS_TOKEN).unwrap(),
    ]);
    let log = RecentLog::default();
    let admin = Admin::new(fleet(1000), access, log, Vec::new(), Arc::new(Hostile));
    let server = serve_tcp(admin, "127.0.0.1:0".parse().unwrap());
    let server = server.await.unwrap();
    let arguments = [
        server.address.as_str(),
        TOKEN,
        env!("CARGO_TARGET_TMPDIR"),
        STATUS_TOKEN,
    ];
    println!("{}", browse("page.mjs", &arguments).await);
}

/// Runs a script of this folder, and returns what it prints.
async fn browse(script: &str, arguments: &[&str]) -> String {
    let looking = tokio::process::Command::new("node")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(script))
        .args(arguments)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .output();
    let looked = tokio::time::timeout(std::time::Duration::from_secs(420), looking);
    let looked = looked.await.unwrap().unwrap();
    let said = String::from_utf8_lossy(&looked.stdout);
    let errors = String::from_utf8_lossy(&looked.stderr);
    assert!(looked.status.success(), "{said}\n{errors}");
    said.into_owned()
}
