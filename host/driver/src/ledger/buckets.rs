//! Supports a resync that splits a view's keys into buckets, compares a checksum per bucket with
//! Materialize, and reads only the buckets that differ.

use mz_sink_core::ledger::{
    BucketCodec, BucketSums, Layout, Selection, Sum, SumRequest, Table, Version,
};
use mz_sink_core::spelling::Spelling;
use mz_sink_core::types::Frontier;

use super::compare::ViewRows;
use super::scan::Scan;
use super::{Error, Ledger};

const CHANGED: Error = Error::Outdated("the ledger has changed since its digests were compared");

impl Ledger {
    /// Computes the per-bucket checksums of a view's ledger entries. On failure, returns the reason
    /// why the ledger cannot be compared with Materialize by checksum.
    pub(crate) async fn sums(&mut self, request: &SumRequest) -> Result<BucketSums, Error> {
        self.log.peek().await?;
        let view = &request.view;
        let seed = self.log.manifest.seed;
        let layout = Layout::of(view, self.envelope);
        let runs = match self.log.manifest.tables.get(&view.name) {
            Some(table) if table.layouts().eq([&layout]) => table.runs.clone(),
            Some(table)
                if table.earlier.is_empty() && table.layout.with_digests_of(&layout) == layout =>
            {
                return Err(Error::Outdated("its ledger is from an earlier release"));
            }
            _ => {
                return Err(Error::Outdated(
                    "its columns differ from those in the ledger",
                ));
            }
        };
        let mut codec = BucketCodec::new(view, &layout, seed, request.buckets);
        let mut sums = BucketSums::new(layout.salt(seed), request.buckets);
        let respeller = if self.compares_keys_by_meaning() {
            layout.respeller(view)
        } else {
            None
        };
        let mut scan = Scan::open(&mut self.log, &runs, None).await?;
        while scan.advance(&mut self.log).await? {
            // Fail if the key is stored in an old text form. An upgraded Materialize may print the
            // key differently, which would put it in another bucket.
            if let Some(respeller) = &respeller
                && respeller.spelling(&scan.key)? == Some(Spelling::Old)
            {
                return Err(Error::Outdated("some of its keys have two spellings"));
            }
            let (bucket, sum) = codec.sum(&scan.key, &scan.versions, request.committed)?;
            sums.buckets[bucket] += sum;
        }
        Ok(sums)
    }
}

impl ViewRows<'_> {
    /// Stages a table with only the entries of `table` that are in the selected buckets. Fails if
    /// the combined checksum of the unselected buckets no longer matches Materialize's checksum,
    /// `selection.rest`.
    pub(super) async fn select(
        &mut self,
        table: &Table,
        selection: &Selection,
        committed: Frontier,
    ) -> Result<Table, Error> {
        if !table.layouts().eq([&self.layout]) {
            return Err(CHANGED);
        }
        let seed = self.log.manifest.seed;
        let mut codec = BucketCodec::new(self.view, &self.layout, seed, selection.buckets());
        let mut rest = Sum::default();
        let is_selected = |key: &[u8], versions: &mut [Version]| {
            let (bucket, sum) = codec.sum(key, versions, committed)?;
            let is_selected = selection.contains(bucket);
            if !is_selected {
                rest += sum;
            }
            Ok(is_selected)
        };
        let selected = self.log.merge(&table.runs, None, is_selected).await?;
        if rest != selection.rest {
            return Err(CHANGED);
        }
        Ok(Table::new(self.layout.clone(), vec![selected]))
    }
}
