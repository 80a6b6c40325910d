//! The metadata of a recording.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::Context;
use flate2::read::GzDecoder;
use serde_json::Value;

const STREAM: &[u8] = include_bytes!("../auction_board.jsonl.gz");

/// A recorded stream.
pub struct Recording {
    /// Where it is.
    pub path: PathBuf,
    /// Columns of the object, in order.
    pub columns: Vec<String>,
    /// The position of the only key column.
    pub key: usize,
}

impl Recording {
    /// Writes the embedded stream into `folder`, and reads its header.
    pub fn extract(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join("auction_board.jsonl.gz");
        std::fs::write(&path, STREAM)
            .with_context(|| format!("cannot write {}", path.display()))?;
        let mut header = String::new();
        BufReader::new(GzDecoder::new(STREAM)).read_line(&mut header)?;
        let header: Value = serde_json::from_str(&header)?;
        let columns = header["object_columns"].as_array().into_iter().flatten();
        let names = columns.filter_map(|column| column["name"].as_str());
        let columns: Vec<_> = names.map(String::from).collect();
        let [key]: [String; 1] = serde_json::from_value(header["key"].clone())
            .context("the demo needs a stream with one key column")?;
        let key = columns.iter().position(|column| *column == key);
        let key = key.context("the key is not a column")?;
        Ok(Self { path, columns, key })
    }
}
