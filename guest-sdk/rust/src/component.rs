//! Runs a sink as a component: the generated bindings, and the conversions between them and this
//! crate's types. The conversions do not copy lists.

use crate::batch::{Batch, Info};
use crate::capability::{Clock, Level, Log, Random};
use crate::chunk::{Chunk, ChunkParts, ColumnData, PackedBytes, PackedTexts, Values};
use crate::error::{Error, Failure, PullError};
use crate::http::{Exchange, Http, HttpError, Request, Response};
use crate::sink::{Context, Diagnose, Envelope, Guarantee, Maintain, ReadBack, Retire, Sink};
use crate::view::View;
use crate::wording::REMEDY;

mod postgres;
mod redis;

#[allow(missing_docs, unsafe_code, clippy::all)]
pub mod bindings {
    wit_bindgen::generate!({
        path: "wit/v0.1.3",
        world: "plugin",
        pub_export_macro: true,
        export_macro_name: "export_component",
        default_bindings_module: "mz_sink_guest::component::bindings",
        // These types have the fields and cases of the contract, so they need no conversion.
        with: {
            "materialize:sink/types@0.1.3/column": crate::Column,
            "materialize:sink/types@0.1.3/column-type": crate::ColumnType,
            "materialize:sink/changes@0.1.3/info": crate::Info,
            "materialize:sink/changes@0.1.3/pull-error": crate::PullError,
            "materialize:sink/http@0.1.3/request": crate::Request,
            "materialize:sink/http@0.1.3/response": crate::Response,
            "materialize:sink/http@0.1.3/http-error": crate::HttpError,
            "materialize:sink/postgres@0.1.3/refusal": crate::postgres::Refusal,
            "materialize:sink/postgres@0.1.3/postgres-error": crate::postgres::PostgresError,
            "materialize:sink/redis@0.1.3/redis-error": crate::redis::RedisError,
        },
    });
}

/// The additional export of a sink that also implements `Maintain`.
#[allow(missing_docs, unsafe_code, clippy::all)]
pub mod maintained {
    wit_bindgen::generate!({
        path: "wit/v0.1.3",
        world: "maintained",
        pub_export_macro: true,
        export_macro_name: "export_maintenance",
        default_bindings_module: "mz_sink_guest::component::maintained",
        with: {
            "materialize:sink/types@0.1.3": crate::component::bindings::materialize::sink::types,
        },
    });
}

/// The additional export of a sink that also implements `ReadBack`.
#[allow(missing_docs, unsafe_code, clippy::all)]
pub mod readable {
    wit_bindgen::generate!({
        path: "wit/v0.1.3",
        world: "readable",
        pub_export_macro: true,
        export_macro_name: "export_read_back",
        default_bindings_module: "mz_sink_guest::component::readable",
        with: {
            "materialize:sink/types@0.1.3": crate::component::bindings::materialize::sink::types,
        },
    });
}

/// The additional export of a sink that also implements `Retire`.
#[allow(missing_docs, unsafe_code, clippy::all)]
pub mod retirable {
    wit_bindgen::generate!({
        path: "wit/v0.1.3",
        world: "retirable",
        pub_export_macro: true,
        export_macro_name: "export_retirement",
        default_bindings_module: "mz_sink_guest::component::retirable",
        with: {
            "materialize:sink/types@0.1.3": crate::component::bindings::materialize::sink::types,
        },
    });
}

/// The additional export of a sink that also implements `Diagnose`.
#[allow(missing_docs, unsafe_code, clippy::all)]
pub mod diagnosable {
    wit_bindgen::generate!({
        path: "wit/v0.1.3",
        world: "diagnosable",
        pub_export_macro: true,
        export_macro_name: "export_diagnostics",
        default_bindings_module: "mz_sink_guest::component::diagnosable",
        with: {
            "materialize:sink/types@0.1.3": crate::component::bindings::materialize::sink::types,
        },
    });
}

pub use bindings::exports::materialize::sink::sink::Guest;
pub use diagnosable::exports::materialize::sink::diagnostics::Guest as Diagnostics;
pub use maintained::exports::materialize::sink::maintenance::Guest as Maintenance;
pub use readable::exports::materialize::sink::read_back::Guest as Readable;
pub use retirable::exports::materialize::sink::retirement::Guest as Retirement;

use bindings::materialize::sink::{changes, clock, http, log, random, types};

/// The types of the exported functions.
pub mod wire {
    pub use super::bindings::exports::materialize::sink::sink::{
        Batch, Context, Description, Guarantee,
    };
    pub use super::bindings::materialize::sink::types::{Envelope, Error};
    pub use super::readable::exports::materialize::sink::read_back::Page;
}

/// The capabilities that a component can import. The finished component imports only those that the
/// sink calls.
#[derive(Debug, Clone, Copy, Default)]
pub struct Imports;

pub fn describe<S: Sink>() -> wire::Description {
    let description = S::describe();
    let schema = schemars::schema_for!(S::Config);
    wire::Description {
        name: description.name,
        version: description.version,
        guarantee: match description.guarantee {
            Guarantee::Transactional => wire::Guarantee::Transactional,
            Guarantee::Convergent => wire::Guarantee::Convergent,
            Guarantee::AtLeastOnce => wire::Guarantee::AtLeastOnce,
        },
        envelope: match description.envelope {
            Envelope::Upsert => wire::Envelope::Upsert,
            Envelope::Diff => wire::Envelope::Diff,
        },
        netted: description.netted,
        config_schema: schema.as_value().to_string(),
    }
}

pub fn open<S: Sink<Host = Imports>>(
    opened: &mut Option<S>,
    context: wire::Context,
) -> Result<Option<String>, wire::Error> {
    let config = serde_json::from_str(&context.config)
        .map_err(|error| Error::permanent("invalid-config", error.to_string()))?;
    let context = Context {
        sink_id: context.sink_id,
        config,
        views: context.views.into_iter().map(View::from).collect(),
    };
    for (index, view) in (0..).zip(&context.views) {
        let types = changes::value_types(index).unwrap_or_default();
        view.set_value_types(types.iter().map(|ty| ty.name.as_str()));
    }
    let (sink, checkpoint) = S::open(Imports, context)?;
    *opened = Some(sink);
    Ok(checkpoint)
}

pub fn checkpoint<S: Sink>(opened: &mut Option<S>) -> Result<Option<String>, wire::Error> {
    Ok(ready(opened)?.checkpoint()?)
}

pub fn write<S: Sink>(
    opened: &mut Option<S>,
    mut batch: wire::Batch,
    expected: Option<String>,
    next: String,
) -> Result<(), wire::Error> {
    Ok(ready(opened)?.write(&mut batch, expected.as_deref(), &next)?)
}

pub fn maintain<S: Maintain>(opened: &mut Option<S>, committed: u64) -> Result<(), wire::Error> {
    Ok(ready(opened)?.maintain(committed)?)
}

pub fn rows<S: ReadBack>(
    opened: &mut Option<S>,
    view: u32,
    after: Option<Vec<u8>>,
    max: u32,
) -> Result<wire::Page, wire::Error> {
    let page = ready(opened)?.rows(view as usize, after.as_deref(), max)?;
    Ok(wire::Page {
        rows: page.rows,
        next: page.next,
    })
}

pub fn diagnose<S: Diagnose>(opened: &mut Option<S>) -> Result<Vec<String>, wire::Error> {
    Ok(ready(opened)?.diagnose()?)
}

pub fn belongings<S: Retire>(opened: &mut Option<S>) -> Result<Vec<String>, wire::Error> {
    Ok(ready(opened)?.belongings()?)
}

pub fn retire<S: Retire>(
    opened: &mut Option<S>,
    expected: &str,
    keep_data: bool,
) -> Result<(), wire::Error> {
    Ok(ready(opened)?.retire(expected, keep_data)?)
}

pub fn close<S: Sink>(opened: &mut Option<S>) {
    if let Some(mut sink) = opened.take() {
        sink.close();
    }
}

fn ready<S>(opened: &mut Option<S>) -> Result<&mut S, Error> {
    opened
        .as_mut()
        .ok_or_else(|| Error::permanent("not-open", "the sink was called before it was opened"))
}

impl Batch for wire::Batch {
    fn info(&self) -> Info {
        changes::Batch::info(self)
    }

    fn origin(&self, view: usize) -> Option<String> {
        changes::Batch::origin(self, view.try_into().ok()?)
    }

    fn is_resync(&self, view: usize) -> bool {
        u32::try_from(view).is_ok_and(|view| changes::Batch::is_resync(self, view))
    }

    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        changes::Batch::acknowledge(self, first_row, rows);
    }

    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError> {
        changes::Batch::next(self, max_bytes)?
            .map(chunk)
            .transpose()
    }

    fn next_json(&mut self, max_bytes: u32) -> Result<Option<String>, PullError> {
        changes::Batch::next_json(self, max_bytes)
    }

    fn rewind(&mut self) {
        changes::Batch::rewind(self);
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError> {
        changes::Batch::reject(self, row, category, message)
    }

    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: &str,
    ) -> Result<(), PullError> {
        changes::Batch::reject_with_server_message(self, row, category, message, server_message)
    }
}

impl Http for Imports {
    type Exchange = http::Exchange;

    fn start(&self, request: Request) -> Result<http::Exchange, HttpError> {
        http::start(&request)
    }

    fn send(&self, request: Request) -> Result<Response, HttpError> {
        http::send(&request)
    }
}

impl Exchange for http::Exchange {
    fn wait(self) -> Result<Response, HttpError> {
        http::Exchange::wait(&self)
    }

    fn poll_response(&self, timeout_ms: u32) -> Option<bool> {
        Some(self.ready(timeout_ms))
    }
}

impl Log for Imports {
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]) {
        let level = match level {
            Level::Trace => log::Level::Trace,
            Level::Debug => log::Level::Debug,
            Level::Info => log::Level::Info,
            Level::Warn => log::Level::Warn,
            Level::Error => log::Level::Error,
        };
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        log::emit(
            level,
            message,
            &fields.iter().map(owned).collect::<Vec<_>>(),
        );
    }
}

impl Clock for Imports {
    fn now_ms(&self) -> u64 {
        clock::now()
    }

    fn monotonic_ns(&self) -> u64 {
        clock::monotonic()
    }

    fn sleep_ms(&self, milliseconds: u32) {
        clock::sleep(milliseconds);
    }
}

impl Random for Imports {
    fn random_bytes(&self, len: u32) -> Vec<u8> {
        random::bytes(len)
    }
}

impl From<Error> for wire::Error {
    fn from(error: Error) -> Self {
        let failure = |failure: Failure| {
            // The contract's error has no remedy, so it travels in a log line without a message.
            if let Some(remedy) = &failure.remedy {
                Imports.log(Level::Debug, "", &[(REMEDY, remedy)]);
            }
            types::Failure {
                code: failure.code,
                message: failure.message,
                retry_after_ms: failure.retry_after_ms,
            }
        };
        match error {
            Error::Retryable(inner) => wire::Error::Retryable(failure(inner)),
            Error::Permanent(inner) => wire::Error::Permanent(failure(inner)),
            Error::Unknown(inner) => wire::Error::Unknown(failure(inner)),
            Error::Conflict(found) => wire::Error::Conflict(found),
        }
    }
}

impl From<types::View> for View {
    fn from(view: types::View) -> Self {
        View {
            name: view.name,
            columns: view.columns,
            key: view.key.into_iter().map(|index| index as usize).collect(),
        }
    }
}

fn chunk(chunk: types::Chunk) -> Result<Chunk, PullError> {
    let columns = chunk.columns.into_iter().map(column);
    Chunk::new(ChunkParts {
        view: chunk.view,
        rows: chunk.rows,
        first_row: chunk.first_row,
        timestamps: chunk.timestamps,
        ops: chunk.ops,
        counts: chunk.counts,
        ordinals: chunk.ordinals,
        columns: columns.collect::<Result<_, _>>()?,
    })
}

fn column(column: types::ColumnData) -> Result<ColumnData, PullError> {
    let values = match column.values {
        types::Values::Booleans(values) => Values::Booleans(values),
        types::Values::Ints(values) => Values::Ints(values),
        types::Values::Uints(values) => Values::Uints(values),
        types::Values::Floats(values) => Values::Floats(values),
        types::Values::Texts(packed) => {
            Values::Texts(PackedTexts::new(packed.offsets, packed.data)?)
        }
        types::Values::Bytes(packed) => {
            Values::Bytes(PackedBytes::new(packed.offsets, packed.data)?)
        }
    };
    Ok(ColumnData::new(column.validity, values))
}
