//! Learns how many texts a service accepts in one request.

use std::cell::Cell;

/// How often the service must refuse a size, without accepting it in between, before the limit falls.
const REFUSALS_TO_LOWER: u8 = 3;

/// Why a request was too large.
#[derive(Debug, Clone, Copy)]
pub(super) enum Oversize {
    /// The service rejected the request, but accepted the same texts in smaller requests.
    Refused,
    /// The service kept rate-limiting the request, so the request alone may exceed the service's
    /// quota.
    Throttled,
}

/// The adaptive limit on the number of texts in a request. A lowered limit is raised again at
/// growing intervals, because the cause may have been temporary, such as a run of long texts.
#[derive(Debug)]
pub(super) struct BatchLimit {
    configured: usize,
    current: Cell<usize>,
    largest_accepted: Cell<usize>,
    /// How many more full-size requests must succeed before the limit doubles.
    until_growth: Cell<u32>,
    growths: Cell<u32>,
    was_lowered: Cell<bool>,
    /// The consecutive refusals of each [`size_class`].
    refusals: [Cell<u8>; 12],
}

impl BatchLimit {
    pub(super) fn new(batch_texts: u32) -> Self {
        let configured = batch_texts.max(1) as usize;
        Self {
            configured,
            current: Cell::new(configured),
            largest_accepted: Cell::new(0),
            until_growth: Cell::new(0),
            growths: Cell::new(0),
            was_lowered: Cell::new(false),
            refusals: Default::default(),
        }
    }

    pub(super) fn get(&self) -> usize {
        self.current.get()
    }

    pub(super) fn has_accepted(&self, texts: usize) -> bool {
        self.largest_accepted.get() >= texts
    }

    pub(super) fn refused(&self, texts: usize) {
        self.refusals[size_class(texts)].update(|refusals| refusals.saturating_add(1));
    }

    pub(super) fn accepted(&self, texts: usize) {
        for refusals in &self.refusals[..=size_class(texts)] {
            refusals.set(0);
        }
        self.largest_accepted.update(|largest| largest.max(texts));
        if texts < self.get() || self.get() == self.configured {
            return;
        }
        self.until_growth.update(|left| left.saturating_sub(1));
        if self.until_growth.get() == 0 {
            self.current.set((self.get() * 2).min(self.configured));
            self.growths.update(|growths| growths.saturating_add(1));
        }
    }

    /// Records that a request with `texts` texts was too large. Returns true only the first time
    /// that the limit is lowered.
    pub(super) fn lower(&self, texts: usize, cause: Oversize) -> bool {
        // Keep the limit if the request was below it and the service has accepted this many texts
        // before. The likely cause is then a few long texts, so other requests need not shrink.
        let is_outlier = texts < self.get() && self.has_accepted(texts);
        if is_outlier || split_point(texts) >= self.get() {
            return false;
        }
        let interval: u32 = match cause {
            Oversize::Refused if self.refusals[size_class(texts)].get() < REFUSALS_TO_LOWER => {
                return false;
            }
            Oversize::Refused => 512,
            Oversize::Throttled => 64,
        };
        self.current.set(split_point(texts));
        self.until_growth.set(interval << self.growths.get().min(6));
        !self.was_lowered.replace(true)
    }
}

/// Groups sizes by the next power of two, up to the largest `batch_texts`.
fn size_class(texts: usize) -> usize {
    texts.next_power_of_two().ilog2().min(11) as usize
}

/// Returns the size of the first part when a request is split: the largest power of two below
/// `texts`, because most services' limits are powers of two.
pub(super) fn split_point(texts: usize) -> usize {
    (texts.next_power_of_two() / 2).max(1)
}
