//! Vectors that are computed from columns: which ones there are, and the text for each.

use std::cell::Cell;

use mz_sink_guest::json::{PlainText, push_plain};
use mz_sink_guest::{Chunk, Column, Error, View};

use crate::config::{self, Config, Vector, invalid};
use crate::setting::Setting;

/// The attribute that shows whether a document's vectors are still valid for its row.
pub(crate) const SOURCE_HASH: &str = "source_hash";

/// A transform of one view.
#[derive(Debug)]
pub(crate) struct Transform {
    pub(crate) attribute: String,
    pub(crate) vector: Vector,
    pub(crate) endpoint: String,
    pub(crate) model: String,
    /// The header with a placeholder for the API key, which the host inserts.
    pub(crate) authorization: Option<String>,
    pub(crate) batch_texts: usize,
    /// Whether requests have the `dimensions` parameter, which many models reject.
    pub(crate) sends_dimensions: Cell<bool>,
    /// Whether the service has returned vectors of the configured size.
    pub(crate) is_size_confirmed: Cell<bool>,
    sources: Vec<(usize, Option<PlainText>)>,
}

/// The transforms whose sources are columns of this view.
pub(crate) fn of_view(config: &Config, view: &View) -> Result<Vec<Transform>, Error> {
    let mut transforms = Vec::new();
    for transform in &config.transforms {
        let column = |source: &String| {
            let mut columns = view.columns.iter();
            columns.position(|column| is_called(view, column, source))
        };
        let sources: Vec<_> = transform.sources.iter().filter_map(column).collect();
        if sources.is_empty() {
            continue;
        }
        if sources.len() < transform.sources.len() {
            return Err(invalid(format!(
                "the transform for `{}` has only some of its sources in view \
                 `{}`: name the columns of one view as `view.column`",
                transform.attribute, view.name
            )));
        }
        transforms.push(Transform::new(transform, view, sources));
    }
    Ok(transforms)
}

fn is_called(view: &View, column: &Column, name: &str) -> bool {
    let setting = Setting { view, column };
    setting.of(|known| (known == name).then_some(&())).is_some()
}

impl Transform {
    fn new(transform: &config::Transform, view: &View, sources: Vec<usize>) -> Self {
        let text = |column: usize| (column, PlainText::of(&view.columns[column].ty));
        let secret = transform.api_key_secret.as_ref();
        Transform {
            attribute: transform.attribute.clone(),
            vector: Vector {
                dimensions: transform.dimensions,
                element: transform.element,
            },
            endpoint: transform.endpoint.clone(),
            model: transform.model.clone(),
            authorization: secret.map(|name| format!("Bearer {{{{secret:{name}}}}}")),
            batch_texts: transform.batch_texts as usize,
            sends_dimensions: Cell::new(transform.model.starts_with("text-embedding-3-")),
            is_size_confirmed: Cell::new(false),
            sources: sources.into_iter().map(text).collect(),
        }
    }

    /// Whether turbopuffer computes the vectors.
    pub(crate) fn is_native(&self) -> bool {
        self.endpoint == config::NATIVE_ENDPOINT
    }

    pub(crate) fn has_only_source(&self, column: usize) -> bool {
        matches!(self.sources[..], [(only, _)] if only == column)
    }

    /// The text that is embedded for a row. Each source that is not null is on its own line. Empty
    /// when there is nothing to embed.
    pub(crate) fn text(&self, chunk: &Chunk, row: usize) -> String {
        let mut text = Vec::new();
        for (column, kind) in &self.sources {
            let value = chunk.columns().get(*column).and_then(|c| c.get(row));
            let start = text.len();
            if start > 0 {
                text.push(b'\n');
            }
            // Nothing is added for a null.
            if !push_plain(value, *kind, &mut text) {
                text.truncate(start);
            }
        }
        String::from_utf8(text).unwrap_or_default()
    }
}
