//! A sink component that the driver can call.

mod diagnostics;
mod page_size;
mod recording;
mod views;

use std::collections::HashMap;
use std::sync::Arc;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::declared::DeclaredColumns;
use mz_sink_core::types::{Envelope, Frontier, View};
use mz_sink_message::{Message, quoted_setting};
use wasmtime_wasi::I32Exit;

use crate::bindings::exports::materialize::sink::sink::Context;
use crate::call::Clocks;
use crate::capability::Capabilities;
use crate::component::{Instance, SinkComponent};
use crate::convert::{self, host_failure};
use crate::failed_call::FailureRecorder;
use crate::findings::SinkFindings;
use crate::host::{Account, Counts};
use crate::interpose::Interposer;
use crate::limits::{Exceeded, Limit, Limits, Usage};
use crate::state::{RequiredColumns, State, Stop};
use crate::text::clean;
use mz_sink_scheduler::Share;
use page_size::PageSize;

/// The maximum length of a trap's description in the log, in bytes. The description has a line for
/// each stack frame.
const TRAP: usize = 16 << 10;

/// The identity, configuration, limits and grants of a sink.
#[derive(Clone)]
pub struct PluginOptions {
    /// The sink's resource limits.
    pub limits: Limits,
    /// What the operator granted.
    pub capabilities: Capabilities,
    /// The sink's identity, also in its log lines.
    pub sink_id: String,
    /// The sink's own configuration as JSON, already validated against its schema.
    pub config_json: String,
}

/// Live rows of one view in the target, as the component reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// A JSON array of objects, as the contract has it; not checked here.
    pub rows: String,
    /// Where the next page begins; none after the last one.
    pub next: Option<Vec<u8>>,
}

/// A sink component with at most one instance.
///
/// After a trap, an exceeded limit or a cancelled call, the instance is dropped and
/// [`open`](Self::open) creates a new one. Must be used within a Tokio runtime.
pub struct PluginSink {
    component: SinkComponent,
    options: PluginOptions,
    account: Account,
    instance: Option<Instance>,
    /// The views with which the instance was opened.
    views: Vec<View>,
    /// The size of `read-back` pages, by view.
    page_sizes: HashMap<u32, PageSize>,
    pairs_rows: bool,
    typed_values: bool,
    declaration: Option<(Arc<DeclaredColumns>, Envelope)>,
    recorder: Option<Arc<dyn FailureRecorder>>,
    /// Whether `diagnose` has to precede the next write that changes the target.
    is_diagnosis_due: bool,
}

impl PluginSink {
    /// A sink without an instance yet.
    pub fn new(component: SinkComponent, options: PluginOptions) -> Self {
        let request_bytes = options.capabilities.max_request_bytes();
        Self {
            component,
            account: Account::new(options.limits, request_bytes, &options.sink_id),
            options,
            instance: None,
            views: Vec::new(),
            page_sizes: HashMap::new(),
            pairs_rows: false,
            typed_values: false,
            declaration: None,
            recorder: None,
            is_diagnosis_due: false,
        }
    }

    /// Sets the recorder that stores the details of failed calls.
    pub fn set_recorder(&mut self, recorder: Arc<dyn FailureRecorder>) {
        self.recorder = Some(recorder);
    }

    /// Makes the sink continue with the `counts` of earlier workers, and share the CPU fairly with
    /// the sinks of other tenants.
    pub fn join_others(&mut self, counts: Counts, processor: Share) {
        self.account.set_counts(&self.options.sink_id, counts);
        self.account.processor = Some(processor);
    }

    /// Routes the sink's calls to targets through `interposer`, which can inject faults.
    pub fn interpose(&mut self, interposer: Arc<dyn Interposer>) {
        self.account.interposer = Some(interposer);
        // Injected faults and emulated targets must not replace the failure of a real run.
        self.recorder = None;
        self.is_diagnosis_due = false;
    }

    /// The capabilities that the next instance gets.
    pub fn capabilities_mut(&mut self) -> &mut Capabilities {
        &mut self.options.capabilities
    }

    /// How much of its limits the sink uses. This can be read while the sink runs and afterwards.
    pub fn usage(&self) -> Arc<Usage> {
        self.account.usage.clone()
    }

    /// The problems that the sink reports about its target.
    pub fn findings(&self) -> SinkFindings {
        SinkFindings(self.account.clone())
    }

    /// Makes the target ready and returns the stored checkpoint. Makes an instance if there is
    /// none.
    ///
    /// # Errors
    /// The sink's own error, or [`SinkError::Trapped`] or [`SinkError::Limit`] from the host.
    pub async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        let sink_views = self.sink_views(views)?;
        let mut instance = match self.instance.take() {
            Some(instance) => instance,
            None => match self.instantiate().await {
                Ok(instance) => instance,
                Err(error) => {
                    let evidence = self.evidence(Some(&error));
                    return self.record("open", evidence, Err(stopped(error)));
                }
            },
        };
        self.views = views.to_vec();
        let state = instance.store.data_mut();
        let clocks = state.begin_call();
        let context = Context {
            sink_id: self.options.sink_id.clone(),
            config: self.options.config_json.clone(),
            views: sink_views
                .iter()
                .map(|sink_view| convert::view(sink_view.view()))
                .collect(),
        };
        state.set_views(sink_views);
        if let Some((declaration, envelope)) = &self.declaration {
            state.required_columns = RequiredColumns::new(declaration, *envelope, views);
        }
        let call = instance.sink.call_open(&mut instance.store, &context);
        let result = clocks.run(call).await;
        convert::checkpoint(self.end_call("open", instance, result)?)
    }

    /// Reads the checkpoint back, seeing the latest commit.
    ///
    /// # Errors
    /// As [`open`](Self::open); without an instance [`SinkError::Trapped`] with code `not-open`.
    pub async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        let (mut instance, clocks) = self.begin_call()?;
        let call = instance.sink.call_checkpoint(&mut instance.store);
        let result = clocks.run(call).await;
        convert::checkpoint(self.end_call("checkpoint", instance, result)?)
    }

    /// Writes the rows and replaces the checkpoint `expected` by `next`. An instance that has grown
    /// beyond [`Limits::renew_above`] is replaced by a new one first.
    ///
    /// # Errors
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        self.renew(expected.as_deref()).await?;
        let has_effects = rows.info().rows > 0 || !rows.info().snapshot_of.is_empty();
        if has_effects && std::mem::take(&mut self.is_diagnosis_due) {
            Box::pin(self.add_diagnosis_to_findings()).await?;
        }
        self.findings().log_warnings();
        let (mut instance, clocks) = self.begin_call()?;
        instance.store.data_mut().set_next_checkpoint(&next);
        let batch = instance.store.data_mut().lend(rows);
        let batch = batch.map_err(|exceeded| stopped(exceeded.into()))?;
        let expected = expected.as_deref();
        let store = &mut instance.store;
        let call = instance.sink.call_write(store, batch, expected, &next);
        let result = clocks.run(call).await;
        if has_effects && matches!(result, Ok(Ok(()))) {
            let requests = instance.store.data().host.reporter.requests();
            if let Some((hazard, warning)) = requests.hazard() {
                self.account.usage.traffic.record_unconfirmed_commit();
                self.account.warn(hazard, &warning);
            }
            self.account.usage.throttling.record_progress();
        }
        self.end_call("write", instance, result)
    }

    /// Runs the sink's maintenance, if it has any.
    ///
    /// # Errors
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn maintain(&mut self, committed: Frontier) -> Result<(), SinkError> {
        let (mut instance, clocks) = self.begin_call()?;
        let result = match &instance.maintenance {
            Some(guest) => {
                let call = guest.call_run(&mut instance.store, committed);
                clocks.run(call).await
            }
            None => Ok(Ok(())),
        };
        self.end_call("maintenance", instance, result)
    }

    /// A page of the rows that the target holds for a view: at most `max` rows. `after` is
    /// [`Page::next`] of the previous page. `None` when the component cannot read back.
    ///
    /// A page that exceeds a limit is read again with fewer rows, in a new instance if necessary, and
    /// later pages stay smaller.
    ///
    /// # Errors
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn read_back(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        loop {
            let rows = self.page_sizes.entry(view).or_default().rows(max);
            let overruns = self.account.usage.overruns();
            let result = self.read_page(view, after.as_deref(), rows).await;
            let size = self.page_sizes.entry(view).or_default();
            let is_too_large = match &result {
                Ok(page) => {
                    size.succeeded(rows, page.as_ref().map_or(0, |page| page.rows.len()));
                    false
                }
                Err(SinkError::Limit(_)) => true,
                Err(SinkError::Permanent(failure) | SinkError::Retryable(failure))
                    if failure.code == "page-too-large" =>
                {
                    true
                }
                Err(_) if self.account.usage.overruns() != overruns => true,
                // A rate limit counts requests, and smaller pages need more of them.
                Err(SinkError::Retryable(failure))
                    if failure.code.ends_with("-429") || failure.code == "http-limit" =>
                {
                    false
                }
                // The page may have timed out or overloaded the target. The caller decides whether to
                // retry.
                Err(SinkError::Retryable(_)) => {
                    size.shrink(rows);
                    false
                }
                Err(_) => false,
            };
            if !is_too_large || rows <= 1 {
                return result;
            }
            size.shrink(rows);
            tracing::debug!(sink = %self.options.sink_id, rows, "a page is too large; reading fewer rows");
            if self.instance.is_none() {
                let views = self.views.clone();
                self.open(&views).await?;
            }
        }
    }

    async fn read_page(
        &mut self,
        view: u32,
        after: Option<&[u8]>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        let (mut instance, clocks) = self.begin_call()?;
        let Some(guest) = &instance.read_back else {
            self.instance = Some(instance);
            return Ok(None);
        };
        let call = guest.call_rows(&mut instance.store, view, after, max);
        let result = clocks.run(call).await;
        let page = self.end_call("list", instance, result)?;
        Ok(Some(Page {
            rows: page.rows,
            next: page.next,
        }))
    }

    /// Lists what the sink has created in its target. Returns `None` if the component does not
    /// export `retirement`.
    ///
    /// # Errors
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn belongings(&mut self) -> Result<Option<Vec<String>>, SinkError> {
        let (mut instance, clocks) = self.begin_call()?;
        let Some(guest) = &instance.retirement else {
            self.instance = Some(instance);
            return Ok(None);
        };
        let call = guest.call_belongings(&mut instance.store);
        let result = clocks.run(call).await;
        self.end_call("belongings", instance, result).map(Some)
    }

    /// Removes the checkpoint `expected` and, unless `keep_data` is true, what `belongings` lists.
    /// Returns `false` if the component does not export `retirement`.
    ///
    /// # Errors
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn retire(&mut self, expected: &str, keep_data: bool) -> Result<bool, SinkError> {
        let (mut instance, clocks) = self.begin_call()?;
        let Some(guest) = &instance.retirement else {
            self.instance = Some(instance);
            return Ok(false);
        };
        let call = guest.call_retire(&mut instance.store, expected, keep_data);
        let result = clocks.run(call).await;
        self.end_call("retire", instance, result).map(|()| true)
    }

    /// Closes the sink and drops the instance. A failure is only logged: everything important has
    /// been committed before.
    pub async fn close(&mut self) {
        let Ok((mut instance, clocks)) = self.begin_call() else {
            return;
        };
        let call = instance.sink.call_close(&mut instance.store);
        if let Err(error) = clocks.run(call).await {
            let error = stopped(error);
            tracing::warn!(sink = %self.options.sink_id, ?error, "the sink failed to close");
        }
    }

    async fn instantiate(&mut self) -> wasmtime::Result<Instance> {
        let state = State::new(&self.account, self.options.capabilities.clone())?;
        self.component.start(state).await
    }

    /// Replaces an instance that holds too much memory or too many handles. Nothing is lost between
    /// two writes, because all data is in the target, with the checkpoint `expected`.
    async fn renew(&mut self, expected: Option<&str>) -> Result<(), SinkError> {
        let instance = self.instance.as_ref();
        let Some(reason) = instance.and_then(|instance| instance.store.data().is_worn()) else {
            return Ok(());
        };
        tracing::info!(sink = %self.options.sink_id, "the sink gets a new instance: {reason}");
        self.close().await;
        let views = std::mem::take(&mut self.views);
        // The box keeps this large future out of that of every write, which is copied several times.
        match Box::pin(self.open(&views)).await {
            Ok(found) if found.as_deref() == expected => Ok(()),
            Ok(found) => Err(SinkError::Conflict(found)),
            // The new instance is not open and cannot write, so drop it and report a trap.
            Err(SinkError::Retryable(failure) | SinkError::Unknown(failure)) => {
                self.instance = None;
                Err(SinkError::Trapped(failure))
            }
            Err(error) => Err(error),
        }
    }

    /// Takes the instance out of `self`, so that it is dropped if the call is cancelled.
    fn begin_call(&mut self) -> Result<(Instance, Arc<Clocks>), SinkError> {
        let mut instance = self.instance.take().ok_or_else(|| {
            SinkError::Trapped(host_failure(
                "not-open",
                Message::new("the sink has no instance").advise("open it first"),
            ))
        })?;
        let clocks = instance.store.data_mut().begin_call();
        Ok((instance, clocks))
    }
}

impl std::fmt::Debug for PluginSink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PluginSink")
            .field("component", &self.component)
            .field("sink_id", &self.options.sink_id)
            .field("open", &self.instance.is_some())
            .finish_non_exhaustive()
    }
}

/// Converts the error that stopped an instance, such as a trap or a limit, into a `SinkError`.
fn stopped(error: wasmtime::Error) -> SinkError {
    let account = clean(&format_args!("{error:?}"), TRAP);
    tracing::debug!(target: "sink", error = account, "the instance was dropped");
    if let Some(exceeded) = error.downcast_ref::<Exceeded>() {
        let failure = host_failure(&exceeded.limit.code(), exceeded.message());
        return match exceeded.limit {
            // A retry may be faster.
            Limit::Cpu | Limit::Idle | Limit::Call => SinkError::Trapped(failure),
            _ => SinkError::Limit(failure),
        };
    }
    if let Some(I32Exit(status)) = error.downcast_ref() {
        let message = format!("the sink called `exit` with status {status}");
        return SinkError::Trapped(host_failure("trap", message));
    }
    match error.downcast_ref::<Stop>() {
        Some(stop @ Stop::Contract(_)) => {
            SinkError::Trapped(host_failure("contract", stop.to_string()))
        }
        Some(stop @ Stop::Script(_)) => SinkError::Trapped(host_failure("trap", stop.to_string())),
        Some(Stop::NotKept(why)) => SinkError::Limit(host_failure("dead-letter", why.clone())),
        None => of_engine(error.root_cause()),
    }
}

/// Converts an error with which wasmtime stopped an instance. wasmtime's own limits have no error
/// type, so they are recognised by their messages.
fn of_engine(cause: &(dyn std::error::Error + 'static)) -> SinkError {
    let text = clean(cause, TRAP);
    if text.starts_with("too much data is being copied") {
        return SinkError::Limit(host_failure(
            &Limit::HttpRequest.code(),
            Message::with(
                "the sink passed more data in one call than twice {}, or half of {}",
                [
                    quoted_setting("limits.http_request"),
                    quoted_setting("limits.host_memory"),
                ],
            )
            .advise("have it send less at a time, or raise those limits"),
        ));
    }
    if text.contains("store handle limit exceeded") {
        return SinkError::Limit(host_failure(
            &Limit::Handles.code(),
            Message::with(
                "the sink holds more resources than {} allows",
                [quoted_setting("limits.handles")],
            )
            .advise("have it drop them after use, or raise it"),
        ));
    }
    SinkError::Trapped(host_failure("trap", text))
}
