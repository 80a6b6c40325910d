//! Entropy for jitter and unique names.

/// A random number, made from the hash seeds that the operating system gives to this process.
pub fn random_seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::process::id())
}
