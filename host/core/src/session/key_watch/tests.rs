//! Tests [`KeyWatch`] in isolation, on a view `t (id, v)` that is watched from timestamp 10.

use std::time::Duration;

use super::duplicates::{MAX_BYTES, MAX_LETTERS};
use super::*;
use crate::catalog::Table;
use crate::server_error::{ErrorKind, ServerError};
use crate::session::{Command, SourceCommand};
use crate::types::{Column, ColumnType};

const SUBSCRIPTION: usize = 0;
const LOOKUP: usize = 1;

struct Script {
    watch: KeyWatch,
    out: Context,
    /// The SQL and the read timeout of the running lookup scan.
    scan: Option<(String, Duration)>,
    /// The rows that the sink has received, each formatted as `CHANGE KEY VALUE ORDINAL`. Values
    /// are truncated to three characters.
    delivered: Vec<String>,
    letters: usize,
    /// The values of the withheld rows.
    withheld: Vec<String>,
    /// The values of the displaced rows.
    displaced: Vec<String>,
    next_ordinal: u32,
}

fn row(values: &[&str]) -> OwnedRow {
    OwnedRow::new(values.iter().map(|value| Some(value.as_bytes())))
}

impl Script {
    fn new(mode: WatchMode, key_type: ColumnType) -> Self {
        let columns = [("id", key_type), ("v", ColumnType::Text)].map(|(name, ty)| Column {
            name: name.into(),
            ty,
            nullable: true,
        });
        let object = Object {
            id: "u1".into(),
            full_name: ["db", "s", "t"].map(String::from),
            shard: None,
            retention: Duration::ZERO,
            index: None,
            frontiers: None,
            has_own_timeline: false,
            columns: columns.clone().map(|column| (column, String::new())).into(),
        };
        let view = View {
            name: "t".into(),
            columns: columns.into(),
            key: vec![0],
            joined: 0,
            keeps_history: false,
        };
        let mut out = Context::default();
        let mut script = Self {
            watch: KeyWatch::start(&object, &view, mode, 10, SUBSCRIPTION, 0, &mut out),
            out,
            scan: None,
            delivered: Vec::new(),
            letters: 0,
            withheld: Vec::new(),
            displaced: Vec::new(),
            next_ordinal: 0,
        };
        script.watch.keeps_withheld_rows = mode != WatchMode::Replace;
        script.drain();
        script
    }

    fn handle(&mut self, connection: usize, event: SourceEvent) -> Result<(), SourceError> {
        let out = &mut self.out;
        self.watch.handle(connection, event, None, out)
    }

    fn drain(&mut self) {
        let names = ["mz_timestamp", "mz_progressed", "mz_state", "id", "v"].map(String::from);
        while let Some(output) = self.watch.pop(&names, false, &mut self.out) {
            match output {
                Output::Row(row, role) => self.accept(&row, role),
                Output::Replaced(row) => {
                    self.watch.set_ordinal(self.next_ordinal);
                    self.accept(&row, Role::Withheld);
                }
                Output::Violation(..) | Output::OwnKey(..) => self.letters += 1,
                Output::Withheld(row) => {
                    let value = str::from_utf8(row.get(DATA + 1).unwrap()).unwrap();
                    self.withheld.push(value.into());
                }
                Output::Displaced(row) => {
                    let value = str::from_utf8(row.get(DATA + 1).unwrap()).unwrap();
                    self.displaced.push(value.into());
                }
            }
        }
        while let Some(Command::Source {
            connection,
            command,
        }) = self.out.pop()
        {
            let event = match command {
                SourceCommand::Connect => SourceEvent::Connected(Ok(())),
                SourceCommand::Run { .. } => SourceEvent::Ran(Ok(Table::default())),
                SourceCommand::Fetch { sql, silence } if connection == LOOKUP => {
                    self.scan = Some((sql, silence));
                    continue;
                }
                _ => continue,
            };
            self.handle(connection, event).unwrap();
        }
    }

    fn accept(&mut self, row: &OwnedRow, role: Role) {
        if is_progress(row) {
            self.next_ordinal = 0;
            return;
        }
        self.letters += usize::from(row.get(CHANGE) == Some(b"key_violation"));
        let text = |at| str::from_utf8(row.get(at).unwrap_or(b"-")).unwrap();
        let change = text(CHANGE);
        let key = text(DATA);
        let value = text(DATA + 1);
        let ordinal = match role {
            Role::Change => Some(self.next_ordinal),
            Role::Substitute(ordinal) => Some(ordinal),
            Role::Withheld => None,
        };
        let line = ordinal.map(|ordinal| format!("{change} {key} {value:.3} {ordinal}"));
        self.delivered.extend(line);
        self.next_ordinal += 1;
    }

    /// Feeds the duplicates subscription a complete timestamp at which `keys` become duplicated
    /// (`diff` is `1`) or unique (`-1`).
    fn transitions(&mut self, time: u64, diff: &str, keys: &[String]) -> Result<(), SessionError> {
        for key in keys {
            let row = row(&[&time.to_string(), "f", diff, key]);
            self.watch.handle_row(SUBSCRIPTION, &row)?;
        }
        let progress = row(&[&(time + 1).to_string(), "t", "", ""]);
        self.watch.handle_row(SUBSCRIPTION, &progress)
    }

    /// Feeds the view's stream a complete timestamp at which each of `keys` has each of `changes`.
    fn changes(&mut self, time: u64, changes: &[&str], keys: &[String]) {
        for (key, change) in keys
            .iter()
            .flat_map(|key| changes.iter().map(move |change| (key, change)))
        {
            let row = row(&[&time.to_string(), "f", change, key, "new"]);
            assert!(!self.watch.passes(&row).unwrap());
        }
        let progress = row(&[&(time + 1).to_string(), "t", "", "", ""]);
        assert!(!self.watch.passes(&progress).unwrap());
        self.drain();
    }

    /// Simulates a table reload: duplicates the keys at time 11, and makes them unique with
    /// `change` at time 12.
    fn reload(&mut self, keys: &[String], change: &str) {
        self.transitions(11, "1", keys).unwrap();
        self.changes(11, &["upsert"], keys);
        assert_eq!(self.scan, None);
        self.transitions(12, "-1", keys).unwrap();
        self.changes(12, &[change], keys);
    }

    /// Responds to the running scan with a row for each key, in reverse order. Returns the scan's
    /// SQL.
    fn respond(&mut self, keys: &[String], value: &str) -> Result<String, SourceError> {
        let (sql, silence) = self.scan.take().unwrap();
        assert_eq!(silence, statements::SIZE_TIMEOUT);
        for key in keys.iter().rev() {
            self.watch.handle_row(LOOKUP, &row(&[key, value])).unwrap();
        }
        self.handle(LOOKUP, SourceEvent::Fetched(Ok(())))?;
        self.drain();
        Ok(sql)
    }

    fn refuse_as_too_large(&mut self) -> Result<(), SourceError> {
        let error = ServerError {
            kind: ErrorKind::Server,
            code: Some("XX000".into()),
            message: "total result exceeds max size of 1.0 MiB".into(),
            detail: None,
            remedy: Vec::new(),
        };
        self.handle(LOOKUP, SourceEvent::Fetched(Err(error)))?;
        self.drain();
        Ok(())
    }
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|key| key.to_string()).collect()
}

/// Returns the expected deliveries if each key from [`numbers`] is upserted with `value`.
fn puts(count: usize, value: &str) -> Vec<String> {
    let put = |key| format!("upsert {key} {value} {key}");
    (0..count).map(put).collect()
}

#[test]
fn a_reload_takes_one_scan_and_keeps_order_and_ordinals() {
    for mode in [WatchMode::Withhold, WatchMode::Replace] {
        let mut script = Script::new(mode, ColumnType::Int32);
        let keys = numbers(MAX_LETTERS + 5);
        script.reload(&keys, "delete");
        let (letters, unlisted, withheld) = match mode {
            WatchMode::Withhold => (0, 0, keys.len()),
            _ => (MAX_LETTERS, 5, 0),
        };
        assert_eq!(script.letters, letters);
        assert_eq!(script.watch.take_unlisted(), unlisted);
        assert_eq!(script.withheld.len(), withheld);
        assert!(script.watch.is_blocked());
        let sql = script.respond(&keys, "new").unwrap();
        assert!(sql.contains("get_bit") && sql.ends_with("AS OF 12"));
        assert!(script.scan.is_none() && !script.watch.is_blocked());
        assert_eq!(script.delivered, puts(keys.len(), "new"));
        assert_eq!(script.watch.take_resolved().len(), letters);
    }
}

#[test]
fn a_lookup_reports_each_new_row_that_the_sink_does_not_get_once() {
    for (mode, change, expected, displaced) in [
        (
            WatchMode::Withhold,
            "key_violation",
            &["d", "a", "c"][..],
            &[][..],
        ),
        (WatchMode::FirstRow, "1", &["d", "c"], &["b"]),
    ] {
        let mut script = Script::new(mode, ColumnType::Int32);
        let keys = numbers(1);
        script.transitions(11, "1", &keys).unwrap();
        script.changes(11, &[change], &keys);
        script.respond(&keys, "b").unwrap();
        for value in ["d", "b", "a", "d"] {
            let found = row(&["0", value]);
            script.watch.handle_row(LOOKUP, &found).unwrap();
        }
        script.respond(&keys, "c").unwrap();
        assert_eq!(script.withheld, expected);
        assert_eq!(script.displaced, displaced);
    }
}

#[test]
fn long_keys_do_not_exceed_the_size_of_a_statement() {
    let mut script = Script::new(WatchMode::Replace, ColumnType::Text);
    let keys = Vec::from_iter((0..100).map(|key| format!("{key:010000}")));
    script.reload(&keys, "delete");
    let sql = script.respond(&keys, "new").unwrap();
    assert!(sql.len() < 1_000_000, "{}", sql.len());
    assert_eq!(script.delivered.len(), keys.len());
}

#[test]
fn rows_that_exceed_the_memory_or_the_result_limit_take_several_passes() {
    let mut script = Script::new(WatchMode::Replace, ColumnType::Int32);
    let keys = numbers(20);
    script.reload(&keys, "delete");
    script.refuse_as_too_large().unwrap();
    let mut delivered = Vec::new();
    while script.scan.is_some() {
        script.respond(&keys, &"x".repeat(1 << 20)).unwrap();
        delivered.push(script.delivered.len());
    }
    assert_eq!(delivered, [7, 14, 20]);
    assert_eq!(script.delivered, puts(20, "xxx"));
}

#[test]
fn a_key_is_deleted_only_if_the_same_filter_finds_its_earlier_rows() {
    let mut script = Script::new(WatchMode::Replace, ColumnType::Int32);
    let keys = numbers(1);
    script.reload(&keys, "key_violation");
    assert!(
        script
            .respond(&keys, "old")
            .unwrap()
            .ends_with("'0') AS OF 11")
    );
    assert!(script.respond(&[], "").unwrap().ends_with("'0') AS OF 12"));
    assert_eq!(script.delivered, ["delete 0 - 0"]);
}

#[test]
fn a_lookup_that_finds_nothing_reads_all_buckets_and_never_deletes() {
    let keys = numbers(1);
    for (change, scans) in [("delete", 1), ("key_violation", 2)] {
        let mut script = Script::new(WatchMode::Replace, ColumnType::Int32);
        script.reload(&keys, change);
        let responses: Vec<_> = (0..2 * scans).map(|_| script.respond(&[], "")).collect();
        let Some(Err(SourceError::Temporary(error))) = responses.last() else {
            panic!("{responses:?}");
        };
        assert!(matches!(error, SessionError::DuplicateNotFound { .. }));
        assert!(script.delivered.is_empty());
    }

    let mut script = Script::new(WatchMode::Replace, ColumnType::Int32);
    script.reload(&keys, "delete");
    script.respond(&[], "").unwrap();
    script.refuse_as_too_large().unwrap();
    assert!(script.respond(&keys, "new").unwrap().contains("\\xffff"));
    assert!(script.respond(&[], "").unwrap().contains("\\x0000"));
    assert_eq!(script.delivered, puts(1, "new"));
}

#[test]
fn the_limit_counts_only_the_keys_that_are_duplicated_at_one_time() {
    let mut script = Script::new(WatchMode::Replace, ColumnType::Text);
    let keys = ["a", "b", "c"].map(|letter| letter.repeat(MAX_BYTES / 3));
    for (time, diff) in [(11, "1"), (12, "-1"), (13, "1")] {
        assert!(!script.watch.pauses(SUBSCRIPTION));
        script.transitions(time, diff, &keys[..2]).unwrap();
    }
    assert!(script.watch.pauses(SUBSCRIPTION) && !script.watch.pauses(LOOKUP));
    let error = script.transitions(14, "1", &keys[2..]).unwrap_err();
    assert!(matches!(error, SessionError::TooManyDuplicates { .. }));
}

#[test]
fn a_key_that_moves_by_a_nanosecond_is_not_deleted() {
    let mut script = Script::new(WatchMode::Replace, ColumnType::Time);
    script.transitions(12, "1", &[]).unwrap();
    let key = ["01:02:03.5".to_owned()];
    script.changes(11, &["upsert", "delete"], &key);
    script.changes(12, &["delete"], &key);
    assert_eq!(
        script.delivered,
        ["upsert 01:02:03.5 new 0", "delete 01:02:03.5 new 0"]
    );
}

#[test]
fn the_ledger_and_the_dead_letters_get_the_text_of_the_decoded_key() {
    for (ty, printed, decoded) in [
        (ColumnType::Float64, "1e+20", "1e20"),
        (
            ColumnType::Timestamp,
            "2016-12-31 23:59:60.1",
            "2017-01-01 00:00:00",
        ),
    ] {
        let mut script = Script::new(WatchMode::Withhold, ty);
        let keys = [printed.to_owned()];
        let decoded = vec![Some(decoded.to_owned())];
        script.transitions(10, "1", &keys).unwrap();
        assert!(script.watch.duplicates().unwrap().0.iter().eq([&decoded]));
        script.transitions(11, "-1", &keys).unwrap();
        script.changes(11, &["delete"], &keys);
        assert!(script.watch.take_resolved().keys().eq([&decoded]));
    }
}
