//! Summarises repeated measurements.

use std::fmt;

/// The median of several measurements, with the lowest and the highest. It prints as
/// `median (min..max)`, with the formatter's precision and width.
#[derive(Clone, Copy, Debug)]
pub struct Spread {
    median: f64,
    min: f64,
    max: f64,
}

impl Spread {
    /// Summarises one figure of each round. `rounds` must not be empty.
    pub fn of<T>(rounds: impl IntoIterator<Item = T>, figure: impl Fn(T) -> f64) -> Self {
        let mut values = Vec::from_iter(rounds.into_iter().map(figure));
        values.sort_by(f64::total_cmp);
        let last = values.len() - 1;
        Self {
            median: values[last / 2].midpoint(values[last.div_ceil(2)]),
            min: values[0],
            max: values[last],
        }
    }

    /// Summarises the ratio of a figure in `rounds` to that in the same round of `baseline`, so that a
    /// slow phase of the machine affects both sides.
    pub fn of_ratio<T>(rounds: &[T], baseline: &[T], figure: impl Fn(&T) -> f64) -> Self {
        let pairs = rounds.iter().zip(baseline);
        Self::of(pairs, |(own, other)| figure(own) / figure(other))
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { median, min, max } = self;
        let digits = f.precision().unwrap_or(0);
        let width = f.width().unwrap_or(0);
        let text = format!("{median:.digits$} ({min:.digits$}..{max:.digits$})");
        write!(f, "{text:>width$}")
    }
}
