//! A guest may call the host in any order with anything: it gets an answer or an error, or it is
//! stopped for a reason that has a name. The host never holds more for it than it may.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::bindings::materialize::sink::{clock, log};

/// What a number of the guest's own choice may be.
fn number() -> impl Strategy<Value = u32> {
    prop_oneof![0..10_u32, 60_000..70_000_u32, Just(u32::MAX), any::<u32>()]
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        ".{0,10}",
        Just("\u{1b}[2J\u{61c}".to_owned()),
        (0..100_000_usize).prop_map(|length| "é".repeat(length)),
    ]
}

#[derive(Clone, Debug)]
enum Call {
    Info(u32),
    Next(u32, u32),
    NextJson(u32, u32),
    HashLines(u32, String),
    Rewind(u32),
    Reject(u32, u64, String, String),
    DropBatch(u32),
    Log(String, Vec<(String, String)>),
    Random(u32),
    Time,
    Return,
}

fn call() -> impl Strategy<Value = Call> {
    // Mostly the batch that is there.
    let handle = || prop_oneof![4 => Just(1_u32), 1 => number()];
    let row = prop_oneof![0..3_u64, any::<u64>()];
    prop_oneof![
        handle().prop_map(Call::Info),
        (handle(), number()).prop_map(|(batch, max)| Call::Next(batch, max)),
        (handle(), number()).prop_map(|(batch, max)| Call::NextJson(batch, max)),
        (handle(), text()).prop_map(|(batch, text)| Call::HashLines(batch, text)),
        handle().prop_map(Call::Rewind),
        (handle(), row, text(), text()).prop_map(|(b, row, c, m)| Call::Reject(b, row, c, m)),
        number().prop_map(Call::DropBatch),
        (text(), vec((text(), text()), 0..4)).prop_map(|(text, more)| Call::Log(text, more)),
        number().prop_map(Call::Random),
        Just(Call::Time),
        Just(Call::Return),
    ]
}

/// Makes a call; the error is that of a trap.
fn make(state: &mut State, call: Call) -> wasmtime::Result<()> {
    use changes::HostBatch as Batch;
    match call {
        Call::Info(handle) => Batch::info(state, batch(handle)).map(drop),
        Call::Next(handle, max) => ready(Batch::next(state, batch(handle), max)).map(drop),
        Call::NextJson(handle, max) => ready(Batch::next_json(state, batch(handle), max)).map(drop),
        Call::HashLines(handle, text) => Batch::hash_lines(state, batch(handle), text).map(drop),
        Call::Rewind(handle) => Batch::rewind(state, batch(handle)),
        Call::Reject(handle, row, category, message) => {
            ready(Batch::reject(state, batch(handle), row, category, message)).map(drop)
        }
        Call::DropBatch(handle) => Batch::drop(state, batch(handle)),
        Call::Log(text, fields) => log::Host::emit(state, log::Level::Info, text, fields),
        Call::Random(count) => random::Host::bytes(state, count).map(drop),
        Call::Time => {
            clock::Host::now(state)?;
            clock::Host::monotonic(state).map(drop)
        }
        Call::Return => {
            state.end_call();
            Ok(())
        }
    }
}

proptest! {
    #[test]
    fn end_with_an_answer_or_a_reason(calls in vec(call(), 1..40)) {
        let limits = Limits {
            host_memory: 300_000,
            random: 100_000,
            reject_rows: 1,
            ..Limits::default()
        };
        let mut state = state(limits);
        let budget = state.host.account.budget.clone();
        lend(&mut state, two_rows(), Refusals::default());
        for call in calls {
            let told = format!("{call:?}");
            if let Err(stopped) = make(&mut state, call) {
                let is_named = stopped.is::<Exceeded>() || stopped.is::<Stop>();
                prop_assert!(is_named, "{stopped:?} after {told:.100}");
                break;
            }
            prop_assert!(budget.held() <= limits.host_memory);
        }
        drop(state);
        prop_assert_eq!(budget.held(), 0);
    }
}
