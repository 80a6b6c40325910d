//! A wrapper that adds the setting `transforms` to a sink, with its schema and its checks.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};

use super::{Transform, check_service, lost_source};
use crate::wording::check_names;
use crate::{
    Batch, Clock, Context, Description, Diagnose, Error, Http, Log, Maintain, Page, ReadBack,
    Result, Retire, Sink,
};

/// The transform settings that affect stored rows. Changing any of them requires a new snapshot.
const STORED_SETTINGS: [&str; 5] = ["attribute", "sources", "model", "dimensions", "element"];

/// A sink that can store embeddings.
pub trait StoresEmbeddings: Sink {
    /// Opens the sink like [`Sink::open`], with transforms that have already been validated.
    fn open_with(
        host: Self::Host,
        context: Context<Self::Config>,
        transforms: Vec<Transform>,
    ) -> Result<(Self, Option<String>)>;

    /// Runs the sink's own checks for [`Diagnose::diagnose`], after the embeddings services have
    /// been checked.
    fn diagnose_target(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Writes a batch like [`Sink::write`], for a sink that was opened with [`Self::open_with`].
    fn write_embedded<B: Batch>(
        &mut self,
        batch: &mut B,
        expected: Option<&str>,
        next: &str,
    ) -> Result {
        self.write(batch, expected, next)
    }
}

/// The sink's own settings `C`, extended by the setting `transforms`.
pub struct WithTransforms<C> {
    settings: C,
    transforms: Vec<Transform>,
}

// Written by hand, because `#[serde(flatten)]` would accept unknown settings.
impl<'de, C: DeserializeOwned> Deserialize<'de> for WithTransforms<C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut all = Map::deserialize(deserializer)?;
        let transforms = all.remove("transforms").unwrap_or_else(|| json!([]));
        Ok(Self {
            transforms: serde_json::from_value(transforms).map_err(D::Error::custom)?,
            settings: serde_json::from_value(all.into()).map_err(D::Error::custom)?,
        })
    }
}

impl<C: JsonSchema> JsonSchema for WithTransforms<C> {
    fn schema_name() -> Cow<'static, str> {
        C::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut transforms = generator.subschema_for::<Vec<Transform>>();
        let about = "Vectors that an embeddings service computes from columns.";
        transforms.insert("description".into(), about.into());
        let mut schema = C::json_schema(generator);
        let members = schema.ensure_object();
        members.insert("mz:embeddings".into(), "transforms".into());
        members.insert("mz:prepares-repairs".into(), true.into());
        if let Some(Value::Object(properties)) = members.get_mut("properties") {
            properties.insert("transforms".into(), transforms.into());
        }
        if let Value::Array(stored) = members.entry("mz:stored-settings").or_insert(json!([])) {
            stored.extend(STORED_SETTINGS.map(|name| format!("transforms/*/{name}").into()));
        }
        schema
    }
}

/// Wraps the sink `S`, and adds the setting `transforms` to it.
pub struct WithEmbeddings<S> {
    sink: S,
    transforms: Vec<Transform>,
    /// The error to return from every write with data, if a view has lost the source columns of a
    /// transform. `open` does not return this error, so that the sink can still be opened and
    /// retired.
    write_error: Option<Error>,
}

impl<S: StoresEmbeddings> Sink for WithEmbeddings<S> {
    type Host = S::Host;
    type Config = WithTransforms<S::Config>;

    fn describe() -> Description {
        S::describe()
    }

    fn open(host: S::Host, context: Context<Self::Config>) -> Result<(Self, Option<String>)> {
        let WithTransforms {
            settings,
            transforms,
        } = context.config;
        for transform in &transforms {
            transform.check(None)?;
            check_names("transforms.sources", &transform.sources, &context.views)?;
        }
        let context = Context {
            sink_id: context.sink_id,
            config: settings,
            views: context.views,
        };
        let views = context.views.clone();
        let (sink, stored) = S::open_with(host, context, transforms.clone())?;
        let write_error = lost_source(&transforms, &views, stored.as_deref());
        Ok((
            Self {
                sink,
                transforms,
                write_error,
            },
            stored,
        ))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        self.sink.checkpoint()
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        if let Some(write_error) = &self.write_error
            && batch.info().upper > batch.info().lower
        {
            return Err(write_error.clone());
        }
        self.sink.write_embedded(batch, expected, next)
    }

    fn close(&mut self) {
        self.sink.close();
    }
}

impl<S: StoresEmbeddings<Host: Http + Clock + Log + Default>> Diagnose for WithEmbeddings<S> {
    fn diagnose(&mut self) -> Result<Vec<String>> {
        for transform in &self.transforms {
            check_service(&S::Host::default(), transform)?;
        }
        self.sink.diagnose_target()
    }
}

impl<S: StoresEmbeddings + Maintain> Maintain for WithEmbeddings<S> {
    fn maintain(&mut self, committed: u64) -> Result {
        self.sink.maintain(committed)
    }
}

impl<S: StoresEmbeddings + ReadBack> ReadBack for WithEmbeddings<S> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page> {
        self.sink.rows(view, after, max)
    }
}

impl<S: StoresEmbeddings + Retire> Retire for WithEmbeddings<S> {
    fn belongings(&mut self) -> Result<Vec<String>> {
        self.sink.belongings()
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result {
        self.sink.retire(expected, keep_data)
    }
}
