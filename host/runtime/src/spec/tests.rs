//! Compares the decisions for every combination of settings and keywords with a recorded table.
//!
//! Each line of `decisions.txt` has one outcome, the number of combinations that lead to it, and a
//! digest of those combinations. `UPDATE_DOCS=1` rewrites the file after an intended change.

use std::collections::BTreeMap;
use std::fmt::Write;

use mz_sink_core::declaration::Declaration;
use mz_sink_core::recovery::{Cause, LedgerState, Recovery, Timing, decide};
use mz_sink_core::types::Envelope;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use super::*;

const KEYWORDS: [&str; 8] = [
    "mz:leased",
    "mz:never-deletes",
    "mz:volatile",
    "mz:stores-state",
    "mz:tracks-progress",
    "mz:schema-changes",
    "mz:previous-rows",
    "mz:key-violations",
];

const SETTINGS: [(&str, &[&str]); 4] = [
    (
        "source.on_history_loss",
        &["resync", "stop", "resnapshot", "skip-to-now"],
    ),
    ("source.on_schema_change", &["stop", "follow"]),
    ("source.on_view_error", &["stop"]),
    ("target.other_rows", &["keep", "replace"]),
];

const CAUSES: [Cause; 9] = [
    Cause::Nothing,
    Cause::Requested,
    Cause::HistoryLost,
    Cause::ViewError,
    Cause::Swapped,
    Cause::Reshaped,
    Cause::Altered,
    Cause::Interrupted,
    Cause::Rewound,
];

/// Returns the lines of each configuration, in which a setting is omitted or has one of its values.
fn configurations() -> Vec<String> {
    let mut texts = vec![String::new()];
    for (name, values) in SETTINGS {
        let without = texts.clone();
        for value in values {
            texts.extend(
                without
                    .iter()
                    .map(|text| format!("{text}{name} = '{value}'\n")),
            );
        }
    }
    texts
}

fn component(guarantee: Guarantee, keywords: usize) -> Inspection {
    let declared = KEYWORDS.iter().enumerate();
    let declared = declared.filter(|(index, _)| keywords & (1 << index) != 0);
    let schema: Map<_, _> = declared
        .map(|(_, name)| ((*name).into(), true.into()))
        .collect();
    let config_schema = Value::from(schema).to_string();
    Inspection {
        name: "sink".into(),
        version: "1".into(),
        guarantee,
        envelope: Envelope::Upsert,
        netted: false,
        declaration: Declaration::parse(&config_schema).into(),
        config_schema,
        wit_version: "0.1.3".into(),
        digest: String::new(),
        size: 0,
        imports: Vec::new(),
        exports: Vec::new(),
    }
}

/// Describes the mode, the ledger, the hold limit, and the recovery from each cause with a valid,
/// an incomparable and an invalid ledger, each with a frontier in the past and in the future.
fn outcome(spec: &SinkSpec) -> String {
    let ledger = match (spec.resyncs(), spec.keeps_ledger(), spec.may_keep_ledger()) {
        (true, ..) => "resyncs",
        (_, true, _) => "ledger",
        (.., true) => "optional-ledger",
        _ => "no-ledger",
    };
    let mut text = format!("{:?} {ledger} holds={:?}", spec.mode, spec.hold_limit);
    for cause in CAUSES {
        text.push(' ');
        for ledger in [
            LedgerState::Valid,
            LedgerState::Incomparable,
            LedgerState::Invalid,
        ] {
            for timing in [Timing::Past, Timing::Future] {
                text.push(match decide(spec, cause, ledger, timing) {
                    Recovery::Resume => '.',
                    Recovery::Resync => 'r',
                    Recovery::Snapshot => 's',
                    Recovery::Skip => 'k',
                    Recovery::Stop => 'X',
                });
            }
        }
    }
    text
}

#[test]
fn every_combination_of_settings_and_keywords_has_its_recorded_decisions() {
    let guarantees = [
        Guarantee::Transactional,
        Guarantee::Convergent,
        Guarantee::AtLeastOnce,
    ];
    let components = guarantees.into_iter().flat_map(|guarantee| {
        (0..1 << KEYWORDS.len()).map(move |keywords| (keywords, component(guarantee, keywords)))
    });
    let components = Vec::from_iter(components);
    let mut outcomes = BTreeMap::<String, (usize, Sha256)>::new();
    for settings in configurations() {
        let text = format!(
            "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 't'\n{settings}"
        );
        let config = Config::parse(&text, "c.toml".as_ref(), |_| None).unwrap();
        for (keywords, inspection) in &components {
            let spec = resolve(&config, inspection);
            let flags = (
                spec.pairs_rows,
                spec.marks_key_violations,
                spec.never_deletes,
                spec.is_volatile,
            );
            let policy = (spec.schema.other_rows, spec.schema.follows());
            let (count, digest) = outcomes.entry(outcome(&spec)).or_default();
            *count += 1;
            digest.update(format!("{settings}{keywords} {flags:?} {policy:?}\n"));
        }
    }
    let mut table = String::new();
    for (outcome, (count, digest)) in outcomes {
        let digest = digest.finalize();
        let digest = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
        writeln!(table, "{outcome} {count} {digest:08x}").unwrap();
    }
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/spec/decisions.txt");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(file, &table).unwrap();
    }
    assert_eq!(table, std::fs::read_to_string(file).unwrap());
}
