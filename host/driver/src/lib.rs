//! Carries out the commands of the protocol core against a source and a sink.
//!
//! ```text
//!   Source task ──rows──> run loop ──commands──> Sink task
//!                         (Session)                  │
//!                             └──rows──> Disk task <──pull┘
//! ```
//!
//! Reading, deciding, writing and disk I/O run as four tasks, so that reading continues during a
//! write and, on a multi-threaded runtime, while a disk stalls. This crate must not contain SQL,
//! wasmtime or tokio-postgres. `mz-sink-core` decides when to write and to retry, and which rows a
//! sink gets in which order. This crate times the leases, and repeats a claim that has lost a race.

mod batch;
#[doc(hidden)]
pub mod budget;
mod checkpoint;
mod checkpoint_store;
mod claim;
mod command;
mod command_rows;
mod cursor;
mod dead_letter;
mod delivery;
mod disk;
mod holds;
#[doc(hidden)]
pub mod ledger;
mod live;
pub mod look_up;
mod mutex;
mod names;
mod open;
#[doc(hidden)]
pub mod other_rows;
mod progress;
mod replay;
mod retire;
mod run;
mod shared_catalog;
mod sink;
mod sink_task;
mod source;
mod spill;
mod spill_total;
#[doc(hidden)]
pub mod state;
mod steer;
#[doc(hidden)]
pub mod timers;
mod verify;
mod writer;

pub use batch::BatchReader;
pub use checkpoint::{Checkpointed, Keeper};
pub use checkpoint_store::CheckpointStore;
#[doc(hidden)]
pub use claim::Gate;
pub use claim::LeaseTerms;
pub use command::CommandFailure;
#[doc(hidden)]
pub use cursor::{Consumer, PresentRead, plan_ranges};
pub use dead_letter::{DeadLetters, FileDeadLetters, LetterFile, LetterFileError, LogDeadLetters};
#[doc(hidden)]
pub use dead_letter::{OpenLetters, RejectionLog};
pub use holds::{HistoryHolds, HoldLease};
pub use live::{LiveFailure, tail};
#[doc(hidden)]
pub use mz_sink_core::delivery::Traffic;
#[doc(hidden)]
pub use names::NameWatch;
#[doc(hidden)]
pub use open::open_keeping_keys;
pub use progress::{Distribution, LastError, Progress, Snapshot, SnapshotProgress};
#[doc(hidden)]
pub use progress::{SinkEvent, Staleness, StoppedSource, clock_skew};
#[doc(hidden)]
pub use replay::{PauseWorker, RepairHooks, rewrite};
pub use replay::{ReplayFailure, replay};
pub use retire::{Belongings, belongings, retire};
#[doc(hidden)]
pub use run::Services;
pub use run::{Options, run};
pub use shared_catalog::SharedCatalog;
#[doc(hidden)]
pub use sink::{Hooks, Meter};
pub use sink::{Page, ReadBack, Retire, Sink, open_to_write};
pub use source::{BlockEnd, RowBlock, Source};
pub use spill::{SpillFiles, SpillStore};
#[doc(hidden)]
pub use spill_total::SpillTotal;
pub use steer::{Standing, SteerFailure, standing, steer};
pub use verify::{Verified, VerifyFailure, VerifyOptions, VerifyProgress, count_rows, verify};
#[doc(hidden)]
pub use verify::{VerifyLimits, overlapping_views};
