//! Pins the names in `--from` and `--query` to the objects that they resolved to in earlier runs.
//!
//! The sink id is derived from the object's full name. If an unqualified name resolved to another
//! schema while its object is dropped, a new sink would write that schema's rows to the same
//! target.

use std::time::Duration;

use mz_sink_config::Config;
use mz_sink_config::provenance::Resolution;
use mz_sink_core::catalog::{CatalogError, ObjectRef, split_name};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::owner::{Claimed, Hex};
use mz_sink_core::session::SessionError;
use mz_sink_driver::Sink as _;
use serde_json::json;

use super::catalog::{Catalog, Found, Namespace};
use super::draft::inspect;
use super::source::{SourceObject, View, quoted};
use super::{Request, database_location};
use crate::state::{self, address};
use crate::{Deployment, Failure};

/// The timeout for reading a checkpoint from the target while deriving a configuration.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

type FullName = [String; 3];

/// An object name from the command line, with what is known about its resolution.
struct Name<'a> {
    object: &'a ObjectRef,
    /// Identifies this name among the recorded resolutions. See [`Resolution::scope`].
    scope: Hex<8>,
    /// The full names that this name can refer to, in the order of the search path.
    candidates: Vec<FullName>,
    earlier: Option<Resolution>,
}

impl Name<'_> {
    fn reference(&self) -> ObjectRef {
        match (self.object, &self.earlier) {
            (ObjectRef::Named(_), Some(earlier)) => ObjectRef::Named(quoted(&earlier.full_name)),
            (object, _) => object.clone(),
        }
    }

    /// Returns the full names that this name may have referred to in an earlier run. The name in
    /// `found` comes first. It is followed by the candidates that precede it on the search path and
    /// do not exist now.
    fn alternatives(&self, found: &Found) -> Vec<FullName> {
        let resolved = match (found, self.object) {
            (Ok(_), ObjectRef::Query(_)) => return self.candidates.clone(),
            (Ok(found), ObjectRef::Named(_)) => Some(found.full_name()),
            (Err(_), _) => None,
        };
        let candidates = self.candidates.iter();
        let missing = candidates.take_while(|candidate| Some(*candidate) != resolved);
        resolved.into_iter().chain(missing).cloned().collect()
    }
}

fn is_missing(error: &CatalogError) -> bool {
    use CatalogError::{Ambiguous, Unknown, UnknownInput};
    matches!(error, Unknown(_) | UnknownInput(_) | Ambiguous { .. })
}

impl Request<'_> {
    /// Looks up the source objects, and returns each with its [`Resolution::scope`]. An object that
    /// the sink has read before is allowed to be missing.
    pub(super) async fn resolve(
        &self,
        config: &Config,
        objects: &[ObjectRef],
    ) -> Result<Vec<(SourceObject, Hex<8>)>, Failure> {
        let mut catalog = Catalog::of(config).await?;
        let resolved = self.resolve_in(&mut catalog, config, objects).await;
        catalog.close().await;
        resolved
    }

    async fn resolve_in(
        &self,
        catalog: &mut Catalog,
        config: &Config,
        objects: &[ObjectRef],
    ) -> Result<Vec<(SourceObject, Hex<8>)>, Failure> {
        let namespace = catalog.namespace().await?;
        let recorded = state::resolutions(config);
        let name = |object| self.name(object, &namespace, config, &recorded);
        let mut names: Vec<_> = objects.iter().map(name).collect();
        let references = |names: &[Name<'_>]| Vec::from_iter(names.iter().map(Name::reference));
        let mut found = catalog.find(&references(&names)).await?;

        let may_have_moved = |(name, found): (&Name<'_>, &Found)| {
            name.earlier.is_none()
                && match found {
                    Ok(_) => name.alternatives(found).len() > 1,
                    // `init` cannot work without the object, so it need not search for a
                    // checkpoint.
                    Err(error) => is_missing(error) && !self.is_saved,
                }
        };
        if names.iter().zip(&found).any(may_have_moved)
            && let Some(stored) = self.probe(config, &namespace, &names, &found).await
        {
            for (name, found) in names.iter_mut().zip(&found) {
                let earlier = self.resolution_in(&stored, name, found);
                name.earlier = name.earlier.take().or(earlier);
            }
            found = catalog.find(&references(&names)).await?;
        }

        let mut sources = Vec::new();
        for (name, found) in names.into_iter().zip(found) {
            let mut source = match (found, name.earlier) {
                (Ok(found), _) => found,
                (Err(error), Some(earlier)) if is_missing(&error) => {
                    SourceObject::missing(earlier, catalog)
                }
                (Err(error), _) => return Err(catalog.explain(error).await),
            };
            source.query = self.query.map(|(sql, name)| (sql.into(), name.into()));
            sources.push((source, name.scope));
        }
        Ok(sources)
    }

    fn name<'a>(
        &self,
        object: &'a ObjectRef,
        namespace: &Namespace,
        config: &Config,
        recorded: &[Resolution],
    ) -> Name<'a> {
        let (parts, sql) = match (object, self.query) {
            (ObjectRef::Query(sql), Some((_, name))) => {
                (["", "", name].map(String::from).into(), Some(sql))
            }
            _ => (split_name(object.label()).unwrap_or_default(), None),
        };
        let Namespace {
            environment,
            database,
            search_path,
        } = namespace;
        let target = json!([database_location(self.target), address::destination(config)]);
        let scope = json!([environment, database, search_path, target, parts, sql]);
        let scope = address::digest(&scope.to_string());
        let full = |parts: [&String; 3]| parts.map(String::clone);
        Name {
            candidates: match &parts[..] {
                [name] => Vec::from_iter(
                    search_path
                        .iter()
                        .map(|schema| full([database, schema, name])),
                ),
                [schema, name] => vec![full([database, schema, name])],
                [database, schema, name] => vec![full([database, schema, name])],
                _ => Vec::new(),
            },
            earlier: recorded
                .iter()
                .find(|resolution| resolution.scope == scope)
                .cloned(),
            object,
            scope,
        }
    }

    /// Searches for an existing checkpoint under each sink id that could be derived from these
    /// flags. Used when this machine has no record of how the object names resolved in earlier
    /// runs.
    async fn probe(
        &self,
        config: &Config,
        namespace: &Namespace,
        names: &[Name<'_>],
        found: &[Found],
    ) -> Option<Checkpoint> {
        let inspection = match self.builtin() {
            Some(_) if !self.overrides.sets("sink") => None,
            _ => Some(inspect(self.component, config).await.ok()?),
        };
        let first = names.first()?;
        let inspection = inspection.as_ref();
        let alternatives = match &first.earlier {
            Some(earlier) => vec![earlier.full_name.clone()],
            None => first.alternatives(found.first()?),
        };
        for full_name in alternatives {
            let view = |(name, found): (&Name<'_>, &Found)| View {
                full_name: (name.alternatives(found).pop()).unwrap_or(View::example().full_name),
                sql: self.query.map(|(sql, _)| sql.into()),
                ..View::example()
            };
            let mut views: Vec<_> = names.iter().zip(found).map(view).collect();
            // The sink id depends only on the first view.
            views[0].full_name = full_name;
            let scaffold = self.scaffold(views, inspection).ok()?;
            let (_, configured) = self.configure(&scaffold, inspection, false).ok()?;
            let id = configured.config.sink_id.clone();
            let read = tokio::time::timeout(PROBE_TIMEOUT, self.read_checkpoint(configured.config));
            let Some(text) = read.await.ok()?.ok().flatten() else {
                continue;
            };
            let claimed = Claimed::of(&text);
            let has_query = match first.object {
                // Accept the checkpoint only if the query is unchanged. In an edited query, a
                // missing input is more likely a typo than a dropped object.
                ObjectRef::Query(sql) => (claimed.binding.and_then(|binding| binding.query))
                    .is_some_and(|query| query.text == address::of_query(sql)),
                ObjectRef::Named(_) => true,
            };
            if has_query
                && claimed
                    .environment
                    .is_none_or(|environment| environment == namespace.environment)
            {
                return Checkpoint::parse(&text, &id).ok();
            }
        }
        None
    }

    pub(super) async fn read_checkpoint(&self, config: Config) -> Result<Option<String>, Failure> {
        let mut deployment = Deployment::load(self.component, config, None).await?;
        deployment.known_objects = deployment.prefetched_objects();
        let mut sink = deployment.unrecorded_sink()?;
        // Built-in sinks other than `postgres` must be opened with their views, and create nothing
        // when opened. Any other sink may create tables, so it is opened without views.
        if self
            .builtin()
            .is_some_and(|builtin| builtin.name != "postgres")
        {
            let mut source = deployment.source();
            let session = deployment.session();
            let standing = mz_sink_driver::standing(&mut source, &mut sink, &session).await;
            return Ok(standing
                .map_err(|error| Failure::of_session(&error))?
                .stored);
        }
        let mut stored = sink.open(&[]).await;
        if stored.is_err() && sink.uses_store() {
            stored = sink.checkpoint().await;
        }
        sink.close().await;
        stored.map_err(|error| Failure::of_session(&SessionError::of_sink("open", error)))
    }

    fn resolution_in(
        &self,
        stored: &Checkpoint,
        name: &Name<'_>,
        found: &Found,
    ) -> Option<Resolution> {
        name.alternatives(found).into_iter().find_map(|full_name| {
            let mut views = stored.views.iter();
            let view =
                views.find(|view| self.query.is_some() || view.object == full_name.join("."))?;
            Some(Resolution {
                scope: name.scope,
                full_name,
                columns: view.columns.iter().map(|column| column.0.clone()).collect(),
                key: view.key.clone(),
            })
        })
    }
}
