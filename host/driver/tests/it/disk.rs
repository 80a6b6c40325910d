//! Tests that a stalled disk blocks nothing else, on a runtime with one worker thread.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Refused;
use mz_sink_core::release::SegmentId;
use mz_sink_core::session::{Outcome, SessionError};
use mz_sink_driver::{DeadLetters, Progress, SpillFiles, SpillStore, SpillTotal};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::support::*;

/// How long a test waits for a condition before it fails.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Blocks the calling thread, like a slow system call, until the gate is opened. The wait times out
/// eventually, so that a failed test can end.
#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
}

impl Gate {
    fn pass(&self) {
        let is_open = self.is_open.lock().unwrap();
        let waited = self
            .opened
            .wait_timeout_while(is_open, 2 * TIMEOUT, |is_open| !*is_open);
        drop(waited);
    }

    fn open(&self) {
        *self.is_open.lock().unwrap() = true;
        self.opened.notify_all();
    }
}

/// Spill files whose writes and reads each block until their gate is opened.
struct SlowSpill {
    files: SpillFiles,
    writing: Gate,
    reading: Gate,
    written: AtomicUsize,
}

impl SlowSpill {
    fn new() -> Arc<Self> {
        Self::within(SpillTotal::of_process())
    }

    fn within(total: &'static SpillTotal) -> Arc<Self> {
        let files = SpillFiles::open(std::env::temp_dir()).unwrap();
        Arc::new(Self {
            files: files.within(total),
            writing: Gate::default(),
            reading: Gate::default(),
            written: AtomicUsize::new(0),
        })
    }
}

impl SpillStore for SlowSpill {
    fn write(&self, id: SegmentId, rows: &Chunk) -> io::Result<()> {
        self.writing.pass();
        self.files.write(id, rows)?;
        self.written.fetch_add(rows.rows(), Relaxed);
        Ok(())
    }

    fn read(&self, id: SegmentId) -> io::Result<Chunk> {
        self.reading.pass();
        self.files.read(id)
    }

    fn forget(&self, ids: &[SegmentId]) {
        self.files.forget(ids);
    }

    fn is_scarce(&self) -> bool {
        self.files.is_scarce()
    }
}

/// A dead-letter log whose writes block until its gate is opened.
#[derive(Default)]
struct SlowLetters {
    gate: Gate,
    kept: Mutex<Vec<u64>>,
}

impl DeadLetters for SlowLetters {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        self.gate.pass();
        let time = refused.chunk.timestamps[refused.row];
        self.kept.lock().unwrap().push(time);
        Ok(1)
    }
}

/// A worker that runs in a background task.
struct Running {
    task: JoinHandle<Outcome>,
    request_shutdown: watch::Sender<bool>,
}

impl Running {
    fn start(world: &World, steps: Vec<Step>, memory: usize) -> Self {
        let (request_shutdown, shutdown) = watch::channel(false);
        let run = world.start(vec![steps], &[], memory, shutdown);
        let task = tokio::spawn(run);
        Self {
            task,
            request_shutdown,
        }
    }

    async fn stop(self) {
        self.request_shutdown.send_replace(true);
        assert_eq!(self.task.await.unwrap(), Outcome::ShutDown);
    }
}

/// Blocks the test's thread until `is_true` holds. An async timer would not work here, because it
/// cannot fire while the disk blocks the runtime's only worker thread.
fn until(description: &str, is_true: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_true() {
        assert!(started.elapsed() < TIMEOUT, "not in time: {description}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

const MIB: usize = 1 << 20;

/// Returns about `mib` MiB of rows at `time`, without a progress row that closes the timestamp.
fn large(time: u64, mib: usize) -> Vec<Step> {
    let text = "x".repeat(MIB / 64);
    let block = |block: usize| {
        let ids = (block * 64..(block + 1) * 64).map(|id| id as u64);
        Step::Rows(ids.map(|id| upsert(time, id, &text)).collect())
    };
    (0..mib).map(block).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_disk_that_takes_no_rows_stops_neither_reading_nor_commits() {
    let spill = SlowSpill::new();
    let world = World {
        spill: spill.clone(),
        ..World::new()
    };
    let mut steps = vec![snapshot()];
    steps.extend(large(150, 6));
    steps.extend([Step::Rows(vec![progress(200)]), Step::Quiet]);
    let running = Running::start(&world, steps, 4 * MIB);
    until("all is committed", || world.has_frontier("200"));
    assert_eq!(world.rows().len(), 6 * 64);
    assert_eq!(spill.written.load(Relaxed), 0);
    spill.writing.open();
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reading_continues_while_a_sink_waits_for_spilled_rows() {
    let spill = SlowSpill::new();
    spill.writing.open();
    let world = World {
        spill: spill.clone(),
        ..World::new()
    };
    let is_spilled = Arc::new(Notify::new());
    let mut steps = vec![snapshot()];
    steps.extend(large(150, 4));
    steps.extend([
        Step::When(is_spilled.clone()),
        Step::Rows(vec![progress(200)]),
        Step::Rows(vec![upsert(250, 1, "later"), progress(300)]),
        Step::Quiet,
    ]);
    let running = Running::start(&world, steps, 0);
    until("the rows are on disk", || {
        spill.written.load(Relaxed) >= 3 * 64
    });
    is_spilled.notify_one();
    until("the later row is read", || {
        world.progress.snapshot().read == 300
    });
    // The sink is still waiting to read the spilled rows of timestamp 150.
    assert!(!world.has_frontier("200") && !world.has_frontier("300"));
    spill.reading.open();
    until("all is committed", || world.has_frontier("300"));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_dead_letter_that_is_not_durable_yet_blocks_commits_but_not_reading() {
    let letters = Arc::new(SlowLetters::default());
    let world = World {
        dead_letters: letters.clone(),
        ..World::new()
    };
    let steps = vec![
        snapshot(),
        Step::Rows(vec![key_violation(150, 2), progress(200)]),
        Step::Rows(vec![upsert(250, 3, "later"), progress(300)]),
        Step::Quiet,
    ];
    let running = Running::start(&world, steps, MIB);
    until("the later row is read", || {
        world.progress.snapshot().read == 300
    });
    until("the snapshot is committed", || world.has_frontier("101"));
    assert!(letters.kept.lock().unwrap().is_empty());
    letters.gate.open();
    until("all is committed", || world.has_frontier("300"));
    assert_eq!(*letters.kept.lock().unwrap(), [150]);
    assert_eq!(world.rows(), pairs(&[(1, "one"), (3, "later")]));
    running.stop().await;
}

/// A slow spill store that records the worker's peak memory use.
struct PeakMemorySpill {
    files: SpillFiles,
    progress: Arc<Progress>,
    peak: AtomicU64,
}

impl SpillStore for PeakMemorySpill {
    fn write(&self, id: SegmentId, rows: &Chunk) -> io::Result<()> {
        std::thread::sleep(Duration::from_millis(10));
        let memory = self.progress.snapshot().memory;
        self.peak.fetch_max(memory, Relaxed);
        self.files.write(id, rows)
    }

    fn read(&self, id: SegmentId) -> io::Result<Chunk> {
        self.files.read(id)
    }

    fn forget(&self, ids: &[SegmentId]) {
        self.files.forget(ids);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_queued_for_a_slow_disk_stay_within_the_memory_limit() {
    let world = World::new();
    let spill = Arc::new(PeakMemorySpill {
        files: SpillFiles::open(std::env::temp_dir()).unwrap(),
        progress: world.progress.clone(),
        peak: AtomicU64::new(0),
    });
    let world = World {
        spill: spill.clone(),
        ..world
    };
    let mut steps = vec![snapshot()];
    steps.extend(large(150, 40));
    steps.extend([Step::Rows(vec![progress(200)]), Step::Quiet]);
    let running = Running::start(&world, steps, 4 * MIB);
    until("all is committed", || world.has_frontier("200"));
    let peak = spill.peak.load(Relaxed) as usize;
    // The limit is 4 MiB of buffer and 4 MiB queued for the disk, plus one chunk for each.
    assert!((6 * MIB..=10 * MIB).contains(&peak), "{peak}");
    running.stop().await;
}

/// Returns a test world and its spill store, which counts against `total`. Reads of spilled rows
/// block until the store's `reading` gate is opened.
fn sharing(total: &'static SpillTotal) -> (World, Arc<SlowSpill>) {
    let spill = SlowSpill::within(total);
    spill.writing.open();
    let world = World {
        spill: spill.clone(),
        ..World::new()
    };
    (world, spill)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stalled_sink_leaves_part_of_the_spill_total_to_the_others() {
    static TOTAL: SpillTotal = SpillTotal::new(32 * MIB as u64);
    let (stalled, stalled_disk) = sharing(&TOTAL);
    let mut steps = vec![snapshot()];
    for time in (150..190).step_by(2) {
        steps.extend(large(time, 2));
        steps.push(Step::Rows(vec![progress(time + 1)]));
    }
    steps.extend([Step::Rows(vec![progress(200)]), Step::Quiet]);
    let first = Running::start(&stalled, steps, 0);
    until("space is scarce", || stalled_disk.is_scarce());

    // The second sink must spill a whole timestamp before it can commit.
    let (healthy, disk) = sharing(&TOTAL);
    disk.reading.open();
    let mut steps = vec![snapshot()];
    steps.extend(large(150, 3));
    steps.extend([Step::Rows(vec![progress(200)]), Step::Quiet]);
    let second = Running::start(&healthy, steps, 0);
    until("the other sink commits", || healthy.has_frontier("200"));
    second.stop().await;
    assert!(stalled.progress.snapshot().read < 200);

    stalled_disk.reading.open();
    until("the first catches up", || stalled.has_frontier("200"));
    first.stop().await;
    until("all space is returned", || TOTAL.used() == 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_timestamp_above_the_spill_total_fails_without_a_commit() {
    static TOTAL: SpillTotal = SpillTotal::new(4 * MIB as u64);
    let (world, disk) = sharing(&TOTAL);
    disk.reading.open();
    let mut steps = vec![snapshot()];
    steps.extend(large(150, 12));
    steps.extend([Step::Rows(vec![progress(200)]), Step::Quiet]);
    let mut running = Running::start(&world, steps, 0);
    let outcome = (&mut running.task).await.unwrap();
    let Outcome::Failed(SessionError::Spill(message)) = outcome else {
        panic!("{outcome:?}");
    };
    assert!(message.contains("spill_total"), "{message}");
    assert!(!world.has_frontier("200"));
    drop((world, disk));
    until("all space is returned", || TOTAL.used() == 0);
}
