//! The runner as a WebAssembly module without imports. Eight bytes at a time are passed as a
//! number, so a host only needs to call three functions with numbers.
//!
//! Call `give` with the name of the file, a zero byte and its text. Call `run`. Then call `take` to
//! get the report as JSON, until it returns -1.

// It is unsafe in Rust to export a function under its own name, because two libraries could use the
// same name. Nothing else is linked here.
#![allow(unsafe_code)]

use std::cell::RefCell;

thread_local! {
    static INPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static OUTPUT: RefCell<std::vec::IntoIter<u8>> = RefCell::new(Vec::new().into_iter());
}

/// Adds the `count` lowest bytes of `word`, lowest first; `count` is at most 8.
#[unsafe(no_mangle)]
pub extern "C" fn give(word: u64, count: u32) {
    let bytes = word.to_le_bytes();
    let count = bytes.len().min(count as usize);
    INPUT.with_borrow_mut(|input| input.extend_from_slice(&bytes[..count]));
}

/// Runs the given file, and clears the input.
#[unsafe(no_mangle)]
pub extern "C" fn run() {
    let input = INPUT.take();
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let mut text = || String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
    let file = text();
    let text = text();
    let report = crate::run(&file, &text);
    let report = serde_json::to_vec(&report).unwrap_or_default();
    OUTPUT.set(report.into_iter());
}

/// Returns the next byte of the report; -1 at its end.
#[unsafe(no_mangle)]
pub extern "C" fn take() -> i32 {
    OUTPUT.with_borrow_mut(Iterator::next).map_or(-1, i32::from)
}
