//! Looks at the page of a process with a real browser. The test is in `it.rs`, and what it does in the
//! browser in `page.mjs`.
