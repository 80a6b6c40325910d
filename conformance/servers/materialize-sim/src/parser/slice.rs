//! Parses the queries of [`crate::slice`] and [`crate::digests`].

use super::{Parsed, Parser};
use crate::digests::{Bitmap, HashOutput, HashQuery};
use crate::slice::Slice;
use crate::statement::{Relation, Statement, ViewQuery};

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
        self.phrase("select count ( * ) , sum (")?;
        let alias = self.row_size()?;
        self.phrase(") from")?;
        let from = self.relation().ok()?;
        self.phrase(&alias)?;
        let as_of = self.read_time().ok()?;
        Some(Statement::Size { from, as_of })
    }

    /// Returns the alias.
    fn row_size(&mut self) -> Option<String> {
        self.phrase("mz_row_size (")?;
        let alias = self.identifier().ok()?;
        self.phrase(". * )").map(|()| alias)
    }

    fn read_time(&mut self) -> Parsed<Option<u64>> {
        self.word("as of").then(|| self.timestamp()).transpose()
    }

    pub(super) fn sums(&mut self) -> Option<Statement> {
        self.phrase("select")?;
        let (key, modulus) = self.bucket()?;
        self.phrase(", count ( * ) , sum ( seahash (")?;
        let salt = self.string().ok()?;
        self.phrase("|| row (")?;
        let columns = self.list(Self::identifier).ok()?;
        self.phrase(":: text ) ) from")?;
        let from = self.relation().ok()?;
        self.phrase("group by")?;
        self.integer().ok().filter(|number| *number == 1)?;
        let output = HashOutput::Sums { salt, columns };
        let as_of = self.read_time().ok()?;
        Some(Statement::Hash(HashQuery {
            from,
            key,
            modulus,
            output,
            as_of,
        }))
    }

    pub(super) fn sample(&mut self) -> Option<Statement> {
        self.phrase("select")?;
        let column = self.identifier().ok()?;
        let by_size = self.symbol(",");
        let alias = if by_size {
            Some(self.row_size()?)
        } else {
            None
        };
        self.phrase("from")?;
        let from = self.relation().ok()?;
        alias.iter().try_for_each(|alias| self.phrase(alias))?;
        self.phrase("where")?;
        let (key, modulus) = self.seahash_modulo()?;
        let is_known = if by_size {
            self.symbol("<") && self.row_size() == alias
        } else {
            self.symbol("=") && self.integer().ok()? == 0
        };
        self.phrase("order by")?;
        self.identifier()
            .ok()
            .filter(|name| is_known && *name == column)?;
        let output = HashOutput::Sample { column, by_size };
        let as_of = self.read_time().ok()?;
        Some(Statement::Hash(HashQuery {
            from,
            key,
            modulus,
            output,
            as_of,
        }))
    }

    pub(super) fn bucket_rows(&mut self) -> Option<Statement> {
        self.phrase("select * from")?;
        let from = self.relation().ok()?;
        self.phrase("where")?;
        let bitmap = self.bitmap()?;
        let as_of = self.read_time().ok()?;
        Some(Statement::Hash(HashQuery {
            from,
            key: bitmap.columns.clone(),
            modulus: bitmap.modulus,
            output: HashOutput::Rows(bitmap),
            as_of,
        }))
    }

    fn seahash_modulo(&mut self) -> Option<(Vec<String>, u64)> {
        self.phrase("seahash ( row (")?;
        let columns = self.list(Self::identifier).ok()?;
        self.phrase(":: text ) %")?;
        Some((
            columns,
            self.next()?
                .text
                .parse()
                .ok()
                .filter(|number| *number > 0)?,
        ))
    }

    fn bucket(&mut self) -> Option<(Vec<String>, u64)> {
        self.phrase("(")?;
        let bucket = self.seahash_modulo()?;
        self.phrase(") :: int").map(|()| bucket)
    }

    fn bitmap(&mut self) -> Option<Bitmap<String>> {
        self.phrase("get_bit (")?;
        let literal = self.string().ok()?;
        let hex = literal.strip_prefix("\\x")?;
        let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        let bits = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
        self.phrase(":: bytea ,")?;
        let (columns, modulus) = self.bucket()?;
        self.phrase(") =")?;
        (self.integer().ok()? == 1).then_some(Bitmap {
            bits,
            columns,
            modulus,
        })
    }

    /// A hash, a bitmap or both, and then any other conditions.
    pub(super) fn slice(&mut self) -> Option<(Relation, Slice<String>)> {
        self.phrase("( select *")?;
        let mut output = None;
        let mut output_columns = None;
        if self.symbol(",") {
            let (columns, modulus) = self.hash_modulo()?;
            self.phrase("as")?;
            output = Some((modulus, self.identifier().ok()?));
            output_columns = Some(columns);
        }
        self.phrase("from")?;
        let mut from = self.relation().ok()?;
        self.phrase("where")?;
        let slice = match self.attempt(Self::slice_condition) {
            Some(slice) => Slice {
                bitmap: self.attempt(|parser| parser.phrase("and").and_then(|()| parser.bitmap())),
                ..slice
            },
            None => Slice {
                bitmap: Some(self.bitmap()?),
                modulus: 1,
                ..Slice::default()
            },
        };
        if self.word("and") {
            let filter = Some(self.conjunction(0).ok()?);
            from = Relation::Query(Box::new(ViewQuery::Object {
                columns: None,
                from,
                filter,
                grouping: None,
            }));
        }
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
            ..Slice::default()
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
