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
mod filtered;
mod holds;
pub mod ledger;
mod live;
pub mod look_up;
mod mutex;
mod names;
mod open;
pub mod other_rows;
mod progress;
mod replay;
mod resend;
mod retire;
mod run;
mod shared_catalog;
mod sink;
mod sink_task;
mod source;
mod spill;
pub mod spill_map;
mod spill_total;
pub mod state;
mod steer;
pub mod timers;
mod verify;
mod writer;

pub use batch::BatchReader;
pub use checkpoint::{Checkpointed, Keeper};
pub use checkpoint_store::CheckpointStore;
pub use claim::Gate;
pub use claim::LeaseTerms;
pub use command::CommandFailure;
pub use cursor::{Consumer, PresentRead, plan_ranges};
pub use dead_letter::{
    Amendment, OpenLetters, Pending, RejectionLog, Tally, ViolationLines, new_index,
};
pub use dead_letter::{DeadLetters, FileDeadLetters, LetterFile, LetterFileError, LogDeadLetters};
pub use holds::{HistoryHolds, HoldLease};
pub use live::{LiveFailure, tail};
pub use mz_sink_core::delivery::Traffic;
pub use names::NameWatch;
pub use open::open_keeping_keys;
pub use progress::{Distribution, LastError, Progress, Snapshot, SnapshotProgress};
pub use progress::{SinkEvent, Staleness, StoppedSource, clock_skew};
pub use replay::{PauseWorker, RepairHooks, rewrite};
pub use replay::{ReplayFailure, replay};
pub use resend::{ResendRequest, ResendSelection, VisitLine, select_for_resend};
pub use retire::{Belongings, belongings, retire};
pub use run::Services;
pub use run::{Options, run};
pub use shared_catalog::SharedCatalog;
pub use sink::{Hooks, Meter};
pub use sink::{Page, ReadBack, Retire, Sink, open_to_write};
pub use source::{BlockEnd, RowBlock, Source};
pub use spill::{SpillFiles, SpillStore};
pub use spill_total::SpillTotal;
pub use steer::{Standing, SteerFailure, standing, steer, store_pause};
pub use verify::{FoundRow, RowRequest, TargetListing, find_row};
pub use verify::{Verified, VerifyFailure, VerifyOptions, VerifyProgress, count_rows, verify};
pub use verify::{VerifyLimits, overlapping_views};
