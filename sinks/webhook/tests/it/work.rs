//! Counts the allocations that each event takes.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Context, Response, Sink, View};
use serde_json::{Value, json};
use webhook_sink::Webhook;

use crate::host::{column, parse};

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

struct CountingAllocator;

// SAFETY: every call is passed on to the system's allocator unchanged.
#[expect(unsafe_code, reason = "allocations cannot be counted otherwise")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Returns the mean number of allocations and reallocations for a row of eight columns.
fn allocations_per_event(mut config: Value) -> u64 {
    const EVENTS: u64 = 1000;
    config["url"] = json!("https://h");
    let columns = [
        "id int64",
        "a int64",
        "b int64",
        "price numeric",
        "name text",
        "note text",
        "flag boolean",
        "at text",
    ];
    let view = View {
        name: "v".into(),
        key: vec![0],
        columns: columns.map(column).into(),
    };
    let context = Context {
        sink_id: "test".into(),
        config: parse(&config),
        views: vec![view],
    };
    let host = |_| {
        Ok(Response {
            status: 204,
            headers: Vec::new(),
            body: Vec::new(),
        })
    };
    let (mut sink, _) = Webhook::open(host, context).unwrap();
    let row = |id| {
        format!(
            r#"{{"i":{id},"view":0,"ts":5,"ord":{id},"op":"put","n":1,"row":{{"id":{id},"a":1,"b":2,"price":"3.45","name":"item","note":"a note","flag":true,"at":"2026-01-01"}}}}"#
        )
    };
    let rows: Vec<_> = (0..EVENTS).map(row).collect();
    let mut batch = JsonBatch::new([format!("[{}]", rows.join(","))]);
    let before = ALLOCATIONS.get();
    sink.write(&mut batch, None, "").unwrap();
    assert_eq!(batch.rejected, []);
    (ALLOCATIONS.get() - before) / EVENTS
}

#[test]
fn an_event_takes_few_allocations() {
    let body = r#"{"at":{{ timestamp }},"text":"Item {{ row.id }} is {{ row.name | upcase }}",
        "flag":{% if row.flag %}"yes"{% else %}"no"{% endif %},"row":{{ row }}}"#;
    let configs = [json!({}), json!({ "body": body })];
    let [plain, rendered] = configs.map(allocations_per_event);
    assert!(plain <= 22 && rendered <= 41, "{plain} and {rendered}");
}
