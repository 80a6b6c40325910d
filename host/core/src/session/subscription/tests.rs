use super::*;
use crate::catalog::Table;
use crate::decode::tests::{Row, change, progress};
use crate::release::Start;
use crate::server_error::{ErrorKind, ServerError};
use crate::slice::Relation;

fn scan(is_live: bool, end: Option<u64>) -> Scan {
    let mut relation = Relation::live("t".into(), vec!["id".into()], true);
    relation.is_live = is_live;
    Scan::new(relation, Start::SnapshotAt(10), end)
}

/// Responds to statements until a FETCH runs or none is left, and returns them.
fn statements(reader: &mut ViewReader) -> Vec<String> {
    let mut sent = Vec::new();
    loop {
        if reader.is_due() {
            reader.open_piece(Now::ZERO);
        }
        match reader.poll_command() {
            Some(SourceCommand::Run { sql }) => sent.push(sql),
            Some(SourceCommand::Fetch { sql, .. }) => return [sent, vec![sql]].concat(),
            Some(command) => panic!("{command:?} on a borrowed connection"),
            None => return sent,
        }
        let ran = SourceEvent::Ran(Ok(Table::default()));
        reader.handle(Now::ZERO, ran).unwrap();
    }
}

/// Delivers a whole piece. Returns the timestamps of the rows that the consumer gets.
fn piece(reader: &mut ViewReader, rows: Vec<Row>) -> Vec<String> {
    let time = |row: &dyn Fields| String::from_utf8(row.get(0).unwrap().to_vec()).unwrap();
    let mut times = Vec::from_iter(reader.filter(rows.into_iter()).map(|row| time(&row)));
    for is_last in [false, false, true] {
        let closing = reader.handle(Now::ZERO, SourceEvent::Fetched(Ok(())));
        times.extend(closing.unwrap().map(|row| time(&row)));
        assert!(is_last || statements(reader)[0].starts_with("FETCH"));
    }
    times
}

fn server_error(message: &str) -> ServerError {
    ServerError {
        kind: ErrorKind::Server,
        code: Some("XX000".into()),
        message: message.into(),
        detail: None,
        remedy: Vec::new(),
    }
}

fn refuse(reader: &mut ViewReader, message: &str) -> Result<(), SessionError> {
    let refused = SourceEvent::Fetched(Err(server_error(message)));
    reader.handle(Now::ZERO, refused).map(drop)
}

#[test]
fn slices_look_like_one_stream_and_need_a_hold_until_the_last_piece_has_begun() {
    let mut scan = scan(false, None);
    scan.slice_snapshot(2);
    let mut reader = ViewReader::new(scan);
    assert_eq!(statements(&mut reader)[2], "FETCH ALL mz_wasm_sink");
    let rows = |key| vec![progress(10), change(10, key, "a")];
    assert_eq!(piece(&mut reader, rows(1)), ["10", "10"]);
    assert_eq!(statements(&mut reader)[..2], ["ROLLBACK", "BEGIN"]);
    assert_eq!(piece(&mut reader, rows(2)), ["10", "11"]);
    assert!(!reader.holds_history());
    assert!(statements(&mut reader)[2].ends_with("SNAPSHOT = false) AS OF 10"));
    assert!(!reader.holds_history());
    assert_eq!(reader.filter([progress(10)].into_iter()).count(), 0);
    assert!(reader.holds_history());
    assert_eq!(piece(&mut reader, vec![progress(12)]), ["12"]);
    assert!(reader.has_ended());
    assert_eq!(statements(&mut reader), ["COMMIT"]);
}

#[test]
fn a_refused_piece_is_narrowed_unless_it_is_live_or_has_delivered_rows() {
    for (is_live, rows, is_narrowed) in [(false, 1, true), (false, 2, false), (true, 1, false)] {
        let mut reader = ViewReader::new(scan(is_live, None));
        statements(&mut reader);
        let stream = [progress(10), change(10, 1, "a")].into_iter();
        assert_eq!(reader.filter(stream.take(rows)).count(), rows);
        let result = refuse(&mut reader, "result exceeds max size of 1 MiB");
        assert_eq!(result.is_ok(), is_narrowed);
        assert!(!is_narrowed || statements(&mut reader)[2].ends_with("AS OF 10 UP TO 11"));
    }
}

#[test]
fn a_bound_that_is_refused_for_constants_is_dropped_once() {
    let refusal = format!("subscription lower bound: {} > 20", u64::MAX);
    let mut reader = ViewReader::new(scan(true, Some(20)));
    assert!(statements(&mut reader)[2].ends_with("(timeout = '1000ms')"));
    refuse(&mut reader, &refusal).unwrap();
    assert!(statements(&mut reader)[2].ends_with("AS OF 10"));
    refuse(&mut reader, &refusal).unwrap_err();
}

#[test]
fn an_object_that_vanishes_between_pieces_is_reported_as_dropped() {
    let mut reader = ViewReader::new(scan(false, None));
    reader.open_piece(Now::ZERO);
    let begun = SourceEvent::Ran(Ok(Table::default()));
    reader.handle(Now::ZERO, begun).unwrap();
    let declared = SourceEvent::Ran(Err(server_error("invalid id u7")));
    let error = reader.handle(Now::ZERO, declared).map(drop).unwrap_err();
    assert_eq!(error.code(), "object-dropped");
}
