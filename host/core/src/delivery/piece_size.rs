//! Decides how many rows a sink gets before the host records its progress.
//!
//! A failure or a crash repeats one *piece* of rows, so a piece should take few requests. Small
//! pieces, however, prevent batching and concurrency. A piece may therefore take a fixed share of the
//! requests that have succeeded in a row, which bounds the repeated requests by that share. Under a
//! quota, a piece also stops growing once it takes a whole window, since that gains no speed. A piece
//! that the quota cuts short is sent again, so one piece ends where the quota ended last time.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A piece may take one request for this many that have succeeded since the last failure.
const SUCCESSES_PER_REQUEST: u64 = 16;
/// A piece may always take this many times the requests of a single row.
const MIN_FACTOR: u64 = 8;
/// Replaces [`MIN_FACTOR`] after a failure, because the next one may come soon.
const MIN_FACTOR_AFTER_FAILURE: u64 = 2;
const MAX_REQUESTS: u64 = 1024;
/// The largest factor by which a piece exceeds the previous one.
const MAX_GROWTH: u64 = 8;
/// How many single rows must succeed after a conflict before the pieces grow again, if the sink sends
/// several requests for a piece.
const SINGLE_ROWS: u64 = 64;
/// The SDKs pass rows to a sink in groups of this size, and a remainder would cost a request.
const GROUP_ROWS: u64 = 1000;

/// The request counters of a sink.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// The number of requests that were sent, without those that the host repeated after a 429.
    pub requests: u64,
    /// The number of requests that have succeeded.
    pub accepted: u64,
    /// The number of requests that got a server error or no response.
    pub errors: u64,
    /// The total length of the pauses that a quota has caused.
    pub throttled: Duration,
    /// The number of requests that a quota has refused.
    pub refusals: u64,
    /// The number of requests that may have changed a target.
    pub mutations: u64,
    /// The number of accepted requests that have a safe method, such as `GET`.
    pub reads: u64,
}

impl Traffic {
    /// Whether only one request since `then` could change the target, and every request got a response.
    /// If it was refused, nothing is on its way any more.
    pub fn has_one_mutation_since(&self, then: &Self) -> bool {
        self.mutations == then.mutations + 1 && self.errors == then.errors
    }
}

/// What a quota allowed before it stopped the sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    requests: u64,
    /// The number of rows that fit in those requests.
    rows: u64,
}

/// The size of a sink's next piece. The methods take the sink's counters, or `None` if it has none.
pub struct PieceSize {
    rows: u64,
    /// The counters when the current piece began.
    start: Traffic,
    /// The requests that the last piece of a single row took, which is the overhead of any piece.
    overhead: u64,
    rows_per_request: f64,
    successes: u64,
    /// The rows that have been delivered without any request, since the last request.
    free_rows: u64,
    /// The successes since the last pause, and those between the last two pauses.
    window: u64,
    last_window: u64,
    min_factor: u64,
    /// The limit since the last conflict, and the number of pieces after which it grows again.
    narrowed: (u64, u64),
    /// The allowance that the sink can expect, which an earlier process may have measured.
    pub allowance: Option<Allowance>,
    /// The request counter when a quota last stopped the sink.
    requests_at_stop: u64,
}

impl Default for PieceSize {
    fn default() -> Self {
        Self {
            rows: 1,
            start: Traffic::default(),
            overhead: 1,
            rows_per_request: 0.0,
            successes: 0,
            free_rows: 0,
            window: 0,
            last_window: 0,
            min_factor: MIN_FACTOR,
            narrowed: (u64::MAX, 0),
            allowance: None,
            requests_at_stop: 0,
        }
    }
}

impl PieceSize {
    /// Starts a piece, and returns its maximum number of rows.
    pub fn begin(&mut self, now: Option<Traffic>) -> u64 {
        self.start = now.unwrap_or_default();
        let limit = self.rows_within_allowance().unwrap_or(u64::MAX);
        self.rows.min(self.narrowed.0).min(limit)
    }

    /// Returns how many rows fit in the rest of the allowance. Beyond it, the quota may end at any
    /// request, so the pieces start small again and double.
    fn rows_within_allowance(&self) -> Option<u64> {
        if self.was_free() {
            return None;
        }
        let Allowance { requests, rows } = self.allowance?;
        let distance = requests.abs_diff(self.spent()).max(1);
        let rows_per_request = self.rows_per_request.max(rows as f64 / requests as f64);
        Some(((distance as f64 * rows_per_request).round() as u64).max(1))
    }

    /// Returns the number of requests between the last stop and the current piece.
    fn spent(&self) -> u64 {
        self.start.requests.saturating_sub(self.requests_at_stop)
    }

    /// Returns a new allowance if the current piece has failed because a quota has cut it short.
    pub fn measure_allowance(&mut self, now: Option<Traffic>) -> Option<Allowance> {
        let now = now.filter(|now| now.refusals > self.start.refusals)?;
        let accepted = now.accepted.saturating_sub(self.start.accepted);
        let mutations = now.mutations.saturating_sub(self.start.mutations);
        let wasted = accepted.max(mutations);
        let requests = self.spent() + wasted;
        self.requests_at_stop = now.requests;
        let rows = (requests as f64 * self.rows_per_request).round() as u64;
        (wasted > 0).then_some(Allowance { requests, rows })
    }

    /// Records that the current piece was delivered, with `rows` rows.
    pub fn delivered(&mut self, rows: u64, now: Option<Traffic>) {
        match &mut self.narrowed {
            (limit, 0) => *limit = limit.saturating_mul(2),
            (_, pieces) => *pieces -= 1,
        }
        let Some(now) = now else {
            return self.resize(u64::MAX, rows);
        };
        let requests = now.requests.saturating_sub(self.start.requests);
        if requests == 0 {
            // The next rows may need a request each, and a piece above the quota never finishes.
            self.free_rows += rows;
            let earned = (self.free_rows / SUCCESSES_PER_REQUEST).max(self.min_factor);
            return self.resize(earned.max(self.affordable()), rows);
        }
        self.free_rows = 0;
        self.successes += requests;
        self.window += requests;
        if now.throttled > self.start.throttled {
            self.last_window = std::mem::take(&mut self.window);
        }
        if rows == 1 {
            self.overhead = requests;
        } else if requests >= rows && requests > 2 * self.overhead {
            // The requests grow with the rows, so a larger piece saves none.
            self.overhead = 1;
        }
        // A piece that the end of a batch has cut short understates how many rows fit in a request.
        let measured = rows as f64 / requests as f64;
        if rows >= self.rows || measured > self.rows_per_request {
            self.rows_per_request = measured;
        }
        self.resize(self.affordable(), rows);
    }

    /// Returns whether the last piece took no request.
    pub fn was_free(&self) -> bool {
        self.free_rows > 0
    }

    /// Undoes the growth from pieces that took no request, because the next rows are of another kind.
    pub fn forget_free_rows(&mut self) {
        self.free_rows = 0;
        self.resize(self.affordable(), 0);
    }

    /// Records that the sink reads ahead of its requests, so that small pieces gain nothing.
    pub fn outrun(&mut self) {
        self.resize(u64::MAX, self.rows);
    }

    /// Returns whether a quota has refused the current piece before it could change the target.
    pub fn was_refused(&self, now: Option<Traffic>) -> bool {
        now.is_some_and(|now| {
            now.refusals > self.start.refusals && now.mutations == self.start.mutations
        })
    }

    /// Returns whether the current piece has certainly not changed the target, because it has sent only
    /// HTTP requests, and the target has refused each of them but the reads that led to a write.
    pub fn wrote_nothing(&self, now: Option<Traffic>) -> bool {
        now.is_some_and(|now| {
            let requests = now.requests.saturating_sub(self.start.requests);
            let mutations = now.mutations.saturating_sub(self.start.mutations);
            // A sink that has sent only safe methods may write with them.
            let reads = match mutations {
                0 => 0,
                _ => now.reads.saturating_sub(self.start.reads),
            };
            now.accepted == self.start.accepted + reads
                && now.errors == self.start.errors
                && mutations + reads <= requests
        })
    }

    /// Records that one of the `rows` in the current piece has met a conflict. A sink with one request
    /// for a piece bisects it. Any other sends single rows, because each failure costs it a lease.
    pub fn narrow(&mut self, rows: u64, now: Option<Traffic>) {
        let bisects = now.is_some_and(|now| now.has_one_mutation_since(&self.start));
        self.narrowed = if bisects && self.narrowed.1 == 0 {
            ((rows / 2).max(1), 0)
        } else {
            (1, rows.max(self.narrowed.1).max(SINGLE_ROWS))
        };
    }

    /// Starts again with a single row, because the next rows have met conflicts before.
    pub fn expect_conflicts(&mut self) {
        self.narrowed.0 = 1;
    }

    /// Records a failure.
    pub fn failed(&mut self) {
        // A piece that has failed twice may be larger than the whole quota.
        if self.successes == 0 && self.min_factor == MIN_FACTOR_AFTER_FAILURE {
            self.rows = self.rows.div_ceil(2);
        }
        self.successes = 0;
        self.min_factor = MIN_FACTOR_AFTER_FAILURE;
        self.resize(self.affordable(), 0);
    }

    fn affordable(&self) -> u64 {
        let earned = (self.successes / SUCCESSES_PER_REQUEST).min(MAX_REQUESTS);
        let useful = earned.min(self.window.max(self.last_window));
        let requests = useful.max(self.min_factor * self.overhead);
        (requests as f64 * self.rows_per_request).round() as u64
    }

    /// Sets the size to `wanted`, but grows only to a multiple of the `delivered` rows.
    fn resize(&mut self, wanted: u64, delivered: u64) {
        let rows = wanted.clamp(1, self.rows.max(delivered.saturating_mul(MAX_GROWTH)));
        self.rows = if rows > GROUP_ROWS {
            rows - rows % GROUP_ROWS
        } else {
            rows
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Delivers 100,000 rows to a sink that needs `cost` requests for a piece, and whose target fails
    /// every request beyond `quota` in a window. Returns the numbers of pieces and accepted requests.
    fn load(cost: fn(u64) -> u64, quota: u64) -> (u64, u64) {
        let mut size = PieceSize::default();
        let mut traffic = Traffic::default();
        let mut left = 100_000;
        let mut window = quota;
        let mut pieces = 0;
        while left > 0 {
            let rows = size.begin(Some(traffic)).min(left);
            traffic.requests += cost(rows).min(window);
            pieces += 1;
            if cost(rows) > window {
                size.failed();
                window = quota;
            } else {
                size.delivered(rows, Some(traffic));
                left -= rows;
                window -= cost(rows);
            }
        }
        (pieces, traffic.requests)
    }

    /// Returns the rows that a new process delivers on each of three nights, with `quota` requests each.
    fn nightly_rows(cost: fn(u64) -> u64, quota: u64) -> [u64; 3] {
        let mut allowance = None;
        [(); 3].map(|()| {
            let mut traffic = Traffic::default();
            let mut delivered = 0;
            let mut size = PieceSize {
                allowance,
                ..PieceSize::default()
            };
            loop {
                let rows = size.begin(Some(traffic));
                traffic.requests += cost(rows);
                traffic.accepted = traffic.requests.min(quota);
                if traffic.requests > quota {
                    traffic.refusals += 1;
                    allowance = size.measure_allowance(Some(traffic)).or(allowance);
                    return delivered;
                }
                size.delivered(rows, Some(traffic));
                delivered += rows;
            }
        })
    }

    #[test]
    fn a_read_before_a_refused_write_is_no_write() {
        for (case, [requests, accepted, reads, mutations, errors], expected) in [
            ("a refused write", [1, 0, 0, 1, 0], true),
            ("a read, and a refused write", [2, 1, 1, 1, 0], true),
            ("a read, and a write in doubt", [2, 1, 1, 1, 1], false),
            ("a read, and an open write", [1, 1, 1, 1, 0], false),
            ("a write, and a refused read", [2, 1, 0, 1, 0], false),
            ("a read, a write, a refusal", [3, 2, 1, 2, 0], false),
            ("safe methods alone", [2, 1, 1, 0, 0], false),
            ("a SQL statement", [0, 0, 0, 1, 0], false),
        ] {
            let mut size = PieceSize::default();
            size.begin(Some(Traffic::default()));
            let now = Traffic {
                requests,
                accepted,
                errors,
                mutations,
                reads,
                ..Traffic::default()
            };
            assert_eq!(size.wrote_nothing(Some(now)), expected, "{case}");
        }
    }

    #[test]
    fn a_steady_quota_wastes_no_request_after_the_first_night() {
        for quota in (1..200).chain([1000, 15_000]) {
            assert_eq!(nightly_rows(|rows| rows, quota)[1..], [quota; 2]);
            assert_eq!(nightly_rows(|rows| 2 * rows, 2 * quota)[1..], [quota; 2]);
        }
    }

    #[test]
    fn a_known_quota_does_not_slow_a_sink_that_batches() {
        let costs: [fn(u64) -> u64; 3] = [
            |rows| rows.div_ceil(10),
            |rows| rows.div_ceil(1000),
            |rows| 5 + rows.div_ceil(100),
        ];
        for (cost, quota) in costs
            .into_iter()
            .flat_map(|cost| (1..200).map(move |n| (cost, n)))
        {
            let [first, later @ ..] = nightly_rows(cost, quota);
            assert!(later.iter().all(|rows| *rows >= first), "{quota}");
        }
    }

    #[test]
    fn a_quota_repeats_few_requests() {
        for quota in [40, 60, 100, 1000, 15_000] {
            let (_, requests) = load(|rows| rows, quota);
            assert!(requests <= 105_000, "{requests} with a quota of {quota}");
        }
    }

    #[test]
    fn a_quota_of_one_request_lets_a_load_finish() {
        assert!(load(|rows| rows, 1).1 <= 200_000);
    }

    #[test]
    fn a_sink_that_batches_keeps_its_large_requests() {
        assert!(load(|rows| rows.div_ceil(1000), u64::MAX).1 <= 104);
        assert!(load(|rows| rows.div_ceil(100), 60).1 <= 1100);
        // The sink polls five times for the result of each piece.
        assert!(load(|rows| 5 + rows.div_ceil(1000), 30).1 <= 300);
    }

    /// Delivers 100,000 rows through a quota whose pauses the host waits out. Returns the requests of
    /// each piece.
    fn paused_load(rows_per_request: u64, quota: u64) -> Vec<u64> {
        let mut size = PieceSize::default();
        let mut traffic = Traffic::default();
        let mut left = 100_000;
        let mut pieces = Vec::new();
        while left > 0 {
            let rows = size.begin(Some(traffic)).min(left);
            let requests = rows.div_ceil(rows_per_request);
            traffic.requests += requests;
            traffic.throttled = Duration::from_secs(traffic.requests / quota);
            pieces.push(requests);
            size.delivered(rows, Some(traffic));
            left -= rows;
        }
        pieces
    }

    #[test]
    fn a_piece_grows_to_about_one_window() {
        let pieces = paused_load(1, 200);
        assert!(pieces.len() < 600, "{}", pieces.len());
        assert!(pieces.iter().all(|requests| *requests <= 400));
    }

    #[test]
    fn requests_are_filled_although_each_one_waits() {
        assert!(paused_load(1000, 1).iter().sum::<u64>() <= 110);
    }

    #[test]
    fn an_unthrottled_load_has_few_pieces() {
        assert!(load(|rows| rows, u64::MAX).0 < 200);
        assert!(load(|_| 0, u64::MAX).0 < 150);
    }

    #[test]
    fn rows_without_requests_do_not_enlarge_a_piece_beyond_a_small_quota() {
        let mut size = PieceSize::default();
        let traffic = Traffic::default();
        let mut deliver = |mut left: u64| {
            while left > 0 {
                let rows = size.begin(Some(traffic)).min(left);
                size.delivered(rows, Some(traffic));
                left -= rows;
            }
            size.begin(Some(traffic))
        };
        assert_eq!(deliver(80), MIN_FACTOR);
        assert!(deliver(100_000) >= GROUP_ROWS);
        size.forget_free_rows();
        assert_eq!(size.begin(Some(traffic)), 1);
    }
}
