//! What counts as progress, the size of what is handed out, and what is refused.

mod any_calls;

use std::sync::Mutex;

use mz_sink_core::batch::{BatchInfo, BatchRows, PullError};
use mz_sink_core::chunk::{Chunk, Values};
use mz_sink_core::types::{Column, ColumnType, View};
use wasmtime::component::Resource;

use super::*;
use crate::bindings::BatchHandle;
use crate::bindings::materialize::sink::{changes, random};
use crate::limits::Limit;

/// One chunk, handed out in parts of at most `max_bytes`.
struct Parts {
    info: BatchInfo,
    chunk: Chunk,
    next: usize,
    refused: Refusals,
}

/// Rows that were refused, with the message.
type Refusals = Arc<Mutex<Vec<(u64, String)>>>;

impl BatchRows for Parts {
    fn info(&self) -> &BatchInfo {
        &self.info
    }

    fn next(&mut self, max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        let first = self.next;
        let row = self.chunk.byte_len().div_ceil(self.chunk.rows());
        let end = (first + (max_bytes / row).max(1)).min(self.chunk.rows());
        self.next = end;
        Ok((first < end).then(|| (first as u64, Arc::new(self.chunk.slice(first..end)))))
    }

    fn rewind(&mut self) {
        self.next = 0;
    }

    fn piece(&self) -> Option<mz_sink_core::batch::Piece> {
        let refused = self.refused.lock().expect("the rows");
        let count = |wanted| {
            refused
                .iter()
                .filter(|(_, message)| message == wanted)
                .count()
        };
        Some(mz_sink_core::batch::Piece {
            rejections: count("earlier piece") as u64,
            is_retry: count("retry") > 0,
        })
    }

    fn reject(&mut self, row: u64, _: &str, message: &str) -> Result<u64, PullError> {
        match message {
            "not there" => return Err(PullError::Limit("no such row".to_owned())),
            "full" => return Err(PullError::NotKept("the log is full".into())),
            "again" => return Ok(0),
            _ => {}
        }
        let mut refused = self.refused.lock().expect("the rows");
        refused.push((row, message.to_owned()));
        Ok(10)
    }
}

/// The state of a guest that may do nothing but this.
fn state(limits: Limits) -> State {
    State::new(&Account::new(limits, 0, "test"), Capabilities::default()).expect("memory")
}

/// A write of `rows` rows whose columns have these names and all this type and these values.
fn lent(names: &[String], ty: ColumnType, values: Values, rows: usize) -> (State, u32) {
    let columns: Vec<Column> = names
        .iter()
        .map(|name| Column {
            name: name.clone(),
            ty: ty.clone(),
            nullable: false,
        })
        .collect();
    let mut chunk = Chunk::new(0, columns.iter().map(|c| &c.ty));
    chunk.timestamps = vec![1_700_000_000_000; rows];
    chunk.ops = vec![0; rows];
    chunk.ordinals = (0..rows as u32).collect();
    for column in &mut chunk.columns {
        column.values = values.clone();
    }
    let mut state = state(Limits::default());
    let view = View {
        name: "orders".to_owned(),
        columns,
        key: vec![0],
        joined: 0,
        keeps_history: false,
    };
    state.set_views(vec![RowWriter::new(&view, false)]);
    let handle = lend(&mut state, chunk, Refusals::default());
    (state, handle)
}

/// Starts a write of these rows.
fn lend(state: &mut State, chunk: Chunk, refused: Refusals) -> u32 {
    let info = BatchInfo {
        lower: 1,
        upper: 2,
        committed: None,
        generation: 1,
        epoch: 1,
        rows: chunk.rows() as u64,
        bytes: 0,
        snapshot_of: Vec::new(),
    };
    let handle = state.lend(Box::new(Parts {
        info,
        chunk,
        next: 0,
        refused,
    }));
    handle.expect("memory").rep()
}

fn batch(handle: u32) -> Resource<BatchHandle> {
    Resource::new_own(handle)
}

#[test]
fn the_first_json_pull_keeps_to_what_was_asked_for_although_names_outweigh_values() {
    let names: Vec<String> = (0..20)
        .map(|i| format!("a_rather_long_column_name_{i:03}"))
        .collect();
    let rows = 10_000;
    let (mut state, handle) = lent(
        &names,
        ColumnType::Boolean,
        Values::Booleans(vec![1; rows]),
        rows,
    );
    let asked = 256 << 10;
    let text = state
        .pull_json(&batch(handle), asked)
        .expect("rows")
        .expect("not the end");
    assert!(text.len() <= asked, "{} bytes of {asked}", text.len());
    assert!(text.len() > asked / 4, "{} bytes of {asked}", text.len());
}

#[test]
fn text_that_is_not_utf_8_is_a_limit_since_trying_again_cannot_help() {
    let mut texts = mz_sink_core::chunk::Packed::default();
    texts.push(b"\xff");
    let names = ["name".to_owned()];
    let (mut state, handle) = lent(&names, ColumnType::Text, Values::Texts(texts), 1);
    match state.pull_json(&batch(handle), 1000) {
        Err(PullError::Limit(text)) => assert!(text.contains("`orders`"), "{text}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn sixteen_more_passes_over_the_rows_are_progress_and_the_next_is_not() {
    let names = ["id".to_owned()];
    let (mut state, handle) = lent(&names, ColumnType::Int64, Values::Ints(vec![7]), 1);
    for pass in 0..=17 {
        state.clocks.has_progressed();
        let pulled = state.pull(&batch(handle), 1000).expect("rows");
        assert!(pulled.is_some());
        assert_eq!(state.clocks.has_progressed(), pass <= 16, "pass {pass}");
        changes::HostBatch::rewind(&mut state, batch(handle)).expect("rewound");
    }
}

#[test]
fn rows_not_seen_before_are_progress_however_often_the_guest_went_back() {
    let names = ["id".to_owned()];
    let (mut state, handle) = lent(&names, ColumnType::Int64, Values::Ints(vec![7, 8]), 2);
    for _ in 0..100 {
        state.pull(&batch(handle), 1).expect("rows");
        changes::HostBatch::rewind(&mut state, batch(handle)).expect("rewound");
    }
    state.pull(&batch(handle), 1).expect("rows");
    state.clocks.has_progressed();
    state.pull(&batch(handle), 1).expect("rows");
    assert!(state.clocks.has_progressed());
}

#[test]
fn acknowledging_a_pulled_row_is_progress_once() {
    let names = ["id".to_owned()];
    let (mut state, handle) = lent(&names, ColumnType::Int64, Values::Ints(vec![7, 8]), 2);
    let is_progress = |state: &mut State, row| {
        state.clocks.has_progressed();
        changes::HostBatch::acknowledge(state, batch(handle), row, 1).expect("no trap");
        state.clocks.has_progressed()
    };
    assert!(!is_progress(&mut state, 0));
    state.pull(&batch(handle), 1000).expect("rows");
    let progress = [1, 1, 0, 0, 2, u64::MAX].map(|row| is_progress(&mut state, row));
    assert_eq!(progress, [true, false, true, false, false, false]);
    changes::HostBatch::rewind(&mut state, batch(handle)).expect("rewound");
    assert!(!is_progress(&mut state, 0));
}

/// Two rows.
fn two_rows() -> Chunk {
    let mut chunk = Chunk::new(0, [&ColumnType::Int64]);
    chunk.timestamps = vec![1, 1];
    chunk.ops = vec![0, 0];
    chunk.ordinals = vec![0, 1];
    chunk.columns[0].values = Values::Ints(vec![7, 8]);
    chunk
}

/// Whether a row could be refused, and whether that was progress. The error is that of a trap.
fn refuse(
    state: &mut State,
    handle: u32,
    row: u64,
    message: &str,
) -> wasmtime::Result<(bool, bool)> {
    state.clocks.has_progressed();
    let category = "category".to_owned();
    let message = message.to_owned();
    let done = ready(changes::HostBatch::reject(
        state,
        batch(handle),
        row,
        category,
        message,
    ))?;
    Ok((done.is_ok(), state.clocks.has_progressed()))
}

#[test]
fn a_row_is_refused_once_per_write_and_the_first_refusal_stands() {
    let mut state = state(Limits::default());
    let refused = Refusals::default();
    for _write in 0..2 {
        let handle = lend(&mut state, two_rows(), refused.clone());
        let mut refuse = |row, message| refuse(&mut state, handle, row, message).expect("no trap");
        assert_eq!(refuse(1, "first"), (true, true));
        assert_eq!(refuse(1, "again"), (true, false));
        assert_eq!(refuse(0, "other"), (true, true));
        changes::HostBatch::rewind(&mut state, batch(handle)).expect("rewound");
        let again = self::refuse(&mut state, handle, 1, "rewound");
        assert_eq!(again.expect("no trap"), (true, false));
        let refused = std::mem::take(&mut *refused.lock().expect("the rows"));
        assert_eq!(refused, [(1, "first".to_owned()), (0, "other".to_owned())]);
    }
}

#[test]
fn a_refusal_of_nothing_is_told_and_one_that_is_not_kept_ends_the_write() {
    let mut state = state(Limits::default());
    let handle = lend(&mut state, two_rows(), Refusals::default());
    let told = refuse(&mut state, handle, 9, "not there");
    assert_eq!(told.expect("no trap"), (false, false));
    let error = refuse(&mut state, handle, 0, "full").expect_err("a trap");
    assert!(matches!(error.downcast_ref(), Some(Stop::NotKept(_))));
}

#[test]
fn more_rows_than_may_be_refused_end_the_write() {
    let default = Limits::default;
    for (limits, limit) in [
        (
            Limits {
                reject_rows: 1,
                ..default()
            },
            Limit::RejectRows,
        ),
        (
            Limits {
                reject_bytes: 19,
                ..default()
            },
            Limit::RejectBytes,
        ),
        (
            Limits {
                reject_rows_in_all: 1,
                ..default()
            },
            Limit::RejectRowsInAll,
        ),
    ] {
        let mut state = state(limits);
        let handle = lend(&mut state, two_rows(), Refusals::default());
        refuse(&mut state, handle, 0, "one").expect("allowed");
        let error = refuse(&mut state, handle, 1, "two").expect_err("a trap");
        let met = error.downcast_ref::<Exceeded>().expect("a limit");
        assert_eq!(met.limit, limit);
    }
}

#[test]
fn rows_refused_by_a_former_instance_count() {
    let limits = Limits {
        reject_rows_in_all: 1,
        ..Limits::default()
    };
    let account = Account::new(limits, 0, "test");
    let instance = || State::new(&account, Capabilities::default()).expect("memory");
    let mut first = instance();
    let handle = lend(&mut first, two_rows(), Refusals::default());
    refuse(&mut first, handle, 0, "one").expect("allowed");
    drop(first);
    let mut second = instance();
    let handle = lend(&mut second, two_rows(), Refusals::default());
    refuse(&mut second, handle, 0, "two").expect_err("a trap");
}

#[test]
fn a_retried_row_and_a_key_that_is_waiting_already_do_not_count() {
    let mut state = state(Limits {
        reject_rows_in_all: 1,
        ..Limits::default()
    });
    for (message, is_allowed) in [
        ("retry", true),
        ("first", true),
        ("again", true),
        ("another key", false),
    ] {
        let earlier = Arc::new(Mutex::new(vec![(1, message.to_owned())]));
        let handle = batch(lend(&mut state, two_rows(), earlier));
        let category = mz_sink_core::delivery::AWAITS_RECORD.into();
        let rejected = changes::HostBatch::reject(&mut state, handle, 0, category, message.into());
        assert_eq!(ready(rejected).is_ok(), is_allowed, "{message}");
    }
}

#[test]
fn the_rejections_of_earlier_pieces_count_towards_the_limit() {
    let mut state = state(Limits {
        reject_rows: 2,
        ..Limits::default()
    });
    let earlier = Arc::new(Mutex::new(vec![(0, "earlier piece".to_owned())]));
    let handle = lend(&mut state, two_rows(), earlier);
    refuse(&mut state, handle, 0, "second").expect("allowed");
    refuse(&mut state, handle, 1, "third").expect_err("a trap");
}

#[test]
fn random_bytes_are_limited_for_each_call() {
    let limits = Limits {
        random: 100,
        ..Limits::default()
    };
    let mut state = state(limits);
    let take = |state: &mut State, len| random::Host::bytes(state, len).map(|bytes| bytes.len());
    for _call in 0..2 {
        state.begin_call();
        assert_eq!(take(&mut state, 60).expect("allowed"), 60);
        assert_eq!(take(&mut state, 40).expect("allowed"), 40);
        take(&mut state, 1).expect_err("a trap");
        state.end_call();
    }
    take(&mut state, u32::MAX).expect_err("a trap");
}

#[test]
fn what_the_guest_got_is_held_until_the_next_and_everything_is_given_back_at_the_end() {
    let names = ["id".to_owned()];
    let (mut state, handle) = lent(&names, ColumnType::Int64, Values::Ints(vec![7; 1000]), 1000);
    let budget = state.host.account.budget.clone();
    let before = budget.held();
    for _pull in 0..3 {
        let pulled = ready(changes::HostBatch::next(&mut state, batch(handle), 1 << 20));
        assert!(pulled.expect("no trap").expect("rows").is_some());
        assert!(budget.held() >= before + 8000);
        assert!(budget.held() < before + 2 * 30_000);
        changes::HostBatch::rewind(&mut state, batch(handle)).expect("rewound");
    }
    state.end_call();
    assert_eq!(budget.held(), before);
    drop(state);
    assert_eq!(budget.held(), 0);
}

/// The budget is spent by requests: a pull is refused, and works again once there is room.
#[test]
fn rows_for_which_there_is_no_memory_can_be_pulled_later() {
    let names = ["id".to_owned()];
    let (mut state, handle) = lent(&names, ColumnType::Int64, Values::Ints(vec![7]), 1);
    let budget = state.host.account.budget.clone();
    let rest = budget.take(state.host.account.limits.host_memory - budget.held());
    match state.pull(&batch(handle), 1000) {
        Err(PullError::Limit(text)) => assert!(text.contains("limits.host_memory"), "{text}"),
        other => panic!("{:?}", other.map(|rows| rows.is_some())),
    }
    drop(rest);
    assert!(state.pull(&batch(handle), 1000).expect("rows").is_some());
}

/// A row that is longer than the memory that is left is known only once it was read.
#[test]
fn rows_that_were_read_and_not_handed_over_are_not_passed_by() {
    let names = ["name".to_owned()];
    let mut texts = mz_sink_core::chunk::Packed::default();
    texts.push(&[b'x'; 2000]);
    texts.push(b"short");
    let (mut state, handle) = lent(&names, ColumnType::Text, Values::Texts(texts), 2);
    let budget = state.host.account.budget.clone();
    let limit = |pulled: Result<(), PullError>, says: &str| match pulled {
        Err(PullError::Limit(text)) => assert!(text.contains(says), "{text}"),
        other => panic!("{other:?}"),
    };
    for is_json in [false, true] {
        let pull = |state: &mut State| match is_json {
            true => state.pull_json(&batch(handle), 1).map(drop),
            false => state.pull(&batch(handle), 1).map(drop),
        };
        let left = if is_json { 3000 } else { 1000 };
        let rest = budget.take(state.host.account.limits.host_memory - budget.held() - left);
        limit(pull(&mut state), "limits.host_memory");
        drop(rest.expect("memory"));
        limit(pull(&mut state), "`rewind`");
        changes::HostBatch::rewind(&mut state, batch(handle)).expect("rewound");
        let (first, _) = state.pull(&batch(handle), 1).expect("rows").expect("one");
        assert_eq!(first, 0);
        changes::HostBatch::rewind(&mut state, batch(handle)).expect("rewound");
    }
}

#[test]
fn an_instance_that_leaks_handles_is_replaced() {
    let mut state = state(Limits {
        handles: 2,
        ..Limits::default()
    });
    state.host.new_handle().expect("a handle");
    assert_eq!(state.is_worn(), None);
    state.host.new_handle().expect("a handle");
    assert!(
        state
            .is_worn()
            .is_some_and(|why| why.contains("limits.handles"))
    );
}

/// The result of a call whose rows are in memory.
fn ready<T>(call: impl Future<Output = T>) -> T {
    use std::task::{Context, Poll, Waker};
    match std::pin::pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the call waits"),
    }
}
