use super::*;
use crate::delivery::DeliveryMode;
use crate::evolution::SchemaPolicy;
use crate::session::{OnHistoryLoss, OnViewError};
use crate::types::Guarantee;

const SINKS: [&str; 5] = ["table", "cache", "index", "events", "state"];
const SETTINGS: [&str; 5] = ["unset", "resync", "stop", "resnapshot", "skip"];
const CAUSES: [(&str, Cause); 9] = [
    ("nothing", Cause::Nothing),
    ("requested", Cause::Requested),
    ("lost", Cause::HistoryLost),
    ("error", Cause::ViewError),
    ("swapped", Cause::Swapped),
    ("reshaped", Cause::Reshaped),
    ("altered", Cause::Altered),
    ("interrupted", Cause::Interrupted),
    ("rewound", Cause::Rewound),
];

/// The expected decisions. The first four columns are the sink, `on_history_loss`,
/// `on_schema_change` and the cause. The last four are the decision with a valid ledger, a valid
/// ledger and a future frontier, an incomparable ledger, and an invalid ledger. The first matching
/// row applies.
const TABLE: &str = "
*                 *            *      nothing                        Resume   Resume   Resume   Resume
*                 *            *      requested                      Snapshot Snapshot Snapshot Snapshot
*                 stop         *      lost                           Stop     Stop     Stop     Stop
*                 resnapshot   *      lost                           Snapshot Snapshot Snapshot Snapshot
*                 skip         *      lost                           Skip     Skip     Skip     Skip
index             unset,resync *      lost,error,swapped,interrupted Resync   Snapshot Snapshot Snapshot
table,cache       resync       *      lost,error,swapped,interrupted Resync   Snapshot Snapshot Snapshot
table,cache,index *            *      *                              Snapshot Snapshot Snapshot Snapshot
events            *            *      altered                        Resume   Resume   Resume   Resume
events,state      unset,resync *      rewound                        Resync   Resync   Snapshot Snapshot
events,state      unset,resync *      *                              Resync   Resync   Stop     Stop
events,state      *            follow rewound                        Resync   Resync   Snapshot Snapshot
events,state      stop         follow *                              Resync   Resync   Stop     Stop
events,state      resnapshot   follow *                              Resync   Resync   Stop     Snapshot
events,state      skip         follow error                          Resync   Resync   Stop     Snapshot
events,state      skip         follow *                              Resync   Resync   Stop     Skip
events,state      *            stop   swapped,reshaped,altered       Resume   Resume   Resume   Resume
events,state      *            stop   error,rewound                  Snapshot Snapshot Snapshot Snapshot
events,state      stop         stop   interrupted                    Stop     Stop     Stop     Stop
events,state      resnapshot   stop   interrupted                    Snapshot Snapshot Snapshot Snapshot
events,state      skip         stop   interrupted                    Skip     Skip     Skip     Skip";

/// Every combination of ledger state and timing, with the column of [`TABLE`] that has its expected
/// decision.
const FACTS: [(LedgerState, Timing, usize); 6] = [
    (LedgerState::Valid, Timing::Past, 4),
    (LedgerState::Valid, Timing::Future, 5),
    (LedgerState::Incomparable, Timing::Past, 6),
    (LedgerState::Incomparable, Timing::Future, 6),
    (LedgerState::Invalid, Timing::Past, 7),
    (LedgerState::Invalid, Timing::Future, 7),
];

fn configurations() -> impl Iterator<Item = [&'static str; 3]> {
    let of_sink =
        |sink| SETTINGS.map(|setting| [[sink, setting, "stop"], [sink, setting, "follow"]]);
    SINKS.into_iter().flat_map(of_sink).flatten()
}

fn resolve([sink, setting, on_change]: [&str; 3], on_view_error: OnViewError) -> SinkSpec {
    let mut spec = SinkSpec::new(DeliveryMode::of(match sink {
        "table" => Guarantee::Transactional,
        "cache" | "index" => Guarantee::Convergent,
        _ => Guarantee::AtLeastOnce,
    }));
    spec.is_volatile = sink == "cache";
    spec.stores_state = sink == "state";
    spec.on_view_error = on_view_error;
    spec.on_history_loss = match setting {
        "unset" => None,
        "resync" => Some(OnHistoryLoss::Resync),
        "resnapshot" => Some(OnHistoryLoss::Resnapshot),
        "skip" => Some(OnHistoryLoss::SkipToNow),
        _ => Some(OnHistoryLoss::Stop),
    };
    if on_change == "follow" {
        spec.schema = SchemaPolicy::following();
    }
    spec
}

#[test]
fn every_configuration_and_situation_has_the_decision_in_the_table() {
    let cells = |line: &'static str| Vec::from_iter(line.split_whitespace());
    let rows: Vec<_> = TABLE.trim().lines().map(cells).collect();
    let mut unused = rows.clone();
    for names in configurations() {
        let [waits, stops] =
            [OnViewError::Wait, OnViewError::Stall].map(|on_error| resolve(names, on_error));
        for (name, cause) in CAUSES {
            let fits = |(cell, name): (&&str, &str)| {
                cell.split(',')
                    .any(|pattern| pattern == "*" || pattern == name)
            };
            let key = [names[0], names[1], names[2], name];
            let row = rows
                .iter()
                .find(|row| row.iter().zip(key).all(fits))
                .unwrap();
            unused.retain(|other| other != row);
            for (ledger, timing, column) in FACTS {
                let situation = (cause, ledger, timing);
                let found = decide(&waits, cause, ledger, timing);
                assert_eq!(format!("{found:?}"), row[column], "{names:?} {situation:?}");
                assert!([found, Recovery::Resync].contains(&waits.preferred(cause)));
                let expected = if cause == Cause::ViewError {
                    Recovery::Stop
                } else {
                    found
                };
                assert_eq!(
                    decide(&stops, cause, ledger, timing),
                    expected,
                    "{names:?} {situation:?}"
                );
            }
        }
    }
    assert!(unused.is_empty(), "{unused:?}");
}
