//! Records a change stream for `test --stream`.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use mz_sink_core::catalog::{Object, ObjectName};
use mz_sink_core::decode::Fields as _;
use mz_sink_core::release::Start;
use mz_sink_core::session::SessionError;
use mz_sink_core::statements;
use mz_sink_core::typed::catalog_name;
use mz_sink_core::types::{ColumnType, Envelope};
use mz_sink_driver::{BlockEnd, RowBlock as _, Source as _, look_up};
use mz_sink_kit::{Mask, ResultColumn, StreamColumn, StreamHeader};
use mz_sink_runtime::Failure;
use mz_sink_runtime::materialize::{Block, Materialize};

/// A dataflow can need this long for the first row of a snapshot.
const SILENCE: Duration = Duration::from_secs(600);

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
    Failure::failed_with(error.code(), error.message())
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
        Ok::<_, SessionError>(results.remove(0)?.object)
    };
    let mut object = found.await.map_err(failed)?;
    // The keys of a map are masked only as part of its text, which then no longer has its type.
    for (column, sql) in &mut object.columns {
        if options.mask.is_some() && sql.contains("map[") {
            *sql = catalog_name(sql);
            column.ty = ColumnType::Other(sql.clone());
        }
    }
    // This also checks the key.
    let view = object.view(options.object, options.key, Envelope::Upsert);
    let view = view.map_err(|error| failed(error.into()))?;
    let key = view.key_names();
    let cannot =
        |error: io::Error| Failure::failed("output", format!("{}: {error}", options.out.display()));
    let file = File::create(options.out).map_err(cannot)?;
    let mut file = BufWriter::new(file);
    let columns = format!(
        "SELECT name, type, type_oid, type_mod, nullable FROM mz_catalog.mz_columns WHERE id = {} \
         ORDER BY position",
        statements::literal(&object.id)
    );
    let columns = look_up::run(&mut source, &columns).await.map_err(failed)?;
    let [begin, declare] = statements::subscribe(
        &object.id,
        &object.full_name,
        Envelope::Upsert,
        &key,
        Start::Snapshot,
        None,
    );
    for statement in [begin, declare] {
        look_up::run(&mut source, &statement)
            .await
            .map_err(failed)?;
    }
    let server = source.version().unwrap_or_default().to_owned();
    let mut recording = Recording {
        object: &object,
        columns: columns.rows,
        key: &key,
        server,
        mask: options.mask,
        types: Vec::new(),
        rows: 0,
        progress: 0,
    };
    let mut until = None;
    while until.is_none_or(|until| Instant::now() < until) {
        let fetch = until.map_or_else(statements::fetch_or_end, |_| {
            statements::fetch(Duration::from_secs(1))
        });
        let before = recording.rows + recording.progress;
        let server_error = |error| {
            failed(
                look_up::server_error(mz_sink_core::classify::Phase::Fetch, error)
                    .in_relation(&object.sql_name()),
            )
        };
        source.fetch(&fetch).await.map_err(server_error)?;
        loop {
            let mut block = Block::default();
            let end = source.next_block(&mut block, SILENCE).await;
            let end = end.map_err(server_error)?;
            recording.block(&block, &mut file).map_err(cannot)?;
            if end == BlockEnd::Complete {
                break;
            }
        }
        if until.is_none() && recording.rows + recording.progress == before {
            let error = io::Error::other("a view of constants has no changes to record");
            return Err(cannot(error).advise("put its rows into a scenario"));
        }
        // The second progress closes the snapshot.
        if recording.progress > 1 && until.is_none() {
            until = Some(Instant::now() + options.duration);
        }
    }
    source.disconnect().await;
    file.flush().map_err(cannot)?;
    Ok(recording.rows)
}

struct Recording<'a> {
    object: &'a Object,
    /// Name, type, its id and its modifier, and whether it can be NULL, as the catalog has them.
    columns: Vec<Vec<Option<String>>>,
    key: &'a [String],
    server: String,
    mask: Option<&'a Mask>,
    /// The type of each column of the rows; `None` for those of the protocol.
    types: Vec<Option<ColumnType>>,
    rows: u64,
    progress: u64,
}

impl Recording<'_> {
    fn block(&mut self, block: &Block, out: &mut impl Write) -> io::Result<()> {
        for row in block.rows() {
            let texts: Vec<_> = (0..row.len())
                .map(|at| {
                    row.get(at)
                        .map(|text| String::from_utf8_lossy(text).into_owned())
                })
                .collect();
            if self.types.is_empty() {
                // The first row is progress, and has the time.
                let header = self.header(block.names(), texts[0].clone().unwrap_or_default());
                writeln!(out, "{}", serde_json::to_string(&header)?)?;
            }
            match texts[1].as_deref() {
                Some("t") => self.progress += 1,
                _ => self.rows += 1,
            }
            let values = texts.into_iter().zip(&self.types).map(|(text, ty)| {
                let (text, mask) = (text?, self.mask);
                Some(match (mask, ty) {
                    (Some(mask), Some(ty)) => mask.value(ty, &text),
                    _ => text,
                })
            });
            writeln!(
                out,
                "{}",
                serde_json::to_string(&values.collect::<Vec<_>>())?
            )?;
        }
        Ok(())
    }

    fn header(&mut self, names: &[String], as_of: String) -> StreamHeader {
        let type_of = |name: &String| {
            let columns = self.object.columns.iter();
            columns.clone().find(|(column, _)| column.name == *name)
        };
        let types = names.iter().enumerate().map(|(at, name)| {
            let found = type_of(name).filter(|_| at > 2);
            found.map(|(column, _)| column.ty.clone())
        });
        self.types = types.collect();
        let columns = std::mem::take(&mut self.columns).into_iter().map(|column| {
            let mut texts = column.into_iter().map(Option::unwrap_or_default);
            let mut next = || texts.next().unwrap_or_default();
            let (name, ty) = (next(), next());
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
