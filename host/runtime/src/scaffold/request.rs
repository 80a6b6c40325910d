//! Derives a valid configuration from `--from`, `--to` and the other flags.

use std::path::Path;
use std::time::Instant;

use mz_sink_builtins::{Builtin, Preset};
use mz_sink_config::provenance::{CommandLine, Resolution};
use mz_sink_config::{ComponentPlace, Config, Document};
use mz_sink_core::catalog::ObjectRef;
use mz_sink_core::statements::identifier;
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_message::Message;
use mz_sink_sandbox::Inspection;
use toml::Value;

use super::catalog::missing_url;
use super::draft::{Configured, Draft, inspect};
use super::source::{SourceObject, View, keys_by_source};
use super::{Overrides, Scaffold, URL, bad_flag, grants, portable_name, variable};
use crate::{Failure, load, state};

/// The command-line flags that describe a sink without a configuration file.
pub struct Request<'a> {
    /// The location of the sink's component.
    pub component: &'a ComponentPlace,
    /// The values of `--from`.
    pub objects: &'a [String],
    /// The values of `--query` and `--name`, which are used instead of `objects`.
    pub query: Option<(&'a str, &'a str)>,
    /// The values of `--key`.
    pub keys: &'a [String],
    /// A callback that asks the user for the key columns of an object without a key. It returns an
    /// empty list if it cannot prompt.
    pub ask_key: fn(&SourceObject) -> Result<Vec<String>, Failure>,
    /// The value of `--to`.
    pub target: &'a str,
    /// The flags that edit the configuration, such as `--set`.
    pub overrides: &'a Overrides,
    /// The path of the configuration file, which need not exist. Relative paths are resolved
    /// against it.
    pub path: &'a Path,
    /// Whether the configuration will be written to `path`.
    pub is_saved: bool,
}

impl Request<'_> {
    /// Derives the configuration. The returned preset lists the privileges needed both in
    /// Materialize and in the target.
    pub async fn derive(&self) -> Result<(Configured, Preset), Failure> {
        self.check_conflicts()?;
        // Report an unknown sink first. Otherwise the error would blame `--to`, whose valid values
        // depend on the sink.
        if let ComponentPlace::File(path) = self.component
            && self.builtin().is_none()
            && load::is_unknown(path)
        {
            return Err(load::unknown_sink("component", path));
        }
        let (objects, flag) = match self.query {
            Some((sql, _)) => (vec![ObjectRef::query(sql)], "--query"),
            None => (
                self.objects
                    .iter()
                    .map(|object| ObjectRef::Named(object.clone()))
                    .collect(),
                "--from",
            ),
        };
        if variable(URL).is_none() && !self.overrides.sets("materialize") {
            return Err(missing_url(flag));
        }
        // Build a provisional configuration with example views first. The real views cannot be
        // looked up yet, because the flags can change how to reach Materialize and the component.
        let draft = self.draft(&self.scaffold(vec![View::example(); objects.len()], None)?)?;
        let config = draft.parse(&draft.edited(None)?)?;
        let resolved = self.resolve(&config, &objects).await?;
        let (sources, scopes): (Vec<_>, Vec<_>) = resolved.into_iter().unzip();
        let found = sources.iter().map(|source| source.resolved.clone());
        let lookup = Some((Instant::now(), found.collect::<Vec<_>>()));
        let keys = keys_by_source(&sources, self.keys)?;
        let inspection = if self.builtin().is_none() || self.overrides.sets("sink") {
            Some(inspect(self.component, &config).await?)
        } else {
            None
        };
        let inspection = inspection.as_ref();
        let envelope = config
            .source
            .envelope
            .or(inspection.map(|inspection| inspection.envelope));
        let mut views = Vec::new();
        for (source, given) in sources.iter().zip(&keys) {
            views.push(source.view(match source.key(given) {
                Err(_) if given.is_empty() && envelope == Some(Envelope::Diff) => Vec::new(),
                Err(_) if given.is_empty() => match (self.ask_key)(source)? {
                    asked if asked.is_empty() => {
                        return Err(source.no_key(sources.len() > 1, self.takes_no_key(inspection)));
                    }
                    asked => source.key(&asked)?,
                },
                key => key?,
            }));
        }
        let kept = self.with_earlier_keys(views, &sources, &keys, &config, inspection);
        let scaffold = self.scaffold(Box::pin(kept).await?, inspection)?;
        // Only a custom sink may put a new checkpoint file in the state directory. Built-in sinks
        // use the working directory, which may be the only directory that a container persists.
        let may_create = !self.is_saved && self.builtin().is_none();
        let (draft, mut configured) = self.configure(&scaffold, inspection, may_create)?;
        self.check_names(&configured.config, &scaffold.views)?;
        // By default, the `postgres` and `redis` sinks take a new snapshot after lost history. That
        // is slow for a large view, so configure a resync instead.
        let setting = ["source", "on_history_loss"];
        if self.is_saved
            && self
                .builtin()
                .is_some_and(|builtin| matches!(builtin.name, "postgres" | "redis"))
            && envelope != Some(Envelope::Diff)
            && configured.document.get(&setting).is_none()
            && SourceObject::is_any_large(&sources, &configured.config).await
        {
            configured
                .document
                .set(flag, &setting, "resync".into())
                .map_err(bad_flag)?;
            configured.config = draft.parse(&configured.document)?;
            let note = "note     the source is large, so source.on_history_loss is \"resync\"";
            configured.summary.push(note.into());
        }
        configured.config.provenance.lookup.clone_from(&lookup);
        if !self.is_saved && self.continues_typed(&configured.config, inspection).await {
            let set = configured
                .document
                .set(flag, &["source", "typed_values"], true.into());
            set.map_err(bad_flag)?;
            configured.config = draft.parse(&configured.document)?;
        }
        let provenance = &mut configured.config.provenance;
        provenance.lookup = lookup;
        for ((source, view), scope) in sources.iter().zip(&scaffold.views).zip(scopes) {
            provenance.names.push(Resolution {
                scope,
                full_name: view.full_name.clone(),
                columns: source.columns().into_iter().map(String::from).collect(),
                key: view.key.clone(),
            });
            provenance.has_read_objects |= source.is_missing();
            if source.is_missing() && self.query.is_none() {
                configured.summary.push(format!(
                    "note     {} is missing, but the sink has read it before; to read another \
                     object instead, give --from its full name",
                    mz_sink_message::names::quoted_if_bare(&view.label())
                ));
            }
        }
        if self.is_saved {
            Box::pin(self.refuse_changed_sink(&configured.config)).await?;
        }
        configured.summary = self.summary(&scaffold, &configured);
        let privileges = SourceObject::privileges_of(&sources)
            + &target_privileges(&scaffold, &configured.config);
        let mut preset = scaffold.preset;
        preset.privileges = privileges;
        let identities = [
            "signing.aws.identity",
            "signing.google.identity",
            "secrets.google_key",
        ];
        preset.needs_file.take_if(|_| {
            identities
                .iter()
                .any(|key| configured.document.flag_for(key).is_some())
        });
        Ok((configured, preset))
    }

    /// Applies the flags. With `may_create`, a new checkpoint file is put into the state directory.
    pub(super) fn configure(
        &self,
        scaffold: &Scaffold,
        inspection: Option<&Inspection>,
        may_create: bool,
    ) -> Result<(Draft<'_>, Configured), Failure> {
        let draft = self.draft(scaffold)?;
        let mut configured = draft.finish(inspection, grants::system_resolver)?;
        if configured.document.flag_for("checkpoint.store").is_none()
            && let Some(file) = state::derived_checkpoint(&configured.config, may_create)
        {
            let store = format!("file:{}", file.display());
            configured
                .document
                .set("--to", &["checkpoint", "store"], store.into())
                .map_err(bad_flag)?;
            configured.config = draft.parse(&configured.document)?;
        }
        Ok((draft, configured))
    }

    /// Returns whether the sink is known to deliver a view without a key, under the diff envelope.
    fn takes_no_key(&self, inspection: Option<&Inspection>) -> bool {
        match self.builtin() {
            Some(builtin) => !matches!(builtin.name, "opensearch" | "redis" | "turbopuffer"),
            None => inspection.is_some_and(|sink| sink.guarantee == Guarantee::AtLeastOnce),
        }
    }

    pub(super) fn builtin(&self) -> Option<&'static Builtin> {
        Builtin::named(&self.component.to_string())
    }

    pub(super) fn scaffold(
        &self,
        views: Vec<View>,
        inspection: Option<&Inspection>,
    ) -> Result<Scaffold, Failure> {
        // Make the component's path absolute if the configuration file is in another directory,
        // because a relative path would be resolved against that file.
        let component = match self.component {
            ComponentPlace::File(file) if self.path.parent() != Some(Path::new("")) => {
                ComponentPlace::File(
                    std::path::absolute(file).map_err(|error| bad_flag(Message::new(error)))?,
                )
            }
            other => other.clone(),
        };
        let mut scaffold = match self.builtin() {
            Some(builtin) => Scaffold::of_builtin(builtin, views, self.target)?,
            None => Scaffold::of_component(component, inspection, views, self.target)?,
        };
        if let Some(id) = self.overrides.sink_id() {
            scaffold.sink_id = id;
        }
        Ok(scaffold)
    }

    pub(super) fn draft(&self, scaffold: &Scaffold) -> Result<Draft<'_>, Failure> {
        let base = Document::parse(&scaffold.toml(), self.path)?;
        let grants = base.get(&["grants", "http"]).and_then(Value::as_array);
        let urls = grants
            .into_iter()
            .flatten()
            .filter_map(|grant| grant.get("url").unwrap_or(grant).as_str());
        Ok(Draft {
            targets: urls.map(String::from).collect(),
            base,
            path: self.path,
            overrides: self.overrides,
            command_line: CommandLine::Derived,
            credential: scaffold.preset.credential.clone(),
        })
    }

    /// Rejects a `--set` of a setting that the sink id is derived from, and an empty `--name`.
    fn check_conflicts(&self) -> Result<(), Failure> {
        let keys = [
            "source.object",
            "source.query",
            "component.file",
            "component.image",
        ];
        match keys.into_iter().find(|key| self.overrides.sets(key)) {
            Some(key) => {
                let problem = format!("--set {key} conflicts with the other arguments");
                Err(bad_flag(problem).advise("remove it"))
            }
            None if self.query.is_some_and(|(_, name)| name.is_empty()) => {
                Err(bad_flag("--name is empty").advise("for example, --name large_orders"))
            }
            None => Ok(()),
        }
    }

    /// Rejects two views that the sink would see under the same name.
    fn check_names(&self, config: &Config, views: &[View]) -> Result<(), Failure> {
        let mut names = Vec::new();
        for (index, (configured, view)) in config.source.views().into_iter().zip(views).enumerate()
        {
            let name = configured.name.unwrap_or_else(|| view.full_name[2].clone());
            if names.contains(&name) {
                let problem = format!("--from names two objects that are called {name:?}");
                return Err(bad_flag(problem).advise(format!(
                    "remove one, or rename it with --set source.views.{index}.name=NAME"
                )));
            }
            names.push(name);
        }
        Ok(())
    }

    fn summary(&self, scaffold: &Scaffold, configured: &Configured) -> Vec<String> {
        let mut lines = vec![format!("sink id  {}", configured.config.sink_id)];
        for (view, parsed) in scaffold.views.iter().zip(configured.config.source.views()) {
            lines.push(format!("source   {}", view.label()));
            if !parsed.key.is_empty() {
                lines.push(format!("key      {}", parsed.key.join(", ")));
            }
        }
        lines.extend_from_slice(&configured.summary);
        // A dot in `--name` is only a warning, because the target may accept such a name.
        if let Some((_, name)) = self.query
            && let Some((schema, table)) = name.rsplit_once('.')
            && configured.config.postgres_for_sink().next().is_some()
        {
            lines.push(format!(
                "warning  --name {name} names a table with a dot in its name; for a table in the \
                 schema {schema}, pass --name {table} --set sink.schema={schema}"
            ));
        }
        if let Some(declaration) = &scaffold.declaration
            && declaration.setting.is_none()
        {
            lines.push(
                "note     the component declares no setting for --to, so it is only granted".into(),
            );
        }
        // Such a change can be a correction or a second job, and only the operator knows which.
        let content = ["sink.body", "sink.headers"];
        if self.overrides.sink_id().is_none() && content.iter().any(|key| self.overrides.sets(key))
        {
            lines.push(
                "note     commands that differ only in their body or in an added header share a \
                 checkpoint; give a second job its own --sink-id"
                    .into(),
            );
        }
        lines
    }
}

/// Returns the preset's privileges, adjusted to the schema, index or namespace that `--set` has
/// chosen.
fn target_privileges(scaffold: &Scaffold, config: &Config) -> String {
    let setting = |name: &str| config.sink[name].as_str();
    let mut privileges = scaffold.preset.privileges.clone();
    if let Some(schema) = setting("schema").filter(|schema| *schema != "public") {
        privileges = privileges.replacen(
            "SCHEMA public",
            &format!("SCHEMA {}", identifier(schema)),
            1,
        );
    }
    if let Some(name) = setting("namespace").or(setting("index")) {
        let derived = portable_name(&scaffold.views[0].full_name[2]);
        for end in ["*", "-*"] {
            privileges = privileges.replace(&format!(" {derived}{end}"), &format!(" {name}{end}"));
        }
    }
    privileges
}
