//! Writes batches, and keeps track of the key patterns that the sink owns.

use mz_sink_guest::convergent::digest;
use mz_sink_guest::redis::Redis;
use mz_sink_guest::{
    Batch, Context, Description, Error, Guarantee, Level, Log, Op, Result, Retire, Sink, StoredView,
};
use redis_fence::{Action, Claim, Operation, Pattern, Store, Write};

use crate::layout::{self, Format, Layout, TOO_LARGE};
use crate::settings::{ExistingKeys, RowFormat, Settings};
use crate::sweep::{WrittenKeys, any_key, sweep};

const PULL_BYTES: u32 = 1 << 20;

/// The Redis sink.
pub struct RedisSink<H> {
    pub(crate) store: Store<H>,
    pub(crate) layouts: Vec<Layout>,
    settings: Settings,
}

impl<H: Redis + Log> Sink for RedisSink<H> {
    type Host = H;
    type Config = Settings;

    fn describe() -> Description {
        Description::keyed("redis", env!("CARGO_PKG_VERSION"), Guarantee::Convergent)
    }

    fn open(host: H, context: Context<Settings>) -> Result<(Self, Option<String>)> {
        let settings = context.config;
        let layouts = layout::layouts(&settings, context.views)?;
        let mut rules = Vec::new();
        for layout in &layouts {
            let is_hash = layout.format == Format::Row(RowFormat::Hash);
            rules.extend(
                if is_hash {
                    ["+hset", "+hgetall"]
                } else {
                    ["+mset", "+get"]
                }
                .map(String::from),
            );
            rules.push(layout.pattern.acl_rule());
        }
        let mut store = Store::open(host, settings.connection.clone(), &context.sink_id, rules)?;
        let checkpoint = store.checkpoint()?;
        Ok((
            Self {
                store,
                layouts,
                settings,
            },
            checkpoint,
        ))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        self.store.checkpoint()
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        let info = batch.info();
        let (snapshots, continued): (Vec<_>, Vec<_>) = (0..)
            .zip(&self.layouts)
            .partition(|(view, _)| info.snapshot_of.contains(view));
        let snapshots: Vec<_> = snapshots
            .into_iter()
            .map(|(_, layout)| &layout.pattern)
            .collect();
        // An operator's command must succeed even if another sink has taken over, or this one could not be retired.
        if info.rows == 0 && info.lower == info.upper && snapshots.is_empty() {
            let mut write = Write::begin(&mut self.store, expected, next)?;
            write.detect_loss()?;
            return write.commit(next, None);
        }
        let patterns = Vec::from_iter(self.layouts.iter().map(|layout| layout.pattern.clone()));
        let mut owned = self.store.owner()?.owned;
        // The keys of a removed view go one write after its entry in the checkpoint. Until then, a worker that
        // still writes it may win.
        let is_removed = |pattern: &Pattern| {
            let is_stored = |checkpoint| StoredView::find(checkpoint, &pattern.view).is_some();
            self.layouts
                .iter()
                .all(|layout| layout.view.name != pattern.view)
                && expected.is_some()
                && !is_stored(expected)
                && !is_stored(Some(next))
        };
        let is_replaced = |pattern: &Pattern| {
            is_removed(pattern) || snapshots.iter().any(|new| new.view == pattern.view)
        };
        let reshapes = !snapshots.is_empty() || owned.iter().any(is_removed);

        let mut write = Write::begin(&mut self.store, expected, next)?;
        if reshapes || !write.store.holds(&patterns)? {
            let claim = Claim {
                patterns: &patterns,
                snapshots: &snapshots,
                takes_over: self.settings.existing_keys == ExistingKeys::Replace,
            };
            write.claim(&claim, |store, pattern, owned| {
                if claim.takes_over || !snapshots.contains(&pattern) {
                    return Ok(());
                }
                refuse_existing_keys(store, pattern, owned)
            })?;
            owned = write.store.owner()?.owned;
        }
        let mut stale = Vec::new();
        if reshapes {
            write.fence_all_slots()?;
            for pattern in owned.iter().filter(|pattern| is_replaced(pattern)) {
                if any_key(write.store, pattern, |_| true)? {
                    stale.push(pattern.clone());
                }
            }
        }
        let seed = digest(next);
        let mut written = (!stale.is_empty()).then(|| WrittenKeys::new(&seed[..16], info.rows));
        write_rows(
            &mut write,
            batch,
            &self.layouts,
            self.settings.max_row_bytes,
            written.as_mut(),
        )?;
        if let Some(written) = &mut written {
            // Another view may have taken over keys of an earlier pattern.
            let is_continued = |key: &[u8]| {
                continued
                    .iter()
                    .any(|(_, layout)| layout.pattern.matches(key))
            };
            loop {
                written.seal();
                sweep(&mut write, &stale, |key| {
                    written.keeps(key) || is_continued(key)
                })?;
                if !written.next_pass() {
                    break;
                }
                collect_keys(batch, &self.layouts, written)?;
            }
        }
        owned.retain(|pattern| !is_replaced(pattern) || snapshots.contains(&pattern));
        write.detect_loss()?;
        write.commit(next, reshapes.then_some(&owned))?;
        for pattern in stale.iter().filter(|pattern| {
            self.layouts
                .iter()
                .all(|layout| layout.pattern.glob() != pattern.glob())
        }) {
            let fields = [("view", &*pattern.view), ("keys", &pattern.glob())];
            self.store.host.log(
                Level::Warn,
                "removed keys that no view uses any more",
                &fields,
            );
        }
        Ok(())
    }
}

/// Fails if a new pattern matches keys that the sink has not written.
fn refuse_existing_keys(store: &Store<impl Redis>, pattern: &Pattern, owned: &[Pattern]) -> Result {
    if !any_key(store, pattern, |key| {
        !owned.iter().any(|own| own.matches(key))
    })? {
        return Ok(());
    }
    let (view, glob) = (&pattern.view, pattern.glob());
    Err(Error::permanent(
        "keys-exist",
        format!(
            "Redis has keys like `{glob}` that this sink has not written; choose another sink.views.{view}.key, or set \
             sink.existing_keys = \"replace\" to overwrite and delete them"
        ),
    ))
}

fn write_rows(
    write: &mut Write<impl Redis>,
    batch: &mut impl Batch,
    layouts: &[Layout],
    max_bytes: usize,
    mut written: Option<&mut WrittenKeys>,
) -> Result {
    while let Some(chunk) = batch.next(PULL_BYTES)? {
        let layout = &layouts[chunk.view()];
        for row in 0..chunk.len() {
            let is_put = chunk.op(row) == Op::Put;
            let mut reject =
                |(category, message)| batch.reject(chunk.position(row), category, message);
            let key = match layout.key(&chunk, row) {
                Some(key) if key.len() <= max_bytes => key,
                _ if !is_put => continue,
                key => {
                    reject(key.map_or(("null-key", "a key column is NULL"), |_| TOO_LARGE))?;
                    continue;
                }
            };
            if let Some(written) = &mut written {
                written.insert(&key);
            }
            let mut operation = Operation {
                key,
                action: Action::Delete,
            };
            if is_put {
                // A rejected row is deleted, so that readers get a miss and not its previous value.
                match layout.action(&chunk, row, max_bytes) {
                    Ok(action) => operation.action = action,
                    Err(rejection) => reject(rejection)?,
                }
                if operation.bytes() > max_bytes {
                    reject(TOO_LARGE)?;
                    operation.action = Action::Delete;
                }
            }
            write.push(operation)?;
        }
    }
    Ok(())
}

/// Reads the batch again for a further pass of the sweep.
fn collect_keys(batch: &mut impl Batch, layouts: &[Layout], written: &mut WrittenKeys) -> Result {
    batch.rewind();
    while let Some(chunk) = batch.next(PULL_BYTES)? {
        for key in (0..chunk.len()).filter_map(|row| layouts[chunk.view()].key(&chunk, row)) {
            written.insert(&key);
        }
    }
    Ok(())
}

impl<H: Redis + Log> Retire for RedisSink<H> {
    fn belongings(&mut self) -> Result<Vec<String>> {
        let (owned, foreign) = self.store.removable(false)?;
        let describe = |pattern: &Pattern| {
            let is_shared = foreign.iter().any(|other| !other.is_disjoint(pattern));
            let exception = if is_shared {
                ", except those of another sink"
            } else {
                ""
            };
            format!("keys {}{exception}", pattern.glob())
        };
        Ok(owned.iter().map(describe).collect())
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result {
        if !keep_data {
            let (owned, foreign) = self.store.removable(true)?;
            let mut write = Write::begin(&mut self.store, Some(expected), expected)?;
            sweep(&mut write, &owned, |key| {
                foreign.iter().any(|other| other.matches(key))
            })?;
            write.confirm()?;
        }
        self.store.retire(expected)
    }
}
