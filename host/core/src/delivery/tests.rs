use super::*;

const EXCLUSIVE: DeliveryMode = DeliveryMode::Leased {
    shares_target: false,
};
const SHARED: DeliveryMode = DeliveryMode::Leased {
    shares_target: true,
};
const EVENTS: DeliveryMode = DeliveryMode::Events {
    tracks_progress: false,
};
const ROW: State = State::Present([1; 8]);
const OTHER: State = State::Present([2; 8]);

/// Judges a change at time 20, in a batch whose first attempt was at time 10.
#[test]
fn a_row_is_sent_unless_an_attempt_at_its_batch_has_settled_it() {
    use State::{Deleted, InFlight, Rejected};
    use Verdict::Skip;
    let (first, command) = (Pass::First, Pass::Command);
    let (repeated, continued) = (Pass::Repeated { since: 10 }, Pass::Continued { since: 10 });
    let send = |last_turn| Verdict::Send { last_turn };
    #[rustfmt::skip]
    let cases = [
        ("foreign key", SHARED, first, Deleted, None, None, Skip),
        ("foreign key in a replay", SHARED, command, Deleted, Some((5, Deleted)), None, Skip),
        ("key in doubt", SHARED, first, Deleted, Some((5, InFlight)), None, send(None)),
        ("extra row in a repair", EXCLUSIVE, command, Deleted, None, None, send(None)),
        ("delivered delete", EXCLUSIVE, repeated, Deleted, Some((12, Deleted)), None, Skip),
        ("delivered put", EXCLUSIVE, repeated, ROW, Some((12, ROW)), None, Skip),
        ("put of an older batch", EXCLUSIVE, repeated, ROW, Some((5, ROW)), None, send(None)),
        ("put in a repair", EXCLUSIVE, command, ROW, Some((5, ROW)), None, send(Some(5))),
        ("changed since", EXCLUSIVE, continued, ROW, Some((12, OTHER)), None, send(Some(12))),
        ("in doubt", EXCLUSIVE, continued, ROW, Some((12, InFlight)), None, send(None)),
        ("rejected", SHARED, continued, ROW, Some((12, Deleted)), Some((12, ROW)), Verdict::Rejected),
        ("rejected, changed", SHARED, repeated, ROW, Some((12, Rejected)), Some((12, OTHER)), send(Some(12))),
        ("rejected, changed back", SHARED, continued, ROW, Some((13, OTHER)), Some((12, ROW)), send(Some(13))),
        ("delivered event", EVENTS, repeated, ROW, Some((20, ROW)), None, Skip),
        ("later event delivered", EVENTS, repeated, ROW, Some((21, OTHER)), None, Skip),
        ("earlier event delivered", EVENTS, repeated, ROW, Some((19, ROW)), None, send(None)),
        ("rejected event", EVENTS, repeated, ROW, None, Some((20, ROW)), Verdict::Rejected),
        ("earlier event rejected", EVENTS, repeated, ROW, None, Some((19, ROW)), send(None)),
        ("rejected snapshot row", EVENTS, continued, ROW, None, Some((12, ROW)), Verdict::Rejected),
        ("changed snapshot row", EVENTS, continued, ROW, Some((13, OTHER)), Some((12, ROW)), send(Some(13))),
    ];
    let version = |(time, state)| Version::new(time, state);
    for (case, mode, pass, state, entry, rejection, expected) in cases {
        let history = History {
            entries: Entries(Vec::from_iter(entry.map(|entry| (version(entry), true)))),
            rejection: rejection.map(version),
            last_progress: None,
        };
        let op = if state == Deleted {
            Op::Delete
        } else {
            Op::Put
        };
        assert!(mode.needs_history(pass, op), "{case}");
        let verdict = mode.judge(pass, op, version((20, state)), &history);
        assert_eq!(verdict, expected, "{case}");
    }
}

#[test]
fn deletes_go_first_and_then_the_keys_that_have_waited_longest() {
    let rows = [
        ('a', 0, Op::Put, 1, Some(900)),
        ('b', 0, Op::Put, 2, Some(100)),
        ('c', 0, Op::Put, 2, None),
        ('D', 0, Op::Delete, 2, Some(900)),
        ('e', 1, Op::Put, 1, None),
        ('F', 1, Op::Delete, 1, None),
    ];
    let cohorts = Cohorts::new(rows.iter().filter_map(|row| row.4));
    for (mode, is_netted, expected) in [
        (EXCLUSIVE, true, "DcFeba"),
        (EXCLUSIVE, false, "aDbcFe"),
        (SHARED, true, "DFceba"),
        (EVENTS, true, "DcbaFe"),
        (EVENTS, false, "abcDeF"),
    ] {
        let mut rows = rows;
        rows.sort_by_key(|&(_, view, op, time, last_turn)| {
            mode.rank(Change {
                view,
                op,
                time: (!is_netted).then_some(time),
                cohort: cohorts.of(last_turn),
            })
        });
        let order = String::from_iter(rows.map(|row| row.0));
        assert_eq!(order, expected, "{mode:?}, netted: {is_netted}");
    }
}

#[test]
fn a_foreign_key_becomes_the_sinks_own_only_if_its_put_may_have_arrived() {
    use PieceOutcome::*;
    for (outcome, is_rejected, expected) in [
        (Delivered, false, true),
        (Failed, false, true),
        (RowFailed, false, false),
        (Delivered, true, false),
        (Throttled, false, false),
        (PutRefused, false, false),
    ] {
        let is_own = |was_own| {
            let state = outcome.state(ROW, is_rejected, was_own);
            state.is_some_and(|state| state != State::Deleted)
        };
        assert_eq!([false, true].map(is_own), [expected, true], "{outcome:?}");
    }
}
