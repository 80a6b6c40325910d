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

/// Judges a change at time 20, in a batch whose first attempt was at time 10. An entry has its time, its
/// state and whether it is confirmed. A dead letter has its time and whether it has the same row.
#[test]
fn a_row_is_sent_unless_its_record_settles_it() {
    use Stage::{Conflict, DeadLetter, First, Overtaken};
    use State::{Deleted, Rejected};
    use Verdict::{Send, Skip, Unproved};
    let batch = Origin::Batch { since: 10 };
    let replay = Origin::Replay;
    let repair = Origin::Repair;
    #[rustfmt::skip]
    let cases: &[(_, _, _, _, &[_], _, _)] = &[
        ("foreign key", SHARED, batch, Deleted, &[], None, Skip),
        ("foreign key in a repair", SHARED, repair, Deleted, &[(5, Deleted, true)], None, Skip),
        ("put in flight", SHARED, batch, Deleted, &[(5, ROW, false)], None, Unproved),
        ("update in flight", SHARED, batch, Deleted, &[(4, OTHER, true), (5, ROW, false)], None, Send(First, None)),
        ("own put in flight", EXCLUSIVE, batch, Deleted, &[(5, ROW, false)], None, Send(First, None)),
        ("extra row in a repair", EXCLUSIVE, repair, Deleted, &[], None, Send(First, None)),
        ("deleted before a replay", EXCLUSIVE, replay, Deleted, &[], None, Skip),
        ("delivered before a replay", EXCLUSIVE, replay, ROW, &[(5, ROW, true)], None, Skip),
        ("delivered delete", EXCLUSIVE, batch, Deleted, &[(12, Deleted, true)], None, Skip),
        ("delivered put", EXCLUSIVE, batch, ROW, &[(12, ROW, true)], None, Skip),
        ("overtaken put", EXCLUSIVE, batch, ROW, &[(12, ROW, true)], None, Send(Overtaken, None)),
        ("overtaken before a replay", SHARED, replay, ROW, &[(5, ROW, true)], None, Send(Overtaken, None)),
        ("put of an older batch", EXCLUSIVE, batch, ROW, &[(5, ROW, true)], None, Send(First, None)),
        ("put in a repair", EXCLUSIVE, repair, ROW, &[(5, ROW, true)], None, Send(First, Some(5))),
        ("changed since", EXCLUSIVE, batch, ROW, &[(12, OTHER, true)], None, Send(First, Some(12))),
        ("in doubt", EXCLUSIVE, batch, ROW, &[(12, ROW, false)], None, Send(First, None)),
        ("deleted after a conflict of its put", EXCLUSIVE, batch, Deleted, &[(12, Rejected, true)], None, Send(First, Some(12))),
        ("conflict", EXCLUSIVE, batch, Deleted, &[(12, Rejected, true)], None, Send(Conflict, Some(12))),
        ("conflict with a dead letter", EXCLUSIVE, batch, ROW, &[(12, Rejected, true)], Some((12, true)), Send(Conflict, Some(12))),
        ("conflict, key forgotten", SHARED, batch, ROW, &[], None, Send(Conflict, Some(12))),
        ("rejected", EXCLUSIVE, batch, ROW, &[(5, Rejected, true)], Some((5, true)), Send(DeadLetter, Some(5))),
        ("rejected, foreign", SHARED, batch, ROW, &[], Some((5, true)), Send(DeadLetter, None)),
        ("rejected, foreign, other row in flight", SHARED, batch, ROW, &[(4, OTHER, false)], Some((5, true)), Send(DeadLetter, None)),
        ("rejected, changed", EXCLUSIVE, batch, ROW, &[(5, Rejected, true)], Some((5, false)), Send(First, None)),
        ("rejected, changed back", SHARED, batch, ROW, &[(13, OTHER, true)], Some((12, true)), Send(First, Some(13))),
        ("rejected, other row in flight", EXCLUSIVE, batch, ROW, &[(5, Rejected, true), (12, OTHER, false)], Some((5, true)), Send(First, None)),
        ("delivered event", EVENTS, batch, ROW, &[(20, ROW, true)], None, Skip),
        ("later event delivered", EVENTS, batch, ROW, &[(21, OTHER, true)], None, Skip),
        ("earlier event delivered", EVENTS, batch, ROW, &[(19, ROW, true)], None, Send(First, Some(19))),
        ("rejected event", EVENTS, batch, ROW, &[], Some((20, true)), Verdict::Rejected),
        ("earlier event rejected", EVENTS, batch, ROW, &[], Some((19, true)), Send(First, Some(19))),
    ];
    for &(case, mode, origin, state, entries, letter, expected) in cases {
        let entries = entries.iter();
        let record = KeyRecord {
            conflict: case.starts_with("conflict").then_some(12),
            queued_delete: None,
            needs_put: false,
            is_overtaken: case.starts_with("overtaken"),
            entries: Entries(
                entries
                    .map(|entry| (Version::new(entry.0, entry.1), entry.2))
                    .collect(),
            ),
            letter: letter.map(|(time, has_row)| Letter {
                time,
                has_row,
                is_final: false,
            }),
        };
        let op = if state == Deleted {
            Op::Delete
        } else {
            Op::Put
        };
        let verdict = mode.judge(origin, op, Version::new(20, state), &record);
        assert_eq!(verdict, expected, "{case}");
    }
}

#[test]
fn views_and_deletes_go_first_then_the_keys_that_have_waited_longest_and_refused_rows_last() {
    use Stage::{Conflict, DeadLetter, First};
    let rows = [
        ('x', 0, Op::Put, 1, DeadLetter, Some(3)),
        ('Y', 0, Op::Delete, 1, Conflict, Some(800)),
        ('a', 0, Op::Put, 1, First, Some(900)),
        ('b', 0, Op::Put, 2, First, Some(100)),
        ('c', 0, Op::Put, 2, First, None),
        ('D', 0, Op::Delete, 2, First, Some(900)),
        ('e', 1, Op::Put, 1, First, None),
        ('F', 1, Op::Delete, 1, First, None),
        ('z', 1, Op::Put, 1, Conflict, Some(700)),
    ];
    let mut verdicts = Verdicts::default();
    for (row, position) in rows.iter().zip(0..) {
        verdicts.push(position, Verdict::Send(row.4, row.5), 0);
    }
    let place_of = verdicts.places();
    for (mode, is_netted, expected) in [
        (EXCLUSIVE, true, "DFcbaezYx"),
        (EXCLUSIVE, false, "aDbcFezYx"),
        (SHARED, true, "DFcbaezYx"),
        (EVENTS, true, "DcbaFezYx"),
        (EVENTS, false, "abcDeFzYx"),
    ] {
        let mut rows = Vec::from_iter(rows.into_iter().zip(0..));
        rows.sort_by_key(|&((_, view, op, time, ..), position)| {
            let (stage, cohort) = place_of(position);
            let time = (!is_netted).then_some(time);
            mode.rank(Change {
                view,
                op,
                time,
                stage,
                cohort,
            })
        });
        let order = String::from_iter(rows.iter().map(|(row, _)| row.0));
        assert_eq!(order, expected, "{mode:?}, netted: {is_netted}");
    }
}

#[test]
fn a_foreign_key_becomes_the_sinks_own_only_if_its_put_has_arrived() {
    use PieceOutcome::*;
    for (outcome, is_rejected, expected) in [
        (Delivered, false, true),
        (Failed, false, false),
        (Delivered, true, false),
        (Throttled, false, false),
        (Refused, false, false),
        (Conflict, false, false),
    ] {
        let is_own = |was_own| {
            let state = outcome.state(ROW, is_rejected, was_own);
            state.map_or(was_own, |state| state != State::Deleted)
        };
        assert_eq!([false, true].map(is_own), [expected, true], "{outcome:?}");
    }
}
