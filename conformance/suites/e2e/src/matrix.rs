//! Selects the part of a long test matrix that a run includes.

/// The largest step of any matrix.
const MAX_STEP: usize = 6;

/// Whether matrices run whole, as under `cargo xtask test --full`.
pub fn is_full() -> bool {
    std::env::var_os("E2E_FULL").is_some()
}

/// Which share of the matrices runs: the one that `cargo xtask test` has selected, or else the first.
///
/// # Panics
/// When `E2E_ROTATION` is not a number.
pub fn rotation() -> usize {
    std::env::var("E2E_ROTATION").map_or(0, |n| n.parse().expect("E2E_ROTATION is a number"))
}

/// Every third case, or all of them in a full run. The step is odd, so that cases which alternate
/// between two variants keep both.
pub fn share<I: IntoIterator>(cases: I) -> impl Iterator<Item = I::Item> {
    every(3, cases)
}

/// Every `step`th case, or all of them in a full run. A short matrix still runs one case.
pub fn every<I: IntoIterator>(step: usize, cases: I) -> impl Iterator<Item = I::Item> {
    select(step, rotation(), cases)
}

/// Like [`share`], for a matrix inside a case of another one. That case runs only in some rotations,
/// so this choice must not depend on the remainder that has selected it.
pub fn nested_share<I: IntoIterator>(cases: I) -> impl Iterator<Item = I::Item> {
    select(3, rotation() / MAX_STEP, cases)
}

fn select<I: IntoIterator>(step: usize, turn: usize, cases: I) -> impl Iterator<Item = I::Item> {
    let cases: Vec<_> = cases.into_iter().collect();
    let step = if is_full() {
        1
    } else {
        step.min(cases.len()).max(1)
    };
    cases.into_iter().skip(turn % step).step_by(step)
}
