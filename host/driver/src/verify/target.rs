//! Reads the target, page by page.
//!
//! With PostgreSQL, the server's query and the sink's conversion to JSON cannot overlap, and limit
//! the speed. Column arrays, joined rows, more memory and allocator tuning each gain less than a tenth.

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;

use mz_sink_compare::{Form, PageError};
use mz_sink_core::session::SessionError;

use super::columns::ListedColumns;
use super::parts::Parts;
use super::retry::PageRetries;
use super::{FIRST_ROWS, Job, Page, ReadBack, VerifyFailure};
use crate::disk::blocking;

/// The number of rows requested per page, unless they are wide.
const ROWS: u32 = 5000;

/// A page may take this fraction of a comparison's memory, because the sink and the host each hold
/// several copies of it.
const PAGES_IN_MEMORY: usize = 8;

/// Returns how many rows like those of the `first` page to request at a time. The number stays the same
/// during a read, because a sink's token may be a page number.
pub(super) fn page_size(first: &Page, memory: usize) -> Result<u32, PageError> {
    let rows = mz_sink_compare::count(&first.rows)?.max(1) as usize;
    let fitting = memory / PAGES_IN_MEMORY / first.rows.len().div_ceil(rows).max(1);
    Ok(fitting.clamp(FIRST_ROWS as usize, ROWS as usize) as u32)
}

/// The `(factor, slack)` that detects endless pagination. A read fails once the target has returned
/// more than `factor * view rows + slack` rows.
const MAX_EXCESS: (u64, u64) = (4, 1_000_000);

/// Reads one page of the target, and retries transient errors.
pub(super) async fn page(
    sink: &mut impl ReadBack,
    view: u32,
    after: Option<Vec<u8>>,
    max: u32,
) -> Result<Page, VerifyFailure> {
    let mut retries = PageRetries::default();
    let page = loop {
        match sink.rows(view, after.clone(), max).await {
            Err(error) if retries.allows(&error).await => {}
            page => break page,
        }
    };
    let page = page.map_err(|error| SessionError::of_sink("read-back", error))?;
    page.ok_or(VerifyFailure::NotReadable)
}

/// Calls `each` with every page that the target has for `view`.
pub(super) async fn for_each_page(
    sink: &mut impl ReadBack,
    view: u32,
    mut each: impl FnMut(&str) -> Result<(), PageError>,
) -> Result<(), VerifyFailure> {
    let mut seen_tokens = HashSet::new();
    let mut after = None;
    loop {
        let page = page(sink, view, after, ROWS).await?;
        each(&page.rows)?;
        let Some(next) = page.next else {
            return Ok(());
        };
        if !seen_tokens.insert(next.clone()) {
            return Err(VerifyFailure::Endless);
        }
        after = Some(next);
    }
}

/// Reads all pages of a view. Each is parsed on another thread while the next one is fetched.
pub(super) async fn read(
    sink: &mut impl ReadBack,
    job: &Job<'_>,
    form: &Form,
    (view_rows, page_size): (u64, u32),
    (mut parts, mut columns): (Parts, ListedColumns),
) -> Result<(Parts, ListedColumns), VerifyFailure> {
    let view = job.index as u32;
    let limits = job.limits;
    let progress = job.progress;
    // The page tokens seen so far. A repeated token means that the pagination would never end.
    let mut seen_tokens = HashSet::new();
    let mut next_page = Some(page(sink, view, None, page_size).await?);
    let earlier = progress.of_targets.load(Relaxed);
    // Apply a size limit to a shared target, which can be much larger than the view.
    let max_bytes = if limits.shares_target {
        limits.max_view_bytes
    } else {
        None
    };
    let mut bytes = 0;
    while let Some(Page { rows, next }) = next_page.take() {
        bytes += rows.len() as u64;
        if max_bytes.is_some_and(|max| bytes / MAX_EXCESS.0 > max) {
            return Err(VerifyFailure::TooLarge);
        }
        let form = form.clone();
        let store = move || {
            let mut count = 0_u64;
            let mut stored = Ok(());
            form.for_each_row_with_members(&rows, |row, has_member| {
                count += 1;
                if stored.is_ok() {
                    stored = parts.found(row).and_then(|()| columns.add(row, has_member));
                }
            })?;
            stored?;
            Ok::<_, VerifyFailure>((parts, columns, count))
        };
        let stored = tokio::spawn(async move { blocking(store) });
        let is_repeat = next
            .as_ref()
            .is_some_and(|next| !seen_tokens.insert(next.clone()));
        if next.is_some() && !is_repeat {
            next_page = Some(page(sink, view, next, page_size).await?);
        }
        let count;
        (parts, columns, count) = stored.await.map_err(std::io::Error::other)??;
        let so_far = progress.of_targets.fetch_add(count, Relaxed) + count - earlier;
        let (factor, slack) = MAX_EXCESS;
        let is_excessive = so_far > progress.of_views.load(Relaxed).max(view_rows) * factor + slack
            && seen_tokens.len() > 1000;
        if is_repeat || (is_excessive && !limits.shares_target) {
            return Err(VerifyFailure::Endless);
        }
    }
    Ok((parts, columns))
}
