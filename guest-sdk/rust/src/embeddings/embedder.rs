//! Binds transforms to the columns of a view, and builds the text to embed for each row.

use std::cell::Cell;

use super::batch_limit::BatchLimit;
use super::{Transform, invalid};
use crate::convergent::digest;
use crate::json::{PlainText, push_plain};
use crate::{Chunk, Column, ColumnType, Error, StoredView, View};

pub(super) const HASH_DIGITS: usize = 32;

/// A [`Transform`] bound to the source columns of one view. It also remembers which parameters and
/// request sizes the embeddings service accepts.
#[derive(Debug)]
pub struct Embedder {
    /// The operator's settings.
    pub settings: Transform,
    /// The index of the dialect in which requests ask for the vector size.
    pub(super) dialect: Cell<usize>,
    /// Whether the service has returned vectors of the configured size.
    pub(super) is_size_confirmed: Cell<bool>,
    pub(super) batch_limit: BatchLimit,
    scope: String,
    sources: Vec<(usize, Option<PlainText>)>,
}

impl Embedder {
    pub(super) fn new(transform: &Transform, sources: Vec<(usize, Option<PlainText>)>) -> Self {
        Self {
            settings: transform.clone(),
            dialect: Cell::new(super::protocol::first_dialect(transform)),
            is_size_confirmed: Cell::new(false),
            batch_limit: BatchLimit::new(transform.batch_texts),
            scope: String::new(),
            sources,
        }
    }

    /// Returns whether this embedder belongs to the `check` command, which embeds only a test text
    /// and no rows.
    pub(super) fn is_check(&self) -> bool {
        self.sources.is_empty()
    }

    /// Creates an embedder for each transform whose sources are columns of `view`.
    pub fn of_view(transforms: &[Transform], view: &View) -> Result<Vec<Self>, Error> {
        let mut embedders = Vec::new();
        for transform in transforms {
            let column = |source: &String| {
                let is_source = |name: &str| (name == source).then_some(&());
                let mut columns = view.columns.iter();
                let at = columns.position(|column| view.setting(column, is_source).is_some())?;
                Some((at, PlainText::of(&view.columns[at].ty)))
            };
            let sources: Vec<_> = transform.sources.iter().filter_map(column).collect();
            if sources.is_empty() {
                continue;
            }
            if sources.len() < transform.sources.len() {
                return Err(invalid(format!(
                    "the transform for `{}` has only some of its sources in view `{}`",
                    transform.attribute, view.name
                ))
                .advise("name the columns of one view as `view.column`"));
            }
            let mut embedder = Self::new(transform, sources);
            if transforms
                .iter()
                .any(|other| other.model == transform.model && other.endpoint != transform.endpoint)
            {
                embedder.scope = digest(&transform.endpoint)[..8].to_owned();
            }
            embedders.push(embedder);
        }
        Ok(embedders)
    }

    /// Returns whether `column` is the transform's only source.
    pub fn has_only_source(&self, column: usize) -> bool {
        matches!(self.sources[..], [(only, _)] if only == column)
    }

    /// Returns the indexes of the source columns.
    pub fn source_columns(&self) -> impl Iterator<Item = usize> {
        self.sources.iter().map(|(column, _)| *column)
    }

    /// Returns the suffix that [`Vectors`](super::Vectors) appends to text hashes to form its
    /// lookup keys. The suffix is empty unless two endpoints have a model with the same name. In
    /// that case it is a hex digest of the endpoint, which keeps the two models' vectors apart.
    pub fn scope(&self) -> &str {
        &self.scope
    }

    /// Returns the name of the column that holds the hash of the embedded text.
    pub fn hash_column(&self) -> String {
        format!("mz_hash_{}", self.settings.attribute)
    }

    /// Returns the text to embed for a row, with each non-null source on its own line. The text is
    /// empty if there is nothing to embed.
    pub fn text(&self, chunk: &Chunk, row: usize) -> String {
        let mut text = Vec::new();
        for (column, kind) in &self.sources {
            let value = chunk.columns().get(*column).and_then(|c| c.get(row));
            let start = text.len();
            if start > 0 {
                text.push(b'\n');
            }
            // Skip a null value, and remove the newline that was added for it.
            if !push_plain(value, *kind, &mut text) {
                text.truncate(start);
            }
        }
        String::from_utf8(text).unwrap_or_default()
    }

    /// Returns the hash that identifies the vector of `text`. Targets store the hash, so its
    /// derivation must never change.
    pub(super) fn hash(&self, text: &str) -> String {
        let Transform {
            model, dimensions, ..
        } = &self.settings;
        let bits = match self.settings.element {
            super::Element::F32 => 32,
            super::Element::F16 => 16,
        };
        let mut hash = digest(&format!(
            "{dimensions} {bits} {} {model}{text}",
            model.len()
        ));
        hash.truncate(HASH_DIGITS);
        hash
    }
}

/// Returns an error if a view has lost all source columns of a transform since `checkpoint` was
/// written. Without this check, the view would silently stop getting vectors.
pub fn lost_source(
    transforms: &[Transform],
    views: &[View],
    checkpoint: Option<&str>,
) -> Option<Error> {
    views.iter().find_map(|view| {
        let is_lost = |transform: &&Transform| {
            !transform
                .sources
                .iter()
                .any(|source| view.has_setting(source))
        };
        let mut sources = transforms
            .iter()
            .filter(is_lost)
            .flat_map(|transform| &transform.sources)
            .peekable();
        sources.peek()?;
        let former = StoredView::find(checkpoint, &view.name)?;
        let prefix = format!("{}.", view.name);
        let source = sources.find(|source| {
            let column = source.strip_prefix(&prefix).unwrap_or(source);
            former.column_type(column).is_some()
        })?;
        Some(
            invalid(format!(
                "view `{}` no longer has `{source}`, which a transform embeds",
                view.name
            ))
            .advise(
                "restore the column, or change `sources`, naming those of other views as \
                 `view.column`, and run `mz-wasm-sink resnapshot`",
            ),
        )
    })
}

/// Returns `view` with two more columns for each embedder: the vector as `real[]`, and the hash of
/// the embedded text.
pub fn with_columns(view: &View, embedders: &[Embedder]) -> Result<View, Error> {
    let mut extended = view.clone();
    for embedder in embedders {
        let attribute = &embedder.settings.attribute;
        if view.key.is_empty() {
            return Err(invalid(format!(
                "the transform for `{attribute}` needs a key in view `{}`",
                view.name
            ))
            .advise("set `source.key`"));
        }
        for (name, ty) in [
            (attribute.clone(), ColumnType::Other("real[]".into())),
            (embedder.hash_column(), ColumnType::Text),
        ] {
            if extended.columns.iter().any(|column| column.name == name) {
                return Err(invalid(format!(
                    "view `{}` or another transform already has a column `{name}`",
                    view.name
                ))
                .advise("choose another `attribute` for the transform"));
            }
            let nullable = true;
            extended.columns.push(Column { name, ty, nullable });
        }
    }
    Ok(extended)
}
