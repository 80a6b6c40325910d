//! Tunes the system allocator.

/// Makes all threads share one arena. Rows are allocated and freed on whichever threads tokio picks, and glibc
/// keeps each arena at its own peak, which nearly doubles the memory of a large catch-up. `MALLOC_ARENA_MAX`
/// takes precedence. Call this before any thread is started.
pub fn share_arena() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: this only sets a parameter, and no other thread is allocating.
        #[expect(unsafe_code, reason = "glibc has no other interface for this")]
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1)
        };
    }
}
