//! Writes batches, and keeps track of the key patterns that the sink owns.

use mz_sink_guest::convergent::digest;
use mz_sink_guest::redis::Redis;
use mz_sink_guest::{
    Batch, Context, Description, Error, Guarantee, Level, Log, Op, Result, Retire, Sink, StoredView,
};
use redis_fence::{Action, Operation, Store, Write};

use crate::layout::{self, Format, Layout, TOO_LARGE};
use crate::pattern::Pattern;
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
        let mut rules = vec!["+scan".to_owned()];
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
        let mut owned = owned(&self.store)?;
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
        let mut stale = Vec::new();
        if reshapes {
            write.fence_all_slots()?;
            claim(
                &mut write,
                &mut owned,
                &snapshots,
                self.settings.existing_keys,
            )?;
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
        write.commit(
            next,
            reshapes
                .then(|| serde_json::to_string(&owned))
                .transpose()?
                .as_deref(),
        )?;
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

/// The patterns under which the sink may have written keys.
fn owned<H>(store: &Store<H>) -> Result<Vec<Pattern>> {
    Ok(serde_json::from_str(
        store.owned.as_deref().unwrap_or("[]"),
    )?)
}

/// Records the patterns before their first key is written.
fn claim(
    write: &mut Write<impl Redis>,
    owned: &mut Vec<Pattern>,
    wanted: &[&Pattern],
    existing: ExistingKeys,
) -> Result {
    if write.store.owned.is_none() {
        for copy in write.store.copies_of_owned()? {
            for pattern in serde_json::from_str::<Vec<Pattern>>(&copy)? {
                if !owned.contains(&pattern) {
                    owned.push(pattern);
                }
            }
        }
    }
    let new: Vec<_> = wanted
        .iter()
        .copied()
        .filter(|pattern| !owned.contains(pattern))
        .collect();
    for pattern in &new {
        if existing == ExistingKeys::Refuse
            && any_key(write.store, pattern, |key| {
                !owned.iter().any(|own| own.matches(key))
            })?
        {
            // They may be those of a successor.
            write.check_fence()?;
            let (view, glob) = (&pattern.view, pattern.glob());
            return Err(Error::permanent(
                "keys-exist",
                format!(
                    "Redis has keys like `{glob}` that this sink has not written; choose another sink.views.{view}.key, or set \
                     sink.existing_keys = \"replace\" to overwrite and delete them"
                ),
            ));
        }
    }
    owned.extend(new.into_iter().cloned());
    write.claim_keys(&serde_json::to_string(owned)?)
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
        Ok(owned(&self.store)?
            .iter()
            .map(|pattern| format!("keys {}", pattern.glob()))
            .collect())
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result {
        if !keep_data {
            let owned = owned(&self.store)?;
            let mut write = Write::begin(&mut self.store, Some(expected), expected)?;
            sweep(&mut write, &owned, |_| false)?;
            write.flush()?;
        }
        self.store.retire(expected)
    }
}
