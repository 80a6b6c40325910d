//! Changes tables continuously while a test runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mz_sink_core::server_error::ErrorKind;
use mz_sink_source::Session;
use tokio::sync::{RwLock, RwLockWriteGuard};

use crate::{Random, World};

/// Controls the changes of several tables together.
#[derive(Default)]
pub struct Traffic {
    stop: AtomicBool,
    /// Every change holds this lock. Whoever locks it exclusively stops all changes.
    gate: RwLock<()>,
}

impl Traffic {
    /// Ends the changes.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Stops all changes until the returned value is dropped.
    pub async fn quiet(&self) -> RwLockWriteGuard<'_, ()> {
        self.gate.write().await
    }
}

/// Changes a table `(k int, v text)` until it is stopped, and returns the number of changes. An
/// INSERT has many rows. Keys stay unique.
///
/// # Errors
/// When Materialize rejects a change.
pub async fn change(
    world: Arc<World>,
    table: String,
    mut random: Random,
    traffic: Arc<Traffic>,
) -> anyhow::Result<u64> {
    let mut session = world.session().await?;
    let mut next = 0;
    let mut changes = 0;
    while !traffic.stop.load(Ordering::Relaxed) {
        let open = traffic.gate.read().await;
        // This changes an existing key, so that keys stay unique.
        let old = random.below(next.max(1));
        let v = random.below(1_000_000);
        let sql = match random.below(6) {
            0 => format!("UPDATE {table} SET v = 'u{v}' WHERE k = {old}"),
            1 => format!("UPDATE {table} SET v = 'all{v}'"),
            2 => format!("DELETE FROM {table} WHERE k = {old}"),
            3 if random.below(10) == 0 => format!("DELETE FROM {table}"),
            4 if next > 0 => {
                // Deletes a key, and inserts it again below.
                let delete = format!("DELETE FROM {table} WHERE k = {old}");
                if !run(&world, &mut session, &delete).await? {
                    // The row may still exist, and must not be inserted twice.
                    continue;
                }
                format!("INSERT INTO {table} VALUES ({old}, 'again{v}')")
            }
            _ => {
                let keys = next..next + 1 + random.below(40);
                next = keys.end;
                let rows: Vec<_> = keys.map(|k| format!("({k}, 'i{v}')")).collect();
                format!("INSERT INTO {table} VALUES {}", rows.join(", "))
            }
        };
        let begun = Instant::now();
        run(&world, &mut session, &sql).await?;
        changes += 1;
        drop(open);
        // On a busy machine, a worker needs more time for the changes, too.
        let pause = Duration::from_millis(15).max(4 * begun.elapsed());
        tokio::time::sleep(pause).await;
    }
    Ok(changes)
}

/// Runs a statement. Returns `false` if the connection was lost, so that nobody knows whether the
/// statement was executed.
async fn run(world: &World, session: &mut Session, sql: &str) -> anyhow::Result<bool> {
    if let Err(error) = session.query(sql).await {
        if error.kind != ErrorKind::Connection {
            return Err(error.into());
        }
        *session = world.session().await?;
        return Ok(false);
    }
    Ok(true)
}
