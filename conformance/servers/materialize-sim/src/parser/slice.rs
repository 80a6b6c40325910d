//! Parses the queries of [`crate::slice`].

use super::Parser;
use crate::slice::Slice;
use crate::statement::{Relation, Statement};

impl Parser<'_> {
    /// Runs `parse`, and backtracks if it does not match.
    pub(super) fn attempt<T>(&mut self, parse: fn(&mut Self) -> Option<T>) -> Option<T> {
        let at = self.at;
        let parsed = parse(self);
        if parsed.is_none() {
            self.at = at;
        }
        parsed
    }

    /// Consumes these words and symbols, which are separated by spaces.
    pub(super) fn phrase(&mut self, phrase: &str) -> Option<()> {
        phrase
            .split(' ')
            .all(|token| self.word(token) || self.symbol(token))
            .then_some(())
    }

    pub(super) fn size(&mut self) -> Option<Statement> {
        self.phrase("select count ( * ) , sum ( mz_row_size (")?;
        let alias = self.identifier().ok()?;
        self.phrase(". * ) ) from")?;
        let from = self.relation().ok()?;
        self.phrase(&alias)?;
        let as_of = self
            .word("as of")
            .then(|| self.timestamp())
            .transpose()
            .ok()?;
        Some(Statement::Size { from, as_of })
    }

    pub(super) fn slice(&mut self) -> Option<(Relation, Slice<String>)> {
        self.phrase("( select *")?;
        let (mut output, mut output_columns) = (None, None);
        if self.symbol(",") {
            let (columns, modulus) = self.hash_modulo()?;
            self.phrase("as")?;
            output = Some((modulus, self.identifier().ok()?));
            output_columns = Some(columns);
        }
        self.phrase("from")?;
        let from = self.relation().ok()?;
        self.phrase("where")?;
        let slice = self.slice_condition()?;
        self.phrase(")")?;
        let has_one_hash = output_columns.is_none_or(|other| other == slice.columns);
        has_one_hash.then_some((from, Slice { output, ..slice }))
    }

    pub(super) fn slice_condition(&mut self) -> Option<Slice<String>> {
        let (columns, modulus) = self.hash_modulo()?;
        self.phrase("=")?;
        Some(Slice {
            columns,
            modulus,
            index: self.uint4()?,
            output: None,
        })
    }

    fn hash_modulo(&mut self) -> Option<(Vec<String>, u32)> {
        self.phrase("crc32 ( row (")?;
        let columns = self.list(Self::identifier).ok()?;
        self.phrase(":: text ) %")?;
        Some((columns, self.uint4().filter(|modulus| *modulus > 0)?))
    }

    fn uint4(&mut self) -> Option<u32> {
        let number = self.next()?.text.parse().ok()?;
        self.phrase(":: uint4").map(|()| number)
    }
}
