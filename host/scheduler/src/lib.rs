//! Weighted fair sharing of limited resources between tenants.
//!
//! [`FairQueue`] decides the order, and [`FairSemaphore`] lets tasks wait on it. This crate must not
//! use I/O, a clock, randomness or an async runtime.

mod queue;
mod semaphore;

pub use queue::{FairQueue, Quota, TenantId, Ticket};
pub use semaphore::{Acquire, FairSemaphore, Permit, Share};
