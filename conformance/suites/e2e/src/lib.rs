//! End-to-end tests of the whole path. The real program runs the real turbopuffer component between
//! two servers. This crate must not depend on how the program works inside. The expected rows come
//! from Materialize itself, with `SELECT … AS OF`.
//!
//! ```text
//!  World: SQL ──> Materialize ──pgwire──> Host: mz-wasm-sink run ──HTTP──> turbopuffer-sim
//!                     │    simulated, or the one at MZ_TEST_URL                  │
//!                     └──── SELECT * AS OF frontier - 1  ==  documents ──────────┘  (proof)
//! ```

mod config;
mod directory;
mod host;
pub mod indexes;
pub mod kubernetes;
mod kv;
mod late;
mod look;
mod matrix;
mod mirror;
mod postgres;
mod programs;
mod proof;
mod random;
mod redis;
mod refusal;
pub mod release;
mod resumes;
mod search;
mod target;
mod traffic;
mod world;

pub use config::{API_KEY, API_KEY_VARIABLE, edited, without_secret};
pub use directory::Directory;
pub use host::{Ended, Host, SPEEDUP};
pub use kv::{Kv, Stored};
pub use late::late;
pub use look::Look;
pub use matrix::{every, is_full, nested_share, rotation, share};
pub use mirror::{Contents, Delivery, deliveries, mirror};
pub use postgres::{Postgres, Seen};
pub use programs::{cache, component, folder, guest, program, projects, seed_cache};
pub use proof::differences;
pub use random::Random;
pub use redis::Redis;
pub use refusal::{CANARY, refused, small_world};
pub use resumes::subscribes_to_rows;
pub use search::Search;
pub use target::{Committed, Target};
pub use test_wait::{PATIENCE, Process, Wait, until};
pub use traffic::{Traffic, change};
pub use world::{Table, World, simulated};
