//! Records a change stream for `test --stream`.

use std::fs::{self, File};
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use mz_sink_core::catalog::{CatalogError, Object, ObjectName};
use mz_sink_core::decode::Fields;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::statements;
use mz_sink_core::typed::catalog_name;
use mz_sink_core::types::{ColumnType, Envelope, Timestamp};
use mz_sink_driver::{Consumer, PresentRead, Source as _, look_up};
use mz_sink_kit::{Mask, ResultColumn, StreamColumn, StreamHeader};
use mz_sink_runtime::materialize::Materialize;
use mz_sink_runtime::{Failure, private_file};

/// What to record, and where.
pub struct RecordOptions<'a> {
    /// A table, source or materialized view.
    pub object: &'a str,
    /// The key columns.
    pub key: &'a [String],
    /// The cluster, if not the role's default.
    pub cluster: Option<&'a str>,
    /// The file to write.
    pub out: &'a Path,
    /// How long to record after the snapshot.
    pub duration: Duration,
    /// Replaces the values.
    pub mask: Option<&'a Mask>,
}

fn failed(error: SessionError) -> Failure {
    Failure::failed(error.code(), error.message())
}

fn unwritable(out: &Path, error: &io::Error) -> Failure {
    Failure::failed("output", format!("{}: {error}", out.display()))
}

/// Checks that `out` can be written, and leaves it as it was. Keep the result open, because closing
/// a named pipe would end its reader.
fn probe_output(out: &Path) -> io::Result<File> {
    let is_new = !out.try_exists()?;
    let file = File::options().append(true).create(true).open(out)?;
    if is_new {
        // If `out` is a link, the new file is its target.
        fs::remove_file(out.canonicalize()?)?;
    }
    Ok(file)
}

/// Creates an unnamed file for the snapshot, so that `out` is untouched if the snapshot fails.
fn snapshot_file(out: &Path) -> io::Result<File> {
    match tempfile::tempfile_in(out.with_file_name(".")) {
        // An existing file, such as /dev/stdout, can be writable although its directory is not.
        Err(_) if out.exists() => tempfile::tempfile(),
        created => created,
    }
}

/// Records an object, and returns the number of rows.
///
/// # Errors
/// When the object cannot be read, or the file cannot be written.
pub async fn record(mut source: Materialize, options: RecordOptions<'_>) -> Result<u64, Failure> {
    let cluster = look_up::connect(&mut source, options.cluster).await;
    let cluster = cluster.map_err(failed)?;
    let found = async {
        let name = ObjectName::parse(options.object)?.with_element_types(true);
        let mut results = look_up::look_up_all(&mut source, &[name], &cluster).await?;
        Ok::<_, SessionError>(results.remove(0)?)
    };
    let mut found = found.await.map_err(failed)?;
    let object = &mut found.object;
    // The keys of a map are masked only as part of its text, which then no longer has its type.
    for (column, sql) in &mut object.columns {
        if options.mask.is_some() && sql.contains("map[") {
            *sql = catalog_name(sql);
            column.ty = ColumnType::Other(sql.clone());
        }
    }
    // This also checks the key.
    let view = object.view(options.object, options.key, Envelope::Upsert);
    let view = view.map_err(|error| match error {
        // The usual advice is for the configuration of a sink.
        CatalogError::NoKeyColumn {
            object,
            column,
            columns,
        } => {
            let problem = format!("{object} has no column {column:?}");
            Failure::failed("no-key", problem).advise(format!("choose --key from {columns}"))
        }
        error => failed(error.into()),
    })?;
    let key = view.key_names();
    let cannot = |error| unwritable(options.out, &error);
    let _probe = probe_output(options.out).map_err(cannot)?;
    let file = snapshot_file(options.out).map_err(cannot)?;
    let columns = format!(
        "SELECT name, type, type_oid, type_mod, nullable FROM mz_catalog.mz_columns WHERE id = {} \
         ORDER BY position",
        statements::literal(&object.id)
    );
    let columns = look_up::run(&mut source, &columns).await.map_err(failed)?;
    // The upsert envelope reports only the duplicates that arrive at the same timestamp.
    if look_up::prove_keys(&mut source, &mut found).await.is_err() || !found.proves(&key) {
        tracing::warn!(
            "the key is not proved unique: if it has two rows for a while, the removal of either \
             is recorded as a delete; use GROUP BY or DISTINCT ON in the view to rule that out"
        );
    }
    let mut recording = Recording {
        object: &found.object,
        columns: columns.rows,
        key: &key,
        server: source.version().unwrap_or_default().to_owned(),
        options: &options,
        file: BufWriter::new(file),
        names: Vec::new(),
        types: Vec::new(),
        rows: 0,
        progress: 0,
        has_duplicates: false,
        until: None,
    };
    let mut config = SessionConfig::new(String::new(), String::new(), Vec::new(), Envelope::Upsert);
    config.cluster = options.cluster.map(String::from);
    source.memory_budget.get_or_insert_default();
    let side = source.unconnected();
    let read = PresentRead::plan(&mut source, side, &found, &view, &config);
    let read = read.await.map_err(failed)?;
    let is_done =
        |recording: &Recording<'_>| recording.until.is_some_and(|until| Instant::now() >= until);
    let read = read.run(&mut source, &mut recording, is_done);
    read.await.map_err(|RecordError(failure)| failure)?;
    if recording.until.is_none() {
        let error = io::Error::other("a view of constants has no changes to record");
        return Err(cannot(error).advise("put its rows into a scenario"));
    }
    source.disconnect().await;
    recording.file.flush().map_err(cannot)?;
    Ok(recording.rows)
}

struct Recording<'a> {
    object: &'a Object,
    /// Name, type, its id and its modifier, and whether it can be NULL, as the catalog has them.
    columns: Vec<Vec<Option<String>>>,
    key: &'a [String],
    server: String,
    options: &'a RecordOptions<'a>,
    file: BufWriter<File>,
    /// The columns of the subscription.
    names: Vec<String>,
    /// The type of each column of the rows; `None` for those of the protocol.
    types: Vec<Option<ColumnType>>,
    rows: u64,
    progress: u64,
    has_duplicates: bool,
    /// When the recording ends, once the snapshot is complete.
    until: Option<Instant>,
}

struct RecordError(Failure);

impl From<SessionError> for RecordError {
    fn from(error: SessionError) -> Self {
        Self(failed(error))
    }
}

impl Consumer for Recording<'_> {
    type Error = RecordError;

    fn columns(&mut self, names: &[String], _: Timestamp) -> Result<(), RecordError> {
        self.names = names.to_vec();
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), RecordError> {
        (self.write(row)).map_err(|error| RecordError(unwritable(self.options.out, &error)))
    }
}

impl Recording<'_> {
    fn write(&mut self, row: &impl Fields) -> io::Result<()> {
        let text = |at| Some(String::from_utf8_lossy(row.get(at)?).into_owned());
        if self.types.is_empty() {
            // The first row is progress, and has the time.
            let header = self.header(text(0).unwrap_or_default());
            writeln!(self.file, "{}", serde_json::to_string(&header)?)?;
        }
        match row.get(1) {
            Some(b"t") => self.progress += 1,
            _ => self.rows += 1,
        }
        if row.get(2) == Some(b"key_violation") && !self.has_duplicates {
            self.has_duplicates = true;
            tracing::warn!(
                "several rows have the same key, which `test --stream` cannot replay; choose a \
                 --key that identifies each row"
            );
        }
        // The second progress closes the snapshot.
        if self.progress > 1 && self.until.is_none() {
            let out = BufWriter::new(private_file::create(self.options.out)?);
            let mut snapshot = std::mem::replace(&mut self.file, out).into_inner()?;
            snapshot.rewind()?;
            io::copy(&mut snapshot, &mut self.file)?;
            self.until = Some(Instant::now() + self.options.duration);
        }
        let values = self.types.iter().enumerate().map(|(at, ty)| {
            let text = text(at)?;
            Some(match (self.options.mask, ty) {
                (Some(mask), Some(ty)) => mask.value(ty, &text),
                _ => text,
            })
        });
        let line = serde_json::to_string(&values.collect::<Vec<_>>())?;
        writeln!(self.file, "{line}")
    }

    fn header(&mut self, as_of: String) -> StreamHeader {
        let names = &self.names;
        let type_of = |name: &String| {
            let columns = self.object.columns.iter();
            columns.clone().find(|(column, _)| column.name == *name)
        };
        let types = names.iter().enumerate().map(|(at, name)| {
            let found = if at > 2 { type_of(name) } else { None };
            found.map(|(column, _)| column.ty.clone())
        });
        self.types = types.collect();
        let columns = std::mem::take(&mut self.columns).into_iter().map(|column| {
            let mut texts = column.into_iter().map(Option::unwrap_or_default);
            let mut next = || texts.next().unwrap_or_default();
            let name = next();
            let ty = next();
            StreamColumn {
                ty: type_of(&name).map_or(ty, |(_, full)| full.clone()),
                name,
                type_oid: next(),
                type_mod: next(),
                nullable: next(),
            }
        });
        let results = names.iter().map(|name| ResultColumn { name: name.clone() });
        StreamHeader {
            object: self.object.full_name.join("."),
            server: self.server.clone(),
            envelope: "upsert".into(),
            key: self.key.to_vec(),
            as_of,
            object_columns: columns.collect(),
            result_columns: results.collect(),
        }
    }
}
