mod read;
mod rows;
mod spilled;

use mz_sink_core::checkpoint::{Checkpoint, FORMAT};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::chunk::Value;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::dead_letter::{Letters, Refused};
use mz_sink_core::decode::Decoder;
use mz_sink_core::keys;
use mz_sink_core::types::{ColumnType, Op};
use mz_sink_core::types::{Envelope, Frontier, Timestamp, View};

use super::*;
use rows::{change, decoder_for, deletion, progress, view};

const TYPES: [ColumnType; 2] = [ColumnType::Int64, ColumnType::Text];

/// Returns a dead letter for each of `rows`, with the row's timestamp.
fn dead_letters(envelope: Envelope, rows: &[rows::Row]) -> Vec<Entry> {
    let view = view(TYPES);
    let decoder = decoder_for(TYPES, envelope);
    let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    for row in rows {
        decoder.decode(row, &mut chunk).unwrap();
    }
    let lines: Vec<u8> = (0..chunk.rows())
        .flat_map(|row| {
            let refused = Refused {
                view: &view,
                chunk: &chunk,
                row,
                is_snapshot: false,
                is_event: false,
                category: "c",
                message: "m",
                server_message: None,
            };
            refused.line("s")
        })
        .collect();
    let text = String::from_utf8(lines).unwrap();
    Letters::parse(&text).unwrap().entries
}

fn replay(envelope: Envelope, frontier: Frontier, entries: Vec<Entry>) -> ViewReplay {
    ViewReplay::new("s", 0, &view(TYPES), envelope, frontier, entries).unwrap()
}

/// Returns the timestamp, operation, key and value of each row that the replay writes.
fn written(replayed: &Replayed) -> Vec<(Timestamp, Op, i64, Option<String>)> {
    let rows = replayed
        .rows
        .iter()
        .flat_map(|c| (0..c.rows()).map(move |r| (c, r)));
    rows.map(|(chunk, row)| {
        let Value::Int(key) = chunk.columns[0].get(row) else {
            panic!("the key is an integer")
        };
        let value = match chunk.columns[1].get(row) {
            Value::Text(text) => Some(String::from_utf8(text.to_vec()).unwrap()),
            _ => None,
        };
        (chunk.timestamps[row], chunk.op(row), key, value)
    })
    .collect()
}

#[test]
fn a_replay_writes_the_current_row_instead_of_the_stored_one() {
    let kept = [
        change(10, 1, "old"),
        change(10, 2, "gone"),
        change(11, 1, "older"),
    ];
    let mut replay = replay(Envelope::Upsert, 100, dead_letters(Envelope::Upsert, &kept));
    assert_eq!(replay.reads_at(), Some(98));
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    for row in [
        progress(98),
        change(98, 1, "new"),
        change(98, 7, "of no interest"),
        progress(99),
        change(99, 7, "of no interest"),
        progress(100),
    ] {
        replay.accept(&decoder, &row).unwrap();
    }
    let replayed = replay.finish().unwrap();
    let new = (99, Op::Put, 1, Some("new".into()));
    assert_eq!(written(&replayed), [new, (99, Op::Delete, 2, None)]);
    assert_eq!(replayed.rows[0].ordinals, [0, 1]);
    assert!(replayed.entries.iter().all(|e| replayed.stays(e).is_none()));
}

#[test]
fn a_key_in_its_other_spelling_is_found_and_not_deleted() {
    let view = view([ColumnType::Interval, ColumnType::Text]);
    let [k, v] = [0, 1].map(|at| view.columns[at].name.as_str());
    let names = ["mz_timestamp", "mz_progressed", "mz_state", k, v].map(String::from);
    let decoder = Decoder::new(&view, Envelope::Upsert, &names).unwrap();
    let old = "2 months";
    let new = "2 mons";
    for (kept, printed, state, expected) in [
        (old, new, "upsert", &[(Op::Put, new)][..]),
        (new, old, "upsert", &[(Op::Put, old)]),
        (old, new, "key_violation", &[]),
        (
            new,
            "1 mon",
            "upsert",
            &[(Op::Delete, new), (Op::Delete, old)],
        ),
    ] {
        let entry = wrong_row("s", &view, [(k.into(), Some(kept.into()))].into()).unwrap();
        let entries = vec![entry.clone()];
        let mut replay = ViewReplay::new("s", 0, &view, Envelope::Upsert, 100, entries).unwrap();
        for row in [["98", "t", "", "", ""], ["98", "f", state, printed, "v"]] {
            let row = row.map(|field| Some(field.as_bytes()));
            replay.accept(&decoder, &row[..]).unwrap();
        }
        let replayed = replay.finish().unwrap();
        let rows = replayed
            .rows
            .iter()
            .flat_map(|chunk| (0..chunk.rows()).map(move |row| (chunk, row)));
        let rows: Vec<_> = rows
            .map(|(chunk, row)| (chunk.op(row), chunk.columns[0].get(row)))
            .collect();
        let expected: Vec<_> = expected
            .iter()
            .map(|(op, key)| (*op, Value::Text(key.as_bytes())))
            .collect();
        assert!(rows == expected, "{kept} as {printed}");
        assert_eq!(replayed.stays(&entry).is_some(), state == "key_violation");
    }
}

#[test]
fn a_repair_finds_a_key_whose_typed_form_is_lossy() {
    let other = |sql: &str| ColumnType::Other(sql.into());
    for (ty, exact, compared, unrelated) in [
        (
            other("integer[]"),
            "[0:1]={7,8}",
            Some("{7,8}"),
            "[0:0]={7}",
        ),
        (other("jsonb list"), "{null}", Some("{NULL}"), "{}"),
        (ColumnType::Json, "null", None, "\"null\""),
    ] {
        let view = view([ty, ColumnType::Text]);
        let [k, v] = [0, 1].map(|at| view.columns[at].name.as_str());
        let names = ["mz_timestamp", "mz_progressed", "mz_state", k, v].map(String::from);
        let decoder = Decoder::new(&view, Envelope::Upsert, &names).unwrap();
        for (op, expected) in [
            ("put", (Op::Put, Some(exact))),
            ("delete", (Op::Delete, compared)),
        ] {
            let mut entry =
                wrong_row("s", &view, [(k.into(), compared.map(Into::into))].into()).unwrap();
            entry.change.op = op.into();
            let mut replay =
                ViewReplay::new("s", 0, &view, Envelope::Upsert, 100, vec![entry]).unwrap();
            replay.accept(&decoder, &progress(98)).unwrap();
            for key in [exact, unrelated] {
                let row = ["98", "f", "upsert", key, "v"].map(|field| Some(field.as_bytes()));
                replay.accept(&decoder, &row[..]).unwrap();
            }
            let replayed = replay.finish().unwrap();
            assert_eq!(replayed.rows_written(), 1, "{op} {exact}");
            let rows = &replayed.rows[0];
            assert_eq!(
                (rows.op(0), keys::key(&view, rows, 0)[0].as_deref()),
                expected
            );
        }
    }
}

#[test]
fn a_duplicated_key_keeps_its_dead_letter() {
    let entries = dead_letters(Envelope::Upsert, &[change(10, 1, "a"), change(10, 2, "b")]);
    let mut replay = replay(Envelope::Upsert, 100, entries);
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    let violation = rows::violation(98, 1);
    for row in [progress(98), violation, change(98, 2, "b")] {
        replay.accept(&decoder, &row).unwrap();
    }
    let replayed = replay.finish().unwrap();
    assert_eq!(written(&replayed), [(99, Op::Put, 2, Some("b".into()))]);
    assert_eq!(
        replayed.stays(&replayed.entries[0]),
        Some(Stays::KeyViolation)
    );
    assert_eq!(replayed.stays(&replayed.entries[1]), None);
}

#[test]
fn a_dead_letter_without_values_can_be_replayed_as_a_put_but_not_as_a_delete() {
    let mut entries = dead_letters(Envelope::Upsert, &[change(10, 1, "a"), change(10, 2, "b")]);
    entries.iter_mut().for_each(|entry| entry.text = None);
    let mut replay = replay(Envelope::Upsert, 100, entries);
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    for row in [progress(98), change(98, 1, "a")] {
        replay.accept(&decoder, &row).unwrap();
    }
    let replayed = replay.finish().unwrap();
    assert_eq!(written(&replayed), [(99, Op::Put, 1, Some("a".into()))]);
    assert_eq!(replayed.stays(&replayed.entries[1]), Some(Stays::NoValues));
}

/// The target may hold a row with the last committed timestamp, which a replayed row with the same
/// timestamp would not replace.
#[test]
fn a_key_that_changed_at_the_last_committed_time_stays() {
    use rows::violation;
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    let kept = [1, 2, 3, 4].map(|key| change(10, key, "old"));
    let mut replay = replay(Envelope::Upsert, 100, dead_letters(Envelope::Upsert, &kept));
    for row in [
        progress(98),
        violation(98, 1),
        change(98, 2, "b"),
        change(98, 3, "c"),
        progress(99),
        // One of key 1's two rows was deleted. The stream does not show the remaining row.
        deletion(99, 1),
        change(99, 2, "newer"),
        deletion(99, 3),
        change(99, 4, "back"),
    ] {
        replay.accept(&decoder, &row).unwrap();
    }
    let replayed = replay.finish().unwrap();
    assert_eq!(written(&replayed), []);
    for entry in &replayed.entries {
        assert_eq!(replayed.stays(entry), Some(Stays::JustChanged));
    }
}

#[test]
fn the_last_change_itself_can_be_replayed() {
    use rows::violation;
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    let kept = [
        change(99, 1, "put"),
        deletion(99, 2),
        change(99, 3, "several"),
        deletion(99, 4),
        change(50, 1, "old"),
    ];
    let mut replay = replay(Envelope::Upsert, 100, dead_letters(Envelope::Upsert, &kept));
    for row in [
        progress(98),
        change(98, 1, "before"),
        change(98, 2, "before"),
        change(98, 3, "before"),
        violation(98, 4),
        change(99, 1, "put"),
        deletion(99, 2),
        violation(99, 3),
        deletion(99, 4),
    ] {
        replay.accept(&decoder, &row).unwrap();
    }
    let replayed = replay.finish().unwrap();
    let put = (99, Op::Put, 1, Some("put".into()));
    assert_eq!(written(&replayed), [put, (99, Op::Delete, 2, None)]);
    let stays: Vec<_> = replayed.entries.iter().map(|e| replayed.stays(e)).collect();
    let several = Some(Stays::KeyViolation);
    let hidden = Some(Stays::JustChanged);
    assert_eq!(stays, [None, None, several, hidden, None]);
}

#[test]
fn a_rejected_replay_keeps_only_the_matching_dead_letters() {
    let view = view(TYPES);
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    for row in [change(99, 1, "a"), deletion(99, 2)] {
        decoder.decode(&row, &mut chunk).unwrap();
    }
    let kept = [change(10, 1, "a"), deletion(10, 2)];
    let mut replay = replay(Envelope::Upsert, 100, dead_letters(Envelope::Upsert, &kept));
    for row in [progress(98), change(98, 1, "a")] {
        replay.accept(&decoder, &row).unwrap();
    }
    let mut replayed = replay.finish().unwrap();
    assert_eq!(replayed.rows_written(), 2);
    let refusal = |row| Refusal::new("s", &view, Envelope::Upsert, &chunk, row);
    let other_view = Refusal {
        view: 1,
        ..refusal(0)
    };
    replayed.refuse(&other_view);
    assert_eq!(replayed.stays(&replayed.entries[0]), None);
    replayed.refuse(&refusal(0));
    assert_eq!(replayed.rows_written(), 1);
    assert_eq!(replayed.stays(&replayed.entries[0]), Some(Stays::Refused));
    // The sink rejects even a delete for this key, so neither the target nor the view has a row for
    // it.
    let no_key = |is_delete| Refusal {
        has_null_key: true,
        is_delete,
        ..refusal(1)
    };
    replayed.refuse(&no_key(true));
    assert_eq!(replayed.stays(&replayed.entries[1]), None);
    replayed.refuse(&no_key(false));
    assert_eq!(replayed.stays(&replayed.entries[1]), Some(Stays::NullKey));
}

#[test]
fn changes_of_the_diff_envelope_are_repeated_as_they_were() {
    use rows::difference;
    let kept = [difference(12, -1, 1, "a"), difference(10, 3, 2, "b")];
    let entries = dead_letters(Envelope::Diff, &kept);
    let ids: Vec<_> = entries.iter().map(|entry| entry.id.clone()).collect();
    let replay = replay(Envelope::Diff, 13, entries);
    assert_eq!(replay.reads_at(), None);
    let replayed = replay.finish().unwrap();
    let first = (10, Op::Put, 2, Some("b".into()));
    assert_eq!(
        written(&replayed),
        [first, (12, Op::Delete, 1, Some("a".into()))]
    );
    let chunk = &replayed.rows[0];
    assert_eq!(chunk.count(0), 3);
    let again = |row| keys::idempotency_key("s", &view(TYPES), chunk, row, false);
    assert_eq!([again(1), again(0)], ids[..]);
}

#[test]
fn an_uncommitted_dead_letter_is_not_replayed() {
    let early = |envelope, frontier, row| {
        let entries = dead_letters(envelope, &[row]);
        ViewReplay::new("s", 0, &view(TYPES), envelope, frontier, entries).err()
    };
    let too_early = |frontier| Some(ReplayError::TooEarly { frontier, time: 10 });
    for frontier in [9, 10] {
        assert_eq!(
            early(Envelope::Upsert, frontier, change(10, 1, "a")),
            too_early(frontier)
        );
    }
    assert_eq!(early(Envelope::Upsert, 11, change(10, 1, "a")), None);
    assert_eq!(
        early(
            Envelope::Upsert,
            mz_sink_core::types::CLOSED,
            deletion(10, 1)
        ),
        None
    );
    let difference = || rows::difference(10, 1, 1, "a");
    assert_eq!(early(Envelope::Diff, 10, difference()), too_early(10));
    assert_eq!(early(Envelope::Diff, 11, difference()), None);
}

#[test]
fn a_snapshot_of_another_time_or_without_a_beginning_is_refused() {
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    let entries = || dead_letters(Envelope::Upsert, &[change(10, 1, "a")]);
    for row in [progress(97), change(98, 1, "a")] {
        let mut replay = replay(Envelope::Upsert, 100, entries());
        assert!(replay.accept(&decoder, &row).is_err());
    }
    assert!(replay(Envelope::Upsert, 100, entries()).finish().is_err());
}

#[test]
fn a_replay_takes_an_epoch_and_leaves_the_frontier() {
    let found = Checkpoint {
        format: FORMAT,
        sink_id: "s".into(),
        epoch: 4,
        nonce: "n".into(),
        generation: 2,
        frontier: Some(100),
        component: "old".into(),
        views: Vec::new(),
    };
    let stored = found.encode().unwrap();
    let writes = Writes::new(&stored, &found, "new", 1).unwrap();
    let read = |text: &str| serde_json::from_str::<Checkpoint>(text).unwrap();
    let claim = read(&writes.claim);
    let next = read(&writes.next);
    assert_eq!(
        (claim.epoch, claim.frontier, claim.generation),
        (5, Some(100), 2)
    );
    assert_ne!(claim.nonce, next.nonce);
    assert_eq!(
        Checkpoint {
            nonce: claim.nonce.clone(),
            ..next
        },
        claim
    );
    let other = Writes::new(&stored, &found, "new", 2).unwrap();
    assert_ne!(other.claim, writes.claim);
    let before = Checkpoint {
        frontier: None,
        ..found
    };
    let error = Writes::new(&stored, &before, "new", 1).unwrap_err();
    assert_eq!(error, ReplayError::NothingCommitted);
}

/// Returns the checkpoint of a target that stores row counts, with its last snapshot at timestamp
/// 20.
fn counting_checkpoint(view: &View) -> Checkpoint {
    let mut found = Checkpoint {
        format: FORMAT,
        sink_id: "s".into(),
        epoch: 1,
        nonce: "n".into(),
        generation: 2,
        frontier: Some(100),
        component: "c".into(),
        views: Vec::new(),
    };
    found.annotate(|annotations| {
        annotations.snapshots.insert(view.name.clone(), 20);
    });
    found
}

#[test]
fn a_target_that_counts_rows_ends_with_the_counts_of_the_view() {
    use rows::difference;
    let view = view(TYPES);
    let found = counting_checkpoint(&view);
    // Key 1 was superseded by the snapshot, key 2 lacks one copy in the target, key 3 was later
    // deleted from the view, and the delete of key 4 was rejected.
    let kept = [(10, 1, 1), (30, 1, 2), (31, 1, 3), (32, -1, 4)];
    let kept = kept.map(|(time, diff, key)| difference(time, diff, key, "v"));
    let [key, value] = [0, 1].map(|column| &view.columns[column].name);
    let page = serde_json::json!([1, 2, 4].map(|k| serde_json::json!({ key: k, value: "v" })));
    for page in [None, Some(page.to_string())] {
        let entries = dead_letters(Envelope::Diff, &kept);
        let mut replay = CountedReplay::new(&found, 0, &view, page.as_deref(), entries).unwrap();
        assert_eq!(replay.reads_target(), page.is_some());
        replay.accept_page(page.as_deref().unwrap_or("[]")).unwrap();
        let decoder = decoder_for(TYPES, Envelope::Diff);
        for row in [
            progress(30),
            difference(30, 1, 1, "v"),
            difference(30, 2, 2, "v"),
            difference(30, 1, 4, "v"),
            difference(31, 1, 3, "v"),
            difference(32, -1, 4, "v"),
            difference(33, -1, 3, "v"),
        ] {
            replay.accept(&decoder, &row).unwrap();
        }
        let mut replayed = replay.finish().unwrap();
        let v = || Some("v".to_owned());
        let expected = [(30, Op::Put, 2, v()), (32, Op::Delete, 4, v())];
        assert_eq!(written(&replayed), expected);
        let refusal = Refusal::new("s", &view, Envelope::Diff, &replayed.rows[0], 0);
        replayed.refuse(&refusal);
        let stays = replayed.entries.iter().map(|entry| replayed.stays(entry));
        let deleted = page.is_none().then_some(Stays::CountUnknown);
        assert_eq!(
            Vec::from_iter(stays),
            [None, Some(Stays::Refused), deleted, None]
        );
    }
}

#[test]
fn without_read_back_a_row_is_written_only_if_its_count_is_known() {
    use rows::difference;
    let view = view(TYPES);
    let decoder = decoder_for(TYPES, Envelope::Diff);
    let changes = |changes: &[(u64, i64)]| -> Vec<_> {
        let row = |&(time, diff): &(u64, i64)| difference(time, diff, 1, "v");
        changes.iter().map(row).collect()
    };
    // Runs a replay, and returns the number of rows written, or `None` if the dead letters remain.
    let replay = |found: &Checkpoint, rejected: &[(u64, i64)], as_of, stream: &[(u64, i64)]| {
        let entries = dead_letters(Envelope::Diff, &changes(rejected));
        let mut replay = CountedReplay::new(found, 0, &view, None, entries).unwrap();
        for row in [progress(as_of)].into_iter().chain(changes(stream)) {
            replay.accept(&decoder, &row).unwrap();
        }
        let replayed = replay.finish().unwrap();
        let stays = replayed.stays(&replayed.entries[0]);
        assert!(stays.is_none() || replayed.rows.is_empty());
        stays.is_none().then(|| replayed.rows_written())
    };
    let mut found = counting_checkpoint(&view);
    let again = [(30, 1), (40, -1), (50, 1)];
    assert_eq!(replay(&found, &again[..1], 30, &again), None);
    assert_eq!(replay(&found, &again[..1], 99, &[(99, 1)]), None);
    assert_eq!(replay(&found, &again[..2], 30, &again), Some(0));
    assert_eq!(replay(&found, &again, 30, &again), Some(1));
    assert_eq!(replay(&found, &[(30, 1)], 30, &[(30, 1), (50, 1)]), Some(1));
    assert_eq!(replay(&found, &[(99, 1)], 99, &[(99, 1)]), Some(1));
    assert_eq!(replay(&found, &[(30, -1)], 99, &[]), Some(1));
    assert_eq!(replay(&found, &[(10, 1)], 99, &[(99, 1)]), Some(0));
    for (generation, history_from) in [(1, Some(30)), (2, None)] {
        found.generation = generation;
        let entries = dead_letters(Envelope::Diff, &changes(&again));
        let replay = CountedReplay::new(&found, 0, &view, None, entries).unwrap();
        assert_eq!(replay.history_from(), history_from);
    }
    found.annotate(|annotations| annotations.snapshots.clear());
    assert_eq!(replay(&found, &[(30, 1)], 30, &[(30, 1)]), None);
}

#[test]
fn rows_that_were_read_early_are_written_only_if_they_are_still_current() {
    let advanced = |frontier, later_rows: &[_]| {
        let entries = dead_letters(Envelope::Upsert, &[change(10, 1, "damaged")]);
        let mut replay = replay(Envelope::Upsert, 100, entries);
        let decoder = decoder_for(TYPES, Envelope::Upsert);
        let snapshot = [progress(98), change(98, 1, "early")];
        for row in snapshot.iter().chain(later_rows) {
            replay.accept(&decoder, row).unwrap();
        }
        Some(written(&replay.advance_to(frontier)?.finish().unwrap()))
    };
    let early_row = vec![(199, Op::Put, 1, Some("early".into()))];
    assert_eq!(advanced(200, &[progress(200)]), Some(early_row));
    assert_eq!(advanced(200, &[progress(199)]), None, "199 is still open");
    assert_eq!(advanced(99, &[progress(200)]), None, "a rewound checkpoint");
    for time in [99, 100, 199] {
        assert_eq!(
            advanced(200, &[change(time, 1, "new"), progress(200)]),
            None
        );
        assert_eq!(advanced(200, &[deletion(time, 1), progress(200)]), None);
    }
}
