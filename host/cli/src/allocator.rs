//! Tunes the system allocator and that of SQLite.
//!
//! Separate arenas for the readers of `serve` do not lower its commit latency in `bench crowd`.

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

/// Makes SQLite allocate on demand. By default it reserves about 140 KiB for each connection, and each sink
/// has one for its ledger. Call this before any thread is started.
pub fn shrink_sqlite_connections() {
    use rusqlite::ffi::{SQLITE_CONFIG_LOOKASIDE, SQLITE_CONFIG_PAGECACHE, sqlite3_config};
    use std::ffi::{c_int, c_void};

    const ZERO: c_int = 0;
    // SAFETY: the arguments have the documented types, and no other thread uses SQLite.
    #[expect(unsafe_code, reason = "rusqlite does not wrap these options")]
    unsafe {
        sqlite3_config(SQLITE_CONFIG_LOOKASIDE, ZERO, ZERO);
        sqlite3_config(
            SQLITE_CONFIG_PAGECACHE,
            std::ptr::null_mut::<c_void>(),
            ZERO,
            ZERO,
        );
    }
}
