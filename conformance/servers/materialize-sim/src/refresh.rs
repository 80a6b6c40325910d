//! The schedules of `REFRESH EVERY` views.

/// The REFRESH options of a materialized view.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Refresh {
    /// Only the catalog shows this, because the periods are aligned to the creation anyway.
    pub(crate) at_creation: bool,
    /// Positive.
    pub(crate) period_ms: u64,
}

impl Refresh {
    /// The period as the catalog prints it: a day is `24:00:00`.
    pub(crate) fn interval(self) -> String {
        let seconds = self.period_ms / 1000;
        let ms = self.period_ms % 1000;
        let hours = seconds / 3600;
        let minutes = seconds / 60 % 60;
        let seconds = seconds % 60;
        let fraction = format!(".{ms:03}");
        let fraction = fraction.trim_end_matches(['0', '.']);
        format!("{hours:02}:{minutes:02}:{seconds:02}{fraction}")
    }
}

/// The times at which a collection can change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    pub(crate) first: u64,
    pub(crate) period_ms: u64,
}

impl Schedule {
    /// Returns the first refresh at or after `time`.
    pub(crate) fn round_up(self, time: u64) -> u64 {
        self.first
            + time
                .saturating_sub(self.first)
                .next_multiple_of(self.period_ms)
    }
}
