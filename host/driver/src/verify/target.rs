//! Reads the target, page by page.

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;

use mz_sink_core::session::SessionError;
use mz_sink_core::verify::Form;

use super::parts::Parts;
use super::retry::PageRetries;
use super::{Page, ReadBack, VerifyFailure, VerifyProgress};
use crate::disk::blocking;

/// Rows that are asked for at once.
const ROWS: u32 = 5000;

/// More rows than the view has by this factor, and this number beside, cannot be right.
const FAR_MORE: (u64, u64) = (4, 1_000_000);

/// Reads one page.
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

/// Counts the rows of a view.
pub(super) async fn count(sink: &mut impl ReadBack, view: u32) -> Result<u64, VerifyFailure> {
    let (mut begun, mut after, mut rows) = (HashSet::new(), None, 0);
    loop {
        let page = page(sink, view, after, ROWS).await?;
        rows += mz_sink_core::verify::count(&page.rows)?;
        let Some(next) = page.next else {
            return Ok(rows);
        };
        if !begun.insert(next.clone()) {
            return Err(VerifyFailure::Endless);
        }
        after = Some(next);
    }
}

/// Reads all pages of a view. Each is parsed on another thread while the next one is fetched.
pub(super) async fn read(
    sink: &mut impl ReadBack,
    view: u32,
    form: &Form,
    view_rows: u64,
    mut parts: Parts,
    progress: &VerifyProgress,
) -> Result<Parts, VerifyFailure> {
    // Where pages began. This also finds a sink that goes in circles.
    let mut begun = HashSet::new();
    let mut next_page = Some(page(sink, view, None, ROWS).await?);
    let earlier = progress.of_targets.load(Relaxed);
    while let Some(Page { rows, next }) = next_page.take() {
        let form = form.clone();
        let store = move || {
            let (mut count, mut stored) = (0, Ok(()));
            form.for_each_row(&rows, |row| {
                count += 1;
                if stored.is_ok() {
                    stored = parts.found(row);
                }
            })?;
            stored?;
            Ok::<_, VerifyFailure>((parts, count))
        };
        let stored = tokio::spawn(async move { blocking(store) });
        let is_repeat = next
            .as_ref()
            .is_some_and(|next| !begun.insert(next.clone()));
        if next.is_some() && !is_repeat {
            next_page = Some(page(sink, view, next, ROWS).await?);
        }
        let count;
        (parts, count) = stored.await.map_err(std::io::Error::other)??;
        let so_far = progress.add_target(count) - earlier;
        let (factor, beside) = FAR_MORE;
        let is_far_more = so_far > progress.of_views.load(Relaxed).max(view_rows) * factor + beside
            && begun.len() > 1000;
        if is_repeat || is_far_more {
            return Err(VerifyFailure::Endless);
        }
    }
    Ok(parts)
}
