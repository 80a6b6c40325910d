//! The cases of [the walk of all advice](crate::schema_changes) that need an event sink, or a command of the
//! runbook. Each ends with a change, after which the target must equal the view.

use std::collections::BTreeMap;
use std::time::Duration;

use e2e::edited;
use event_receiver::Fault;

use super::Site;
use Step::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Adds a setting.
    Set(&'static str),
    /// Replaces a part of the configuration.
    Edit(&'static str, &'static str),
    /// A statement in which `$` stands for the table.
    Sql(&'static str),
    /// Lets the sink pass a gap.
    LoseHistory,
    /// Does something to the servers or the files.
    Do(fn(&Site)),
    /// The command shows this code and this advice.
    Shows(&'static str, &'static str, &'static str),
    /// The command succeeds without a warning.
    Run(&'static str),
}

const ONCE: &str = "run --once";
const UPDATE: Step = Sql("UPDATE $ SET v = 'new' WHERE k = 1");
const MANY_ROWS: Step = Sql("INSERT INTO $ SELECT g, 9, 'many' FROM generate_series(100, 300) g");
const SLOW_RESPONSE: Step = Do(|site| site.receiver.order([Fault::Delay(Duration::from_secs(3))]));
const DAMAGE: Step = Do(|site| std::fs::write(site.world.file("checkpoint"), "damaged").unwrap());
const CHECKPOINT: &str = "'file:checkpoint'";

#[rustfmt::skip]
const EVENTS: &[&[Step]] = &[
    &[Set("ledger.max_size = '2KiB'"), MANY_ROWS, Shows(ONCE, "ledger", "ledger.max_size"), Edit("'2KiB'", "'1GiB'")],
    &[DAMAGE, UPDATE, Shows(ONCE, "checkpoint-store", "replace it with"), Do(restore_checkpoint)],
    &[DAMAGE, UPDATE, Shows(ONCE, "checkpoint-store", "or delete it"),
      Do(|site| std::fs::remove_file(site.world.file("checkpoint")).unwrap()),
      Shows(ONCE, "checkpoint-lost", "checkpoint reset"), Run("checkpoint reset --yes")],
    &[Set("ledger.store = 'file:checkpoint.ledger'"), Edit("'e2e'", "'copy'"), Edit(CHECKPOINT, "'file:copy'"),
      Shows(ONCE, "foreign-state", "its own ledger.store"), Edit("checkpoint.ledger", "copy.ledger")],
    &[UPDATE, LoseHistory, Shows("resend --since 2days --yes", "period-lost", "--where alone"),
      Run("resend --where k>0 --yes")],
    &[Run("pause"), UPDATE, Shows(ONCE, "paused", "mz-wasm-sink resume"), Run("resume")],
    &[Set("limits.http_timeout = '2s'"), UPDATE, SLOW_RESPONSE, Shows(ONCE, "request-timeout", "raise limits.http_timeout"),
      Edit("limits.http_timeout = '2s'", ""), Sql("DELETE FROM $ WHERE k = 2"), SLOW_RESPONSE, Run(ONCE)],
];

#[rustfmt::skip]
const KEYED: &[&[Step]] = &[
    &[Sql("UPDATE $ SET v = 'SECRET' WHERE k = 1"), Run(ONCE), Shows("verify", "verify", "a value that no row contains"),
      Do(rotate_key), Edit("env = \"TURBOPUFFER_API_KEY\"", "file = 'key'")],
];

fn restore_checkpoint(site: &Site) {
    let [previous, current] =
        ["checkpoint.previous", "checkpoint"].map(|name| site.world.file(name));
    std::fs::copy(previous, current).unwrap();
}

fn rotate_key(site: &Site) {
    const KEY: &str = "tpuf_another_key_of_the_account";
    site.world.turbopuffer.set_api_keys(&[KEY]);
    std::fs::write(site.world.file("key"), KEY).unwrap();
}

/// Returns the codes whose advice the cases follow.
pub(crate) fn followed() -> impl Iterator<Item = &'static str> {
    let steps = EVENTS.iter().chain(KEYED).copied().flatten();
    steps.filter_map(|step| match step {
        Shows(_, code, _) => Some(*code),
        _ => None,
    })
}

async fn play(site: &mut Site, steps: &[Step]) {
    eprintln!("playing {steps:?}");
    site.catch_up().await;
    for step in steps {
        match *step {
            Set(line) => site.config.insert_str(0, &format!("{line}\n")),
            Edit(from, to) => site.config = edited(&site.config, from, to),
            Sql(sql) => site.sql(&sql.replace("SECRET", e2e::API_KEY)).await,
            LoseHistory => {
                site.lose_history().await;
                site.catch_up().await;
            }
            Do(action) => action(site),
            Shows(line, code, advice) => {
                let ended = site.run(line).await;
                let forms = [format!("error[{code}]"), format!("warning={code}")];
                let has_code = forms
                    .iter()
                    .any(|form| ended.output.replace('"', "").contains(form));
                assert!(has_code && ended.says(advice), "{}", ended.output);
            }
            Run(line) => {
                let output = site.run(line).await.assert_clean();
                assert!(!output.contains("WARN"), "{output}");
            }
        }
    }
    site.catch_up().await;
    site.sql("DELETE FROM $ WHERE k = 5").await;
    site.catch_up().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn advice_works_with_an_event_sink() {
    for steps in EVENTS {
        let mut site = Site::events("").await;
        play(&mut site, steps).await;
        let mut mirror = BTreeMap::new();
        for event in site.take_events() {
            match event.change.split_once('=') {
                Some((key, value)) => mirror.insert(key.parse().unwrap(), value.to_owned()),
                None => mirror.remove(&event.change[1..].parse::<i64>().unwrap()),
            };
        }
        assert_eq!(mirror, site.world.contents(&site.table.name).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn advice_works_with_a_keyed_sink() {
    for steps in KEYED {
        let mut site = Site::keyed().await;
        play(&mut site, steps).await;
        site.run("verify").await.assert(0, &["matches"]);
    }
}
