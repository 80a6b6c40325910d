//! Selects the part of a long test matrix that a run includes.

/// Whether matrices run whole, as under `cargo xtask test --full`.
pub fn is_full() -> bool {
    std::env::var_os("E2E_FULL").is_some()
}

/// Every third case, or all of them in a full run. The step is odd, so that cases which alternate
/// between two variants keep both.
pub fn share<I: IntoIterator>(cases: I) -> impl Iterator<Item = I::Item> {
    cases.into_iter().step_by(if is_full() { 1 } else { 3 })
}
