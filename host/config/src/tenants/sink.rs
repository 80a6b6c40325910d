//! What a tenant writes about a sink.

use std::fs::Metadata;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroUsize;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mz_sink_builtins::Builtin;
use mz_sink_message::{Message, setting};
use schemars::JsonSchema;

use super::files::{File, file_inside, fingerprint, written};
use super::name::SinkName;
use super::objects;
use super::operator::{Serve, Tenant};
use super::settings::{self, Setting};
use crate::admin::Admin;
use crate::checkpoint::{Checkpoint, CheckpointStore};
use crate::component::Component;
use crate::dead_letter::DeadLetter;
use crate::error::ConfigError;
use crate::file::{self, Buffer, Commit, Retry};
use crate::json_schema::AnyTable;
use crate::ledger::LedgerStore;
use crate::materialize::Materialize;
use crate::source::Source;
use crate::target::TargetSection;
use crate::{ComponentPlace, Config, HttpRate, Image, VerifySettings, parse, registry};

/// The settings that only the operator can make, separated by spaces. The error for one says so.
const OF_OPERATOR: &str = "sink_id materialize grants capabilities secrets signing postgres registries \
    checkpoint buffer dead_letter ledger limits admin status_token deploy_token recovery_token";

/// A sink's configuration file.
#[derive(Debug, serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct SinkFile {
    /// Accepted for older configurations. It has no effect.
    #[serde(rename = "version")]
    #[schemars(range(min = 1, max = parse::VERSION))]
    _version: Option<i64>,
    /// Whether the sink runs.
    #[serde(default = "yes")]
    enabled: bool,
    #[serde(default)]
    component: ComponentFile,
    /// What the sink reads.
    source: Source,
    #[serde(default)]
    commit: Commit,
    #[serde(default)]
    retry: Retry,
    #[serde(default)]
    verify: VerifySettings,
    #[serde(default)]
    target: TargetSection,
    /// The settings of the component. `mz-wasm-sink inspect` lists them.
    #[serde(default)]
    #[schemars(with = "AnyTable")]
    sink: toml::Table,
}

fn yes() -> bool {
    true
}

/// Which component runs.
#[derive(Debug, Default, serde::Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
struct ComponentFile {
    /// A file in the tenant's directory, or a built-in sink. Default: the sink's name with `.wasm`.
    file: Option<PathBuf>,
    /// An image reference: `oci://REGISTRY/NAME@sha256:DIGEST`.
    #[schemars(with = "crate::json_schema::Image")]
    image: Option<String>,
    /// The digest that the component must have: `sha256:` and 64 hex digits.
    #[schemars(with = "crate::json_schema::Digest")]
    digest: Option<String>,
}

impl Tenant {
    /// Reads the file of a tenant, and checks it with a sink that has only defaults.
    pub(super) fn read(
        file: &File,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let tenant = Self::parse(file, env)?;
        tenant.default_config(file, env)?;
        Ok(tenant)
    }

    /// The configuration of a sink that has only defaults.
    pub(super) fn default_config(
        &self,
        file: &File,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Config, ConfigError> {
        let least = File {
            text: "source.object = 'o'".into(),
            ..file.clone()
        };
        let name = SinkName {
            tenant: file.name.clone(),
            sink: "check".into(),
        };
        SinkFile::read(&least)?.config(&name, &file.path, self, &Serve::default(), env)
    }
}

impl SinkFile {
    /// Reads the file of a sink.
    pub fn read(file: &File) -> Result<Self, ConfigError> {
        parse::read(&file.text, &file.path).map_err(|error| match error {
            ConfigError::Field { field, .. } if OF_OPERATOR.split(' ').any(|key| key == field) => {
                let message =
                    Message::new("only the operator can set this, in the tenant's settings")
                        .advise("remove it");
                file.invalid(&field, message)
            }
            error => error,
        })
    }

    /// The sink with all its settings, from its own file and its tenant.
    pub fn describe(
        self,
        name: &SinkName,
        own: &Arc<File>,
        (tenant, of_tenant): &(Tenant, Arc<File>),
        serve: &Serve,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<TenantSink, ConfigError> {
        self.check_objects(tenant, own)?;
        let mut content = DefaultHasher::new();
        (&own.text, tenant.digest).hash(&mut content);
        // The other settings of the process do not concern the worker.
        (&serve.state_dir, &serve.cache_dir, serve.cache_size).hash(&mut content);
        let component = match (&self.component.image, self.builtin(own)) {
            (None, Some(builtin)) => ComponentPlace::File(builtin.path()),
            (Some(image), _) => ComponentPlace::Image(self.image(image, tenant, own)?),
            (None, None) => {
                let (path, about) = self.component(own, tenant.limits.component.size)?;
                (about.ino(), about.len(), written(&about)).hash(&mut content);
                ComponentPlace::File(path)
            }
        };
        let content = content.finish();
        let enabled = self.enabled;
        let mut config = self.config(name, &own.path, tenant, serve, env)?;
        config.notes = tenant.notes.clone();
        config.operator_file = Some(of_tenant.path.clone());
        let by_default = tenant.sinks.saturating_mul(10);
        let sessions = tenant.sessions.map_or(by_default, NonZeroUsize::get);
        config.provenance.sessions = Some(sessions.min(serve.sessions.max(1)));
        Ok(TenantSink {
            config,
            component,
            enabled,
            paused: None,
            content,
            written: fingerprint((content, own.written, of_tenant.written)),
            tenant_written: of_tenant.written,
            grants: tenant.digest,
            share: tenant.share.get(),
            sessions,
            http_rate: tenant.http_rate,
            files: [own.clone(), of_tenant.clone()],
        })
    }

    /// The settings of the sink, its tenant and the process together. Errors name `path`.
    pub fn config(
        self,
        name: &SinkName,
        path: &Path,
        tenant: &Tenant,
        serve: &Serve,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Config, ConfigError> {
        let folder = serve.state_dir.join(&name.tenant).join(&name.sink);
        let tenant = tenant.clone();
        let checkpoint = tenant.checkpoint.store;
        let letters = tenant.dead_letter.store;
        let mut ledger = tenant.ledger;
        ledger
            .store
            .get_or_insert_with(|| LedgerStore::File(folder.join("ledger")));
        let file = file::File {
            _version: None,
            sink_id: format!("{}.{}", name.tenant, name.sink),
            materialize: Materialize {
                memory_budget: serve.materialize.memory_budget,
                ..tenant.materialize
            },
            source: self.source,
            commit: self.commit,
            buffer: Buffer {
                memory: tenant.buffer.memory,
                spill: tenant.buffer.spill,
                dir: Some(folder.clone()),
            },
            retry: self.retry,
            verify: self.verify,
            target: self.target,
            dead_letter: DeadLetter {
                path: letters.is_none().then(|| folder.join("dead-letters.jsonl")),
                store: letters,
                log_key: false,
            },
            grants: tenant.grants,
            capabilities: tenant.capabilities,
            secrets: tenant.secrets,
            signing: tenant.signing,
            postgres: tenant.postgres,
            registries: tenant.registries,
            checkpoint: Checkpoint {
                store: checkpoint.or(Some(CheckpointStore::File(folder.join("checkpoint")))),
                is_offered: true,
            },
            ledger,
            limits: tenant.limits,
            admin: Admin::default(),
            component: Component {
                file: None,
                image: None,
                digest: self.component.digest,
                cache_dir: Some(serve.cache_dir.clone()),
                cache_size: serve.cache_size,
                fetched_dir: Some(serve.fetched_dir(&name.tenant)),
            },
            sink: self.sink,
            test: Default::default(),
        };
        Ok(Config {
            runner: mz_sink_core::recovery::Runner::Supervisor,
            allowed_objects: Some(tenant.objects),
            ..Config::new(file, path, false, env)?
        })
    }

    fn check_objects(&self, tenant: &Tenant, own: &File) -> Result<(), ConfigError> {
        // Only the server knows what a query reads, so each lookup checks that.
        if self.source.query.is_some() {
            if tenant.allow_queries {
                return Ok(());
            }
            let message = Message::new("is not allowed for this tenant").advise_with(
                "name a view in {}, or ask the operator to set allow_queries = true",
                [setting("source.object")],
            );
            return Err(own.invalid("source.query", message));
        }
        let views = self.source.views();
        let mut names = views.iter().filter_map(|view| view.object.name());
        let Some(name) = names.find(|name| !objects::allow(&tenant.objects, name)) else {
            return Ok(());
        };
        let field = match self.source.object {
            Some(_) => "source.object",
            None => "source.views",
        };
        let message = Message::new(format!(
            "{} is not among the tenant's objects ({})",
            mz_sink_message::names::quoted_if_bare(name),
            tenant.objects.join(", ")
        ))
        .advise("use a fully qualified name (database.schema.object), or ask the operator");
        Err(own.invalid(field, message))
    }

    /// The name of a component, which must be in a registry of the tenant.
    fn image(&self, name: &str, tenant: &Tenant, own: &File) -> Result<Image, ConfigError> {
        let wrong = |message: Message| own.invalid("component.image", message);
        if self.component.file.is_some() {
            let message = Message::new("conflicts with component.file").advise("keep one of them");
            return Err(wrong(message));
        }
        let image = Image::parse(name).map_err(wrong)?;
        match registry::find(&tenant.registries, &image) {
            Some(_) => Ok(image),
            None => {
                let granted = tenant.registries.values();
                let granted: Vec<_> = granted.map(|registry| registry.url.as_str()).collect();
                Err(wrong(
                    Message::new(format!(
                        "is not in one of the tenant's registries ({})",
                        match granted.is_empty() {
                            true => "none are configured".to_owned(),
                            false => granted.join(", "),
                        }
                    ))
                    .advise("use one of them, or ask the operator"),
                ))
            }
        }
    }

    fn builtin(&self, own: &File) -> Option<&'static Builtin> {
        Builtin::resolve_in(own.path.parent()?, self.component.file.as_ref()?)
    }

    /// The component, which must be in the folder of the tenant and have at most `most` bytes.
    fn component(&self, own: &File, most: u64) -> Result<(PathBuf, Metadata), ConfigError> {
        let folder = own.path.parent().unwrap_or(Path::new(""));
        let file = self.component.file.clone();
        let file = file.unwrap_or_else(|| format!("{}.wasm", own.name).into());
        let wrong = |message: Message| {
            own.invalid(
                "component.file",
                message.after(format!("{} ", file.display())),
            )
        };
        let path = folder.join(&file);
        // One message for every cause, so that it says nothing about the files of others.
        let about = file_inside(folder, &path).ok_or_else(|| {
            let text =
                Message::new("is missing or unusable: it must be a file in the tenant's directory")
                    .advise("put the component there, or name another file");
            wrong(text)
        })?;
        if about.len() > most {
            return Err(wrong(
                format!(
                    "has {} bytes, but `limits.component.size` allows {most}",
                    about.len()
                )
                .into(),
            ));
        }
        Ok((path, about))
    }
}

/// A sink, as the directory describes it.
#[derive(Clone, Debug)]
pub struct TenantSink {
    /// Its settings, together with those of its tenant and of the process.
    pub config: Config,
    /// The component.
    pub component: ComponentPlace,
    /// Whether it runs.
    pub enabled: bool,
    /// Whether it is paused, if its source declares that. Otherwise operators pause it through the
    /// admin API.
    pub paused: Option<bool>,
    /// Changes with every file that concerns the sink, and with the component.
    pub content: u64,
    /// Changes also when one of these files was only written again.
    pub written: u64,
    /// Changes when the file of the tenant was written.
    pub tenant_written: i128,
    /// Changes with what this file grants, and not with comments.
    pub grants: u64,
    /// See [`Tenant::share`].
    pub share: u32,
    /// See [`Tenant::sessions`].
    pub sessions: usize,
    /// See [`Tenant::http_rate`].
    pub http_rate: HttpRate,
    /// Its own file, and that of its tenant.
    pub(super) files: [Arc<File>; 2],
}

impl TenantSink {
    /// The sink with its own settings, and with what the operator grants in `new`.
    ///
    /// # Errors
    /// When the operator does not grant what the sink needs.
    pub fn with_grants_of(
        &self,
        new: &Self,
        name: &SinkName,
        serve: &Serve,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let [own, _] = &self.files;
        let [_, of_tenant] = &new.files;
        let tenant = (Tenant::read(of_tenant, &env)?, of_tenant.clone());
        SinkFile::read(own)?.describe(name, own, &tenant, serve, &env)
    }

    /// All settings by name, and where each comes from.
    pub fn settings(&self) -> Vec<Setting> {
        let [own, of_tenant] = &self.files;
        settings::all(&self.config, &self.component, own, of_tenant)
    }
}
