use super::*;
use crate::chunk::Chunk;
use crate::decode::tests::{change, decoder_for, deletion, view};
use crate::duplicates::ResolvedViolations;
use crate::types::{ColumnType, Envelope};
use proptest::prelude::*;

const TYPES: [ColumnType; 2] = [ColumnType::Int64, ColumnType::Text];

/// A file in format 1, as version 0.1 wrote it.
const FORMAT_1: &str = include_str!("golden/format1.jsonl");

/// A file in the current format, without the optional `columns` and `key_columns` fields.
const FORMAT_2: &str = include_str!("golden/format2.jsonl");

fn written() -> String {
    let view = view(TYPES);
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    let rows = [
        change(1796084174074, 1, "a \"row\"\n"),
        change(1796084174074, 9_007_199_254_740_993, "ü"),
        deletion(1796084175000, 3),
    ];
    for (row, ordinal) in rows.iter().zip([0, 1, 0]) {
        decoder.decode(row, &mut chunk).unwrap();
        *chunk.ordinals.last_mut().unwrap() = ordinal;
    }
    let line = |row| {
        let refused = Refused {
            view: &view,
            chunk: &chunk,
            row,
            is_snapshot: row == 0,
            is_event: false,
            category: "too-long",
            message: "the text is too long",
            server_message: None,
        };
        String::from_utf8(refused.line("orders-search")).unwrap()
    };
    (0..chunk.rows()).map(line).collect()
}

#[test]
fn dead_letters_are_written_in_format_2() {
    let column = &view(TYPES).columns[0].name;
    let added = format!(r#""key_columns":["{column}"],"#);
    assert_eq!(written().matches(&added).count(), 3);
    let columns = serde_json::json!(view(TYPES).columns);
    assert_eq!(
        [&columns[0]["type"], &columns[1]["type"]],
        ["int64", "text"]
    );
    let columns = format!(r#""columns":{columns},"#);
    assert_eq!(written().matches(&columns).count(), 3);
    assert_eq!(
        written().replace(&added, "").replace(&columns, ""),
        FORMAT_2
    );
}

#[test]
fn a_tombstone_clears_only_the_key_violations_that_have_ended() {
    let view = view(TYPES);
    let line = |(sink_id, category, time, key)| {
        let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
        let decoder = decoder_for(TYPES, Envelope::Upsert);
        decoder.decode(&deletion(time, key), &mut chunk).unwrap();
        let refused = Refused {
            view: &view,
            chunk: &chunk,
            row: 0,
            is_snapshot: false,
            is_event: false,
            category,
            message: "",
            server_message: None,
        };
        String::from_utf8(refused.line(sink_id)).unwrap()
    };
    let stored = [
        ("s", KEY_VIOLATION, 10, 1),
        ("s", KEY_VIOLATION, 11, 1),
        ("s", KEY_VIOLATION, 12, 2),
        ("s", "too-long", 13, 1),
        ("other", KEY_VIOLATION, 14, 1),
        ("s", KEY_VIOLATION, 20, 3),
    ]
    .map(line);
    let keys = [(vec![Some("1".into())], 20)].into();
    for (resolved, expected) in [
        (
            ResolvedViolations::of_keys("s", &view, keys),
            &[12, 13, 14, 20][..],
        ),
        (
            ResolvedViolations::before_snapshot("s", &view, 20),
            &[13, 14, 20],
        ),
    ] {
        let mut file = stored.concat();
        let ended = stored
            .iter()
            .filter_map(|stored_line| resolved.select(stored_line.as_bytes()));
        file.extend(ended.filter_map(|entry| index::tombstone(&entry)));
        let times = |file: &str| {
            let entries = Letters::parse(file).unwrap().entries;
            entries
                .iter()
                .map(|entry| entry.change.time)
                .collect::<Vec<_>>()
        };
        // A worker stores the same dead letter again after a crash.
        file += &stored[1];
        assert_eq!(times(&file), expected);
        file += &line(("s", KEY_VIOLATION, 30, 1));
        assert_eq!(times(&file), [expected, &[30]].concat());
    }
}

#[test]
fn a_rejection_and_a_key_violation_at_the_same_position_are_both_kept() {
    let view = view(TYPES);
    let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    decoder.decode(&deletion(10, 1), &mut chunk).unwrap();
    let [violation, rejection] = [KEY_VIOLATION, "too-long"].map(|category| {
        let refused = Refused {
            view: &view,
            chunk: &chunk,
            row: 0,
            is_snapshot: false,
            is_event: false,
            category,
            message: "",
            server_message: None,
        };
        String::from_utf8(refused.line("s")).unwrap()
    });
    // The batch is repeated after a crash.
    let mut file = format!("{violation}{rejection}").repeat(2);
    let entries = Letters::parse(&file).unwrap().entries;
    let categories: Vec<_> = entries
        .iter()
        .map(|entry| entry.category.as_str())
        .collect();
    assert_eq!(categories, [KEY_VIOLATION, "too-long"]);
    file += &index::tombstone(&entries[0]).unwrap();
    assert_eq!(Letters::parse(&file).unwrap().text(|_| true), rejection);
}

proptest! {
    #[test]
    fn the_index_counts_what_is_listed(
        letters in prop::collection::vec((0..3_u8, 0..4_u64, 0..2_u8, any::<bool>()), 1..30)
    ) {
        let mut index = index::Index::default();
        let mut file = String::new();
        for letter in letters {
            let (key, time, _, is_snapshot): (u8, u64, u8, bool) = letter;
            let mut line: serde_json::Value = FORMAT_2.lines().next().unwrap().parse().unwrap();
            line["id"] = format!("{letter:?}").into();
            line["key"] = format!("{key}").into();
            line["change"]["ts"] = time.into();
            line["snapshot"] = is_snapshot.into();
            file += &format!("{line}\n");
            let entry = index::parse(line.to_string().as_bytes()).unwrap();
            let listed = Letters::parse(&file).unwrap().text(|_| true);
            prop_assert_eq!(index.live_bytes_with(&entry), listed.len() as u64);
            index.add(&entry);
        }
    }
}

#[test]
fn the_row_key_has_only_the_key_columns_and_is_unknown_in_older_entries() {
    let keys = |file: &str| -> Vec<_> {
        let entries = Letters::parse(file).unwrap().entries;
        entries.iter().map(Entry::row_key).collect()
    };
    let column = &view(TYPES).columns[0].name;
    let key = |value: &str| Some([(column.clone(), Some(value.to_owned()))].into());
    assert_eq!(keys(&written()), ["1", "9007199254740993", "3"].map(key));
    assert_eq!(keys(FORMAT_2), [None, None, None]);
    assert_eq!(keys(FORMAT_1), [None, None, None]);
}

#[test]
fn a_row_that_a_later_snapshot_rejects_again_is_listed_once() {
    let later = FORMAT_2
        .replace("1796084174074", "1796084179999")
        .replace(r#""id":""#, r#""id":"later-"#);
    let letters = Letters::parse(&format!("{FORMAT_2}{later}")).unwrap();
    let (snapshots, changes): (Vec<_>, Vec<_>) =
        letters.entries.iter().partition(|entry| entry.snapshot);
    assert_eq!(
        snapshots
            .iter()
            .map(|entry| entry.change.time)
            .collect::<Vec<_>>(),
        [1796084179999]
    );
    assert_eq!(changes.len(), 4);
}

#[test]
fn both_formats_can_be_read() {
    for (file, has_text) in [(FORMAT_1, false), (FORMAT_2, true)] {
        let letters = Letters::parse(file).unwrap();
        assert_eq!(letters.fragment, None);
        let [first, second, third] = &letters.entries[..] else {
            panic!("{} entries", letters.entries.len());
        };
        assert_eq!(first.change.time, 1796084174074);
        assert_eq!((second.change.ordinal, second.change.count), (1, 1));
        assert_eq!(third.change.op, "delete");
        assert_eq!(first.text.is_some(), has_text);
        assert_eq!(letters.text(|_| true), file);
    }
}

#[test]
fn a_truncated_last_line_is_kept_as_a_fragment() {
    let cut = &FORMAT_2[..FORMAT_2.len() - 5];
    let letters = Letters::parse(cut).unwrap();
    assert!(letters.fragment.is_some());
    assert_eq!(letters.entries.len(), 2);
    assert_eq!(letters.text(|_| true), cut);
    assert!(Letters::parse("{").unwrap().fragment.is_some());
    assert_eq!(Letters::parse("").unwrap().fragment, None);
}

#[test]
fn a_line_that_lacks_only_its_newline_is_complete() {
    let letters = Letters::parse(FORMAT_2.trim_end()).unwrap();
    assert_eq!((letters.entries.len(), letters.fragment.clone()), (3, None));
    assert_eq!(letters.text(|_| true), FORMAT_2);
    let newer = FORMAT_2.trim_end().replace("\"format\":2", "\"format\":3");
    assert!(matches!(
        Letters::parse(&newer),
        Err(ReadError::NewerFormat { .. })
    ));
}

#[test]
fn blank_lines_are_skipped() {
    let spaced = format!("\n{}\r\n \n", FORMAT_2.replace('\n', "\n\n"));
    assert_eq!(Letters::parse(&spaced).unwrap().entries.len(), 3);
}

#[test]
fn errors_for_a_damaged_line_or_a_newer_format_have_the_line_number() {
    let second = |line: &str| {
        let mut lines: Vec<&str> = FORMAT_2.lines().collect();
        lines[1] = line;
        Letters::parse(&(lines.join("\n") + "\n")).unwrap_err()
    };
    let damaged = ReadError::Damaged { line: 2 };
    for line in ["{}", "secret", "[]", r#"{"format": 0}"#, r#"{"format": 2}"#] {
        assert_eq!(second(line), damaged, "{line}");
    }
    let newer = ReadError::NewerFormat { line: 2, found: 3 };
    assert_eq!(second(r#"{"format": 3, "unheard": "of"}"#), newer);
    assert!(!second("secret").to_string().contains("secret"));
}

#[test]
fn a_row_that_was_rejected_twice_is_listed_once() {
    let letters = Letters::parse(&FORMAT_2.repeat(2)).unwrap();
    assert_eq!(letters.entries.len(), 3);
}

#[test]
fn a_selection_matches_entries_that_satisfy_all_of_its_fields() {
    let entries = Letters::parse(FORMAT_2).unwrap().entries;
    let count_selected = |selection: Selection| selection.of(&entries).map(|found| found.len());
    assert_eq!(count_selected(Selection::default()), Ok(3));
    let first = entries[0].id[..8].to_owned();
    let ids = |id: &str| Selection {
        ids: vec![id.into()],
        ..Selection::default()
    };
    assert_eq!(count_selected(ids(&first)), Ok(1));
    let unknown = SelectionError::Unknown("zz".into());
    assert_eq!(count_selected(ids("zz")), Err(unknown));
    assert_eq!(count_selected(ids(&first.to_uppercase())), Ok(1));
    let one = &entries[..1];
    assert_eq!(ids("").of(one).map(|_| ()), Err(SelectionError::Empty));
    let view = |view: &str| Selection {
        view: Some(view.into()),
        category: Some("too-long".into()),
        ..ids(&first)
    };
    assert_eq!(
        (count_selected(view("t")), count_selected(view("u"))),
        (Ok(1), Ok(0))
    );
}

proptest! {
    #[test]
    fn no_file_makes_the_reader_panic(text in ".{0,200}") {
        let _ = Letters::parse(&text);
        let _ = Letters::parse(&format!("{text}\n{FORMAT_2}"));
    }

    #[test]
    fn a_file_cut_anywhere_loses_the_last_line_alone(at in 0..FORMAT_2.len()) {
        prop_assume!(FORMAT_2.is_char_boundary(at));
        let cut = &FORMAT_2[..at];
        let letters = Letters::parse(cut).unwrap();
        // A last line that lacks only its newline counts as complete.
        let is_whole = cut.ends_with('}') && FORMAT_2[at..].starts_with('\n');
        let whole = cut.matches('\n').count() + usize::from(is_whole);
        prop_assert_eq!(letters.entries.len(), whole);
        let is_cut = !cut.is_empty() && !cut.ends_with('\n') && !is_whole;
        prop_assert_eq!(letters.fragment.is_some(), is_cut);
    }
}

#[test]
fn a_withheld_row_stays_until_a_later_put_of_the_same_values() {
    let view = view(TYPES);
    let put = |time, value| {
        let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
        let decoder = decoder_for(TYPES, Envelope::Upsert);
        decoder.decode(&change(time, 1, value), &mut chunk).unwrap();
        chunk
    };
    let mut file = Vec::new();
    for (time, value) in [(10, "b"), (11, "c"), (14, "b")] {
        let refused = Refused {
            view: &view,
            chunk: &put(time, value),
            row: 0,
            is_snapshot: false,
            is_event: true,
            category: KEY_VIOLATION,
            message: WITHHELD,
            server_message: None,
        };
        file.push(refused.line("s"));
    }
    let resolved = ResolvedViolations::before_snapshot("s", &view, 20);
    assert!(file.iter().all(|line| resolved.select(line).is_none()));
    for (time, value, expected) in [
        (12, "a", &[11, 14][..]),
        (13, "b", &[11, 14]),
        (15, "b", &[11]),
        (16, "c", &[]),
    ] {
        let mut index = index::Index::default();
        for line in &file {
            index.add(&index::parse(line).unwrap());
        }
        assert!(index.has_withheld_rows() && !index.has_duplicated_keys());
        file.extend(index.tombstones("s", &view, &put(time, value)));
        let letters = Letters::parse(str::from_utf8(&file.concat()).unwrap()).unwrap();
        let times = letters.entries.iter().map(|entry| entry.change.time);
        assert_eq!(Vec::from_iter(times), expected);
    }
}

#[test]
fn only_a_committed_displacement_excuses_a_row_that_a_snapshot_withholds() {
    let view = view(TYPES);
    let put = |time| {
        let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
        let decoder = decoder_for(TYPES, Envelope::Upsert);
        decoder.decode(&change(time, 1, "b"), &mut chunk).unwrap();
        chunk
    };
    // The displacement at 10 was never sent if a snapshot follows the frontier 10.
    for (first_committed, open_letters) in [(11, 0), (10, 1)] {
        let mut file = index::displacements("s", &view, &put(10));
        for (committed, snapshot) in [(first_committed, 20), (21, 30)] {
            let withheld = put(snapshot);
            let refused = Refused {
                view: &view,
                chunk: &withheld,
                row: 0,
                is_snapshot: false,
                is_event: true,
                category: KEY_VIOLATION,
                message: WITHHELD,
                server_message: None,
            };
            file.push(refused.line("s"));
            let mut index = index::Index::default();
            for line in &file {
                index.add(&index::parse(line).unwrap());
            }
            file.extend(index.displaced_tombstones("s", &view, &withheld, committed));
            let letters = Letters::parse(str::from_utf8(&file.concat()).unwrap()).unwrap();
            assert_eq!(letters.entries.len(), open_letters);
        }
    }
}
