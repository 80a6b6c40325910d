//! Detects views that a sink writes to the same collection in its target. In such a collection, one
//! view's rows look like extra rows of the other views.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher;

use foldhash::quality::RandomState;
use mz_sink_compare::Form;
use mz_sink_core::session::SessionConfig;
use mz_sink_core::typed::ValueForm;
use mz_sink_replay::PackedKeys;

use super::VerifyFailure;
use super::target::for_each_page;
use crate::open::open;
use crate::sink::ReadBack;
use crate::source::Source;
use crate::writer::Writer;

/// Returns the names of the views that overlap with another view. A view overlaps if the sink also
/// lists one of its `extra` rows under another view.
///
/// # Errors
/// Returns an error if the target cannot be read.
pub async fn overlapping_views(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    extra: &PackedKeys,
) -> Result<BTreeSet<String>, VerifyFailure> {
    let found = async {
        let opened = open(source, &mut Writer::new(sink, None), config).await?;
        let opened = opened.ok_or(VerifyFailure::NothingCommitted)?;
        let mut overlapping = BTreeSet::new();
        let hasher = RandomState::default();
        for (view, index) in opened.views.iter().zip(0..) {
            let form =
                Form::with_values(view, config.envelope, ValueForm::of(&opened.found), "[]")?;
            let entries = extra.iter().filter(|entry| entry.view == view.name);
            let keys: HashSet<_> = entries
                .filter_map(|entry| form.key_of(entry.text.as_ref()?))
                .collect();
            if keys.is_empty() {
                continue;
            }
            let mut listings = Vec::new();
            for listed in 0..opened.views.len() as u32 {
                let mut rows = HashSet::new();
                for_each_page(sink, listed, |page| {
                    form.for_each_row(page, |row| {
                        rows.extend(keys.contains(&row.key).then(|| hasher.hash_one(row)))
                    })
                })
                .await?;
                listings.push(rows);
            }
            let own = listings.swap_remove(index);
            if listings.iter().any(|other| !other.is_disjoint(&own)) {
                overlapping.insert(view.name.clone());
            }
        }
        Ok(overlapping)
    };
    let found = found.await;
    sink.close().await;
    source.disconnect().await;
    found
}
