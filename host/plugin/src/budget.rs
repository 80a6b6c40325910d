//! Counts the host's memory that is held for a sink: every byte needs a permit.
//!
//! ```text
//!   Budget ── take(bytes) ──> Permit ── with the bytes themselves ──> Held<T> ── dropped ──> Budget
//! ```
//!
//! A permit gives its bytes back when it is dropped, and nothing else does. [`Held`] keeps the two
//! together: what is in it cannot be taken out without its permit, so that no path through the
//! code can forget one of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::limits::{Exceeded, Limit, Usage};

/// The host memory that may be held for one sink. Clones share the budget.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Account>);

#[derive(Debug)]
struct Account {
    allowed: usize,
    held: AtomicUsize,
    usage: Arc<Usage>,
}

impl Budget {
    /// Creates a budget of `allowed` bytes, which records its peak in `usage`.
    pub fn new(allowed: usize, usage: Arc<Usage>) -> Self {
        Self(Arc::new(Account {
            allowed,
            held: AtomicUsize::new(0),
            usage,
        }))
    }

    /// Reserves `bytes` bytes and returns the permit for them.
    ///
    /// # Errors
    /// Returns an error if fewer than `bytes` bytes are available.
    pub fn take(&self, bytes: usize) -> Result<Permit, Exceeded> {
        let mut permit = self.nothing();
        permit.resize(bytes)?;
        Ok(permit)
    }

    /// A permit for no bytes, to be resized.
    pub fn nothing(&self) -> Permit {
        Permit {
            account: self.0.clone(),
            bytes: 0,
        }
    }

    /// Returns the sink's peak usage of host memory and of all other limits.
    pub fn usage(&self) -> &Usage {
        &self.0.usage
    }

    /// Returns the number of bytes that can still be reserved.
    pub fn available(&self) -> usize {
        self.0.allowed.saturating_sub(self.held())
    }

    /// Returns the number of bytes that are currently reserved.
    pub fn held(&self) -> usize {
        self.0.held.load(Relaxed)
    }
}

/// The right to hold some bytes; given back when it is dropped.
#[derive(Debug)]
#[must_use = "the bytes are given back when this is dropped"]
pub struct Permit {
    account: Arc<Account>,
    bytes: usize,
}

impl Permit {
    /// Changes the number of bytes.
    ///
    /// # Errors
    /// Returns an error, and leaves the permit unchanged, if the budget cannot cover the growth.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Exceeded> {
        let Account {
            allowed,
            held,
            usage,
        } = &*self.account;
        let change = |held: usize| held.saturating_sub(self.bytes).saturating_add(bytes);
        let fits = |held| Some(change(held)).filter(|&sum| sum <= *allowed || bytes <= self.bytes);
        match held.fetch_update(Relaxed, Relaxed, fits) {
            Ok(before) => {
                // This only records the usage. `fits` has checked the limit.
                let _ = usage.check(Limit::HostMemory, change(before) as u64, *allowed as u64);
                self.bytes = bytes;
                Ok(())
            }
            Err(held) => usage.check(Limit::HostMemory, change(held) as u64, *allowed as u64),
        }
    }

    /// Takes over the bytes of another permit of the same budget.
    pub fn join(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.account.held.fetch_sub(self.bytes, Relaxed);
    }
}

/// A value in host memory, together with the permit that accounts for it.
#[derive(Debug)]
pub struct Held<T> {
    value: T,
    permit: Permit,
}

impl<T> Held<T> {
    /// Pairs `value` with the permit that accounts for it.
    pub fn new(permit: Permit, value: T) -> Self {
        Self { value, permit }
    }

    /// Returns the number of bytes that are reserved for the value.
    pub fn charged(&self) -> usize {
        self.permit.bytes
    }

    /// Returns the value and its permit. The caller must keep the permit as long as the value.
    pub fn into_parts(self) -> (T, Permit) {
        (self.value, self.permit)
    }
}

impl<T> std::ops::Deref for Held<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl AsRef<[u8]> for Held<Vec<u8>> {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}

impl Held<Vec<u8>> {
    /// Creates an empty buffer that is charged to `budget` as it grows.
    pub fn empty(budget: &Budget) -> Self {
        Self::new(budget.nothing(), Vec::new())
    }

    /// Appends received bytes, if the budget allows it. Memory is reserved for bytes that have
    /// arrived, and not for a length that was announced.
    ///
    /// # Errors
    /// Returns an error, and appends nothing, if the budget is exhausted.
    pub fn extend(&mut self, bytes: &[u8]) -> Result<(), Exceeded> {
        let needed = self.value.len().saturating_add(bytes.len());
        if needed > self.value.capacity() {
            let room = needed.max(self.value.capacity().saturating_mul(2));
            // Doubling only saves time, so the exact size will do if there is no room for more.
            let room = match self.permit.resize(room) {
                Ok(()) => room,
                Err(_) => {
                    self.permit.resize(needed)?;
                    needed
                }
            };
            self.value.reserve_exact(room - self.value.len());
        }
        self.value.extend_from_slice(bytes);
        Ok(())
    }

    /// Removes the first `bytes` bytes. The capacity stays reserved for later appends.
    pub fn remove_front(&mut self, bytes: usize) {
        self.value.drain(..bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(allowed: usize) -> Budget {
        Budget::new(allowed, Arc::default())
    }

    #[test]
    fn a_permit_gives_back_what_it_took_whatever_became_of_it_meanwhile() {
        let budget = budget(100);
        let mut permit = budget.take(60).expect("room");
        let refused = budget.take(41).expect_err("no room");
        assert_eq!((refused.wanted, refused.allowed), (101, 100));
        permit.resize(100).expect("room");
        permit.resize(101).expect_err("no room");
        assert_eq!(budget.held(), 100);
        permit.resize(10).expect("less");
        assert_eq!(budget.held(), 10);
        drop(permit);
        assert_eq!(budget.held(), 0);
    }

    #[test]
    fn bytes_that_come_one_after_another_are_held_up_to_the_last_that_fits() {
        let budget = budget(100);
        let mut body = Held::empty(&budget);
        for _ in 0..100 {
            body.extend(b"x").expect("room");
            assert!(body.capacity() <= budget.held());
        }
        body.extend(b"x").expect_err("no room");
        assert_eq!((body.len(), budget.held()), (100, 100));
        drop(body);
        assert_eq!(budget.held(), 0);
    }

    #[test]
    fn sums_beyond_every_number_are_refused() {
        let budget = budget(100);
        let _some = budget.take(1).expect("room");
        budget.take(usize::MAX).expect_err("no room");
        assert_eq!(budget.held(), 1);
    }
}
