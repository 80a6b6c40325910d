//! The types whose released signatures assume the HTTP and PostgreSQL capabilities.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use mz_sink_http::{HttpClient, RateLimiter};
use mz_sink_postgres::PostgresClient;
use mz_sink_protocol::batch::{BatchRows, SinkError};
use mz_sink_protocol::types::{Frontier, View};
use mz_sink_sandbox::{
    self as sandbox, Capabilities, CapabilityRegistry, Compiler, ComponentLimits, Counts,
    EngineOptions, Limits, LoadError, Registration, SinkComponent,
};
use mz_sink_scheduler::Share;

const BUILT_IN: CapabilityRegistry = CapabilityRegistry(&[
    Registration::of::<HttpClient>(),
    Registration::of::<PostgresClient>(),
    Registration::of::<mz_sink_redis::RedisClient>(),
]);

/// A [`sandbox::Engine`] that offers HTTP and PostgreSQL.
#[derive(Clone, Debug)]
pub struct Engine(sandbox::Engine);

impl Engine {
    /// Creates an engine.
    ///
    /// # Errors
    /// As [`sandbox::Engine::new`].
    pub fn new(options: EngineOptions) -> Result<Self, LoadError> {
        sandbox::Engine::new(options).map(|engine| Self(engine.with_capabilities(BUILT_IN)))
    }

    /// See [`sandbox::Engine::with_limits`].
    #[must_use]
    pub fn with_limits(&self, compiler: Compiler, limits: ComponentLimits) -> Self {
        Self(self.0.with_limits(compiler, limits))
    }

    /// See [`sandbox::Engine::without_compiler`].
    #[must_use]
    pub fn without_compiler(&self) -> Self {
        Self(self.0.without_compiler())
    }
}

impl Deref for Engine {
    type Target = sandbox::Engine;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// The limits, grants and settings of a sink.
#[derive(Clone)]
pub struct PluginOptions {
    /// Resource limits.
    pub limits: Limits,
    /// The HTTP capability.
    pub http: HttpClient,
    /// The PostgreSQL capability.
    pub postgres: PostgresClient,
    /// The sink's identity, also in its log lines.
    pub sink_id: String,
    /// The sink's own configuration as JSON, already validated.
    pub config_json: String,
}

/// A [`sandbox::PluginSink`] with HTTP and PostgreSQL.
#[derive(Debug)]
pub struct PluginSink(sandbox::PluginSink);

impl PluginSink {
    /// Creates a sink without an instance.
    pub fn new(component: SinkComponent, options: PluginOptions) -> Self {
        let mut capabilities = Capabilities::default();
        capabilities.insert(options.http);
        capabilities.insert(options.postgres);
        let options = sandbox::PluginOptions {
            limits: options.limits,
            capabilities,
            sink_id: options.sink_id,
            config_json: options.config_json,
        };
        Self(sandbox::PluginSink::new(component, options))
    }

    /// Like [`sandbox::PluginSink::join_others`], and applies the tenant's HTTP rate limit.
    pub fn join_others(&mut self, counts: Counts, processor: Share, limiter: RateLimiter) {
        self.0.join_others(counts, processor);
        self.capabilities_mut()
            .update(|http: &mut HttpClient| http.set_tenant_limiter(limiter));
    }
}

/// `Deref` alone would not resolve paths such as `PluginSink::open`.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) $(-> $output:ty)?;)*) => {$(
        #[doc = concat!("See [`sandbox::PluginSink::", stringify!($name), "`].")]
        pub async fn $name(&mut self, $($argument: $type),*) $(-> $output)? {
            self.0.$name($($argument),*).await
        }
    )*};
}

impl PluginSink {
    forward! {
        open(views: &[View]) -> Result<Option<String>, SinkError>;
        checkpoint() -> Result<Option<String>, SinkError>;
        write(rows: Box<dyn BatchRows>, expected: Option<String>, next: String) -> Result<(), SinkError>;
        maintain(committed: Frontier) -> Result<(), SinkError>;
        read_back(view: u32, after: Option<Vec<u8>>, max: u32) -> Result<Option<sandbox::Page>, SinkError>;
        belongings() -> Result<Option<Vec<String>>, SinkError>;
        retire(expected: &str, keep_data: bool) -> Result<bool, SinkError>;
        close();
    }

    /// See [`sandbox::PluginSink::interpose`].
    pub fn interpose(&mut self, interposer: Arc<dyn sandbox::interpose::Interposer>) {
        self.0.interpose(interposer);
    }

    /// See [`sandbox::PluginSink::usage`].
    pub fn usage(&self) -> Arc<sandbox::Usage> {
        self.0.usage()
    }
}

impl Deref for PluginSink {
    type Target = sandbox::PluginSink;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for PluginSink {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
