//! Writes batches, and keeps track of the key patterns that the sink owns.

use mz_sink_guest::convergent::digest;
use mz_sink_guest::redis::Redis;
use mz_sink_guest::wording::report_rejected_null_keys;
use mz_sink_guest::{
    Batch, Context, Description, Diagnose, Error, Guarantee, Level, Log, Op, Result, Retire, Sink,
    StoredView,
};
use redis_fence::{Candidate, Claim, OUT_OF_MEMORY, Operation, Owner, Pattern, Store, Write};

use crate::expiry;
use crate::layout::{self, Layout, TOO_LARGE};
use crate::settings::{ExistingKeys, Settings};
use crate::sweep::{WrittenKeys, sweep};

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
        report_rejected_null_keys(&host, &context.views);
        let layouts = layout::layouts(&host, &settings, context.views)?;
        let mut rules = Vec::new();
        for layout in &layouts {
            rules.extend(layout.format.acl_rules().iter().copied().map(String::from));
            rules.extend(layout.expiry.acl_rules().map(String::from));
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
        let mut is_repeat = false;
        let mut result = self.store.attempt(|store| {
            if std::mem::replace(&mut is_repeat, true) {
                batch.rewind();
            }
            write_batch(store, &self.layouts, &self.settings, batch, expected, next)
        });
        if let Err(Error::Retryable(failure)) = &mut result
            && failure.code == OUT_OF_MEMORY
        {
            // Later deletes wait behind this batch, but a snapshot replaces it.
            *failure = failure.clone().advise(
                "to shrink the cache instead, remove rows from the view and run `mz-wasm-sink \
                 resnapshot`",
            );
        }
        result
    }
}

fn write_batch<H: Redis + Log>(
    store: &mut Store<H>,
    layouts: &[Layout],
    settings: &Settings,
    batch: &mut impl Batch,
    expected: Option<&str>,
    next: &str,
) -> Result {
    let info = batch.info();
    let (snapshots, continued): (Vec<_>, Vec<_>) = (0..)
        .zip(layouts)
        .partition(|(view, _)| info.snapshot_of.contains(view));
    let reloaded = Vec::from_iter(snapshots.into_iter().map(|(_, layout)| layout));
    let snapshots = Vec::from_iter(reloaded.iter().map(|layout| &layout.pattern));
    // Skip the claim for an operator's command. It must succeed even if another sink has taken
    // over, or this sink could never be retired.
    if info.rows == 0 && info.lower == info.upper && snapshots.is_empty() {
        let mut write = Write::begin(store, expected, next)?;
        write.detect_loss()?;
        return write.commit(next, None);
    }
    let patterns = Vec::from_iter(layouts.iter().map(|layout| layout.pattern.clone()));
    let current = Vec::from_iter(layouts.iter().map(Layout::stored));
    let mut owner = store.owner()?;
    for (_, layout) in &continued {
        check_score(&owner, layout)?;
    }
    // The keys of a removed view are deleted one write after its entry leaves the checkpoint. Until
    // then, a worker that still writes the view may win the checkpoint.
    let is_removed = |pattern: &Pattern| {
        let is_stored = |checkpoint| StoredView::find(checkpoint, &pattern.view).is_some();
        layouts
            .iter()
            .all(|layout| layout.view.name != pattern.view)
            && expected.is_some()
            && !is_stored(expected)
            && !is_stored(Some(next))
    };
    let is_replaced = |pattern: &Pattern| {
        is_removed(pattern) || snapshots.iter().any(|new| new.view == pattern.view)
    };
    let reshapes = !snapshots.is_empty() || owner.owned.iter().any(is_removed);

    let mut write = Write::begin(store, expected, next)?;
    let claim = Claim {
        patterns: &patterns,
        layouts: &current,
        snapshots: &snapshots,
        takes_over: settings.existing_keys == ExistingKeys::Replace,
        expiry: &expiry::rules(write.store, owner.expiry(), layouts, &snapshots)?,
    };
    let check =
        |store: &Store<H>, candidate: &Candidate<'_>| check_existing_keys(store, candidate, &claim);
    let is_recorded = current.iter().all(|layout| owner.has_recorded(layout));
    if reshapes || !is_recorded || !write.store.holds(&patterns, info.upper)? {
        write.claim(&claim, check)?;
        owner = write.store.owner()?;
    }
    let mut vacant = owner.vacant().to_vec();
    let mut stale = Vec::new();
    if reshapes {
        write.fence_all_slots()?;
        for pattern in owner.owned.iter().filter(|pattern| is_replaced(pattern)) {
            if !vacant.contains(pattern) && write.store.any_key(pattern, |_| true)? {
                stale.push(pattern.clone());
            }
        }
    }
    let seed = digest(next);
    let mut written = (!stale.is_empty()).then(|| WrittenKeys::new(&seed[..16], info.rows));
    write_rows(
        &mut write,
        batch,
        layouts,
        settings.max_row_bytes,
        written.as_mut(),
        |write, pattern| match vacant.iter().position(|vacant| vacant == pattern) {
            Some(at) => write.occupy(&vacant.swap_remove(at), &claim, check),
            None => Ok(()),
        },
    )?;
    if let Some(written) = &mut written {
        // Another view may have taken over keys of an earlier pattern.
        let is_continued = |key: &[u8]| {
            continued
                .iter()
                .any(|(_, layout)| layout.pattern.matches(key))
        };
        let recorded = owner.layouts(&current);
        loop {
            written.seal();
            sweep(&mut write, &stale, &recorded, &reloaded, |key, member| {
                written.keeps(key, member) || is_continued(key)
            })?;
            if !written.next_pass() {
                break;
            }
            collect_keys(batch, layouts, written)?;
        }
    }
    write.detect_loss()?;
    if reshapes {
        // The first row of a vacant pattern has changed the record.
        let mut owner = write.store.owner()?;
        owner.forget_replaced(is_replaced, &current);
        write.commit(next, Some(&owner))?;
    } else {
        write.commit(next, None)?;
    }
    for pattern in stale.iter().filter(|pattern| {
        layouts
            .iter()
            .all(|layout| layout.pattern.glob() != pattern.glob())
    }) {
        let fields = [("view", &*pattern.view), ("keys", &pattern.glob())];
        store.host.log(
            Level::Warn,
            "removed keys that no view uses any more",
            &fields,
        );
    }
    Ok(())
}

/// Fails if the stored members of a view have their scores from another column. The host's
/// `mz:stored-settings` cannot do this check, for the reason at [`expiry::rules`].
fn check_score(owner: &Owner, layout: &Layout) -> Result {
    if layout.format.set().is_none() || !owner.contradicts(&layout.stored()) {
        return Ok(());
    }
    let view = &layout.view.name;
    let message = format!("sink.views.{view}.score has changed since the view's sets were written");
    Err(Error::permanent("settings-changed", message).advise(
        "run `mz-wasm-sink resnapshot` to apply it to all members, or restore the previous setting",
    ))
}

/// Fails if a pattern matches keys that the sink has not written and may not replace. Otherwise returns whether
/// it matches no key at all.
fn check_existing_keys(
    store: &Store<impl Redis>,
    candidate: &Candidate<'_>,
    claim: &Claim<'_>,
) -> Result<bool> {
    let pattern = candidate.pattern;
    let mut is_vacant = true;
    let has_foreign_keys = store.any_key(pattern, |key| {
        is_vacant = false;
        !candidate.written.iter().any(|own| own.matches(key))
    })?;
    if !has_foreign_keys {
        return Ok(is_vacant);
    }
    let problem = format!(
        "Redis has keys like `{}` that this sink has not written",
        pattern.glob()
    );
    let advice = format!("choose another sink.views.{}.key", pattern.view);
    if candidate.is_new && claim.snapshots.contains(&pattern) && !claim.takes_over {
        // Without that rule, the sink cannot see whether the keys are another sink's.
        let rule = if candidate.has_hidden_peers {
            "add %R~mz-wasm-sink:* to the user's ACL and "
        } else {
            ""
        };
        let message = problem;
        Err(Error::permanent("keys-exist", message).advise(format!(
            "{advice}, or {rule}set sink.existing_keys = \"replace\" to overwrite and delete them"
        )))
    } else if candidate.has_hidden_peers {
        Err(candidate.unproven(&problem, &format!(", or {advice}")))
    } else {
        Ok(false)
    }
}

/// Calls `prepare` before each run of rows of one view.
fn write_rows<H: Redis>(
    write: &mut Write<H>,
    batch: &mut impl Batch,
    layouts: &[Layout],
    max_bytes: usize,
    mut written: Option<&mut WrittenKeys>,
    mut prepare: impl FnMut(&mut Write<H>, &Pattern) -> Result,
) -> Result {
    while let Some(chunk) = batch.next(PULL_BYTES)? {
        let layout = &layouts[chunk.view()];
        prepare(write, &layout.pattern)?;
        for row in 0..chunk.len() {
            let is_put = chunk.op(row) == Op::Put;
            let mut reject =
                |(category, message)| batch.reject(chunk.position(row), category, message);
            let address = match layout.address(&chunk, row) {
                Some(address) if address.bytes() <= max_bytes => address,
                _ if !is_put => continue,
                Some(_) => {
                    reject(TOO_LARGE)?;
                    continue;
                }
                None => {
                    batch.reject(
                        chunk.position(row),
                        "null-key",
                        &layout.null_key(&chunk, row),
                    )?;
                    continue;
                }
            };
            if let Some(written) = &mut written {
                written.insert(&address.key, address.member.as_deref());
            }
            let put = is_put.then(|| layout.action(&chunk, row, &address, max_bytes));
            let mut operation = Operation::new(address.key, layout.removal(address.member));
            // A rejected row is removed, so that readers get a miss and not its previous value.
            match put {
                Some(Ok(action)) if operation.key.len() + action.bytes() <= max_bytes => {
                    operation.action = action;
                    operation.expiry = layout.expiry.of_row(&layout.view, &chunk, row);
                }
                Some(Ok(_)) => reject(TOO_LARGE)?,
                Some(Err(rejection)) => reject(rejection)?,
                None => {}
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
        let layout = &layouts[chunk.view()];
        for address in (0..chunk.len()).filter_map(|row| layout.address(&chunk, row)) {
            written.insert(&address.key, address.member.as_deref());
        }
    }
    Ok(())
}

impl<H: Redis + Log> Diagnose for RedisSink<H> {
    fn diagnose(&mut self) -> Result<Vec<String>> {
        let patterns = Vec::from_iter(self.layouts.iter().map(|layout| layout.pattern.clone()));
        let claim = Claim {
            patterns: &patterns,
            layouts: &[],
            snapshots: &Vec::from_iter(&patterns),
            takes_over: self.settings.existing_keys == ExistingKeys::Replace,
            expiry: &Default::default(),
        };
        self.store.check_claim(&claim, |store, candidate| {
            check_existing_keys(store, candidate, &claim)
        })?;
        Ok(Vec::new())
    }
}

impl<H: Redis + Log> Retire for RedisSink<H> {
    fn belongings(&mut self) -> Result<Vec<String>> {
        let (owner, foreign) = self.store.removable(false)?;
        let describe = |pattern: &Pattern| {
            let is_shared = foreign.iter().any(|other| !other.is_disjoint(pattern));
            let exception = if is_shared {
                ", except those of another sink"
            } else {
                ""
            };
            format!("keys {}{exception}", pattern.glob())
        };
        Ok(owner.owned.iter().map(describe).collect())
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result {
        let current = Vec::from_iter(self.layouts.iter().map(Layout::stored));
        self.store.attempt(|store| {
            if !keep_data {
                let (owner, foreign) = store.removable(true)?;
                let mut write = Write::begin(store, Some(expected), expected)?;
                sweep(
                    &mut write,
                    &owner.owned,
                    &owner.layouts(&current),
                    &[],
                    |key, _| foreign.iter().any(|other| other.matches(key)),
                )?;
                write.confirm()?;
            }
            store.retire(expected)
        })
    }
}
