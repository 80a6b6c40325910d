//! One sink, as the process knows it. This outlasts the workers of the sink.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mz_sink_core::checkpoint::StoredPause;
use mz_sink_driver::Progress;
use mz_sink_health::Activity;
use mz_sink_message::{Audience, Form, Message};
use mz_sink_sandbox::Usage;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use utoipa::ToSchema;

use crate::health::{DeadLetterCount, Evidence};
use crate::pause::Pause;
use crate::problem::Problem;
use crate::rollout::{Rollout, Started};

/// A setting of a sink. For a secret, only its source is shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Setting {
    /// Its name, as in the configuration.
    pub name: String,
    /// Its value.
    pub value: String,
    /// Where it was set: a file, or `default`.
    pub from: String,
}

/// The name of a sink in its process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    /// Its tenant. The one sink of `run` has the tenant `run`.
    pub tenant: String,
    /// Its name among those of the tenant.
    pub sink: String,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.sink)
    }
}

impl FromStr for Name {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (tenant, sink) = text.split_once('/').ok_or("expected TENANT/NAME")?;
        Ok(Self {
            tenant: tenant.into(),
            sink: sink.into(),
        })
    }
}

/// What an operator wishes of a sink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperatorRequest {
    /// Whether it should not run for the time being.
    pub is_paused: bool,
    /// Whether it should not run until an action has ended that needs its files.
    pub is_held: bool,
    /// Rises with each wish for a new worker.
    pub restarts: u64,
}

impl OperatorRequest {
    /// Whether the sink should have no worker now.
    pub fn rests(self) -> bool {
        self.is_paused || self.is_held
    }
}

/// What is known of a sink once its component is loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SinkInfo {
    /// The name and the version of the component.
    pub component: String,
    /// What it promises: `transactional`, `convergent` or `at-least-once`.
    pub guarantee: String,
    /// The objects that it reads.
    pub objects: Vec<String>,
    /// Bytes of changes that it may keep in memory and on disk.
    pub buffers: (u64, u64),
    /// All settings with which it runs. The files may say something else by now.
    pub settings: Vec<Setting>,
}

/// What there is besides the worker.
#[derive(Debug, Default)]
struct RecordState {
    /// What the sink does; `None` while its worker says that itself.
    activity: Option<Activity>,
    since: Option<Instant>,
    about: Arc<SinkInfo>,
    /// What the component of the last worker has used.
    usage: Arc<Usage>,
    rollout: Rollout,
    /// The configuration that the sink resumes with, as of its last pause.
    paused_version: Option<u64>,
    /// The details of the pause. They are not part of the request, whose changes restart a worker.
    pause: Pause,
    /// See [`Pause::checkpoint_error`].
    pause_error: Option<String>,
    /// The age at which a hold on the sink's history ends.
    hold_limit: Option<Duration>,
    /// The configuration in the sink's files, or why they are invalid.
    configured: Option<Result<u64, Message>>,
    /// The last failure of a configuration while it was the one in the files.
    refused: Option<(u64, String, Message)>,
    form: Form,
    target: Option<String>,
    dead_letters: Option<DeadLetterCount>,
    /// The evidence from the process that writes the sink, if that is another one.
    active: Option<Evidence>,
}

/// One sink.
#[derive(Debug)]
pub struct Record {
    /// Its name.
    pub name: Name,
    /// Its name in the target and in the log.
    pub sink_id: String,
    /// What its workers tell.
    pub progress: Arc<Progress>,
    wish: watch::Sender<OperatorRequest>,
    state: Mutex<RecordState>,
}

impl Record {
    /// A sink that waits to be started.
    pub fn new(name: Name, sink_id: String, is_paused: bool) -> Arc<Self> {
        let wish = OperatorRequest {
            is_paused,
            ..OperatorRequest::default()
        };
        Arc::new(Self {
            name,
            sink_id,
            progress: Arc::default(),
            wish: watch::Sender::new(wish),
            state: Mutex::new(RecordState {
                activity: Some(Activity::Waiting),
                since: Some(Instant::now()),
                ..RecordState::default()
            }),
        })
    }

    /// The reader of its errors.
    pub fn audience(&self) -> Audience {
        Audience::of_named(self.state().form, &self.name.to_string())
    }

    /// Notes where the sink writes, in words.
    pub fn set_target(&self, target: String) {
        self.state().target = Some(target);
    }

    /// Where the sink writes, once its component is loaded.
    pub fn target(&self) -> Option<String> {
        self.state().target.clone()
    }

    /// Notes the result of counting the stored dead letters.
    pub fn set_dead_letters(&self, count: DeadLetterCount) {
        self.state().dead_letters = Some(count);
    }

    /// The stored dead letters, or `None` if they could not be counted yet.
    pub fn dead_letters(&self) -> Option<DeadLetterCount> {
        self.state().dead_letters
    }

    /// Notes what the process that writes the sink has published, if that is another one.
    pub fn set_active(&self, active: Option<Evidence>) {
        self.state().active = active;
    }

    /// Returns the evidence that [`Self::set_active`] has noted.
    pub fn active(&self) -> Option<Evidence> {
        self.state().active.clone()
    }

    pub(crate) fn set_form(&self, form: Form) {
        self.state().form = form;
    }

    /// What operators wish, from now on.
    pub fn wishes(&self) -> watch::Receiver<OperatorRequest> {
        self.wish.subscribe()
    }

    /// What is wished now.
    pub fn wish(&self) -> OperatorRequest {
        *self.wish.borrow()
    }

    /// Returns the sink's own pause, or else the one in the checkpoint for which its worker waits.
    pub fn current_pause(&self) -> Option<Pause> {
        if self.wish().is_paused {
            let state = self.state();
            return Some(Pause {
                checkpoint_error: state.pause_error.clone(),
                ..state.pause.clone()
            });
        }
        if !self.has_worker() {
            return None;
        }
        self.progress.stored_pause().map(Pause::from)
    }

    /// Notes why the pause could not be added to the checkpoint. `None` begins another attempt.
    pub fn set_pause_error(&self, error: Option<String>) {
        self.state().pause_error = error;
    }

    /// Notes that the checkpoint has `stored`.
    pub fn set_pause_shared(&self, stored: &StoredPause) {
        let pause = &mut self.state().pause;
        pause.is_local &= pause.stored().as_ref() != Some(stored);
    }

    /// Notes the sink's `source.hold_limit`.
    pub fn set_hold_limit(&self, limit: Option<Duration>) {
        self.state().hold_limit = limit;
    }

    /// Returns how long the sink's history stays held, unless a worker renews the hold.
    pub(crate) fn hold_left(&self) -> Option<Duration> {
        let limit = self.state().hold_limit?;
        Some(limit.saturating_sub(self.progress.hold_age()?))
    }

    /// Pauses the sink, or resumes it for `None`. Returns whether it has changed between the two.
    pub fn pause(&self, pause: Option<Pause>) -> bool {
        let is_paused = pause.is_some();
        self.state().pause = pause.unwrap_or_default();
        self.wish.send_if_modified(|wish| {
            let changes = wish.is_paused != is_paused;
            wish.is_paused = is_paused;
            changes
        })
    }

    /// Keeps the sink from running for an action, whether it is paused or not.
    pub fn hold(&self, is_held: bool) {
        self.wish.send_modify(|wish| wish.is_held = is_held);
    }

    /// Asks for a new worker. One that is paused stays so. Returns whether anybody will start it.
    pub fn restart(&self) -> bool {
        self.wish.send_modify(|wish| wish.restarts += 1);
        self.wish.receiver_count() > 0
    }

    /// Notes what the sink does while no worker says that itself.
    pub fn is(&self, activity: Activity) {
        let mut state = self.state();
        if state.activity != Some(activity) {
            state.activity = Some(activity);
            state.since = Some(Instant::now());
            self.progress.record_activity(activity);
        }
    }

    /// A worker begins. It says itself what it does.
    pub fn works(&self, about: SinkInfo, usage: Arc<Usage>) {
        // Otherwise the previous worker's state would show until this one runs.
        self.progress.begin();
        let mut state = self.state();
        state.activity = None;
        state.about = Arc::new(about);
        state.usage = usage;
    }

    /// Notes that a worker is about to run this configuration.
    pub fn rollout_started(&self, content: u64) {
        let progress = self.progress.snapshot();
        self.state().rollout.rows = progress.rows_committed;
        let previous = self.state().rollout.started.replace(Started {
            content,
            commits: progress.batches,
            retries: progress.retries,
            epoch: progress.epoch,
        });
        if previous.is_some_and(|previous| previous.content != content) {
            let message = match self.refused_change() {
                Some(_) => "Returned to the previous version",
                None => "Started another version",
            };
            self.progress.record_event("updated", message);
        }
    }

    /// Notes that this configuration could not be prepared, or its worker failed.
    pub fn rollout_failed(&self, content: u64, code: &str, message: &str) {
        self.rollout_failed_with(content, code, message, Message::new(message));
    }

    /// [`Self::rollout_failed`] with the message that `text` was rendered from.
    pub fn rollout_failed_with(&self, content: u64, code: &str, text: &str, message: Message) {
        let mut state = self.state();
        state.rollout.failed = Some((content, Problem::conflict(code, text)));
        state.rollout.failure = message;
        if state.configured == Some(Ok(content)) {
            state.refused = Some((content, code.into(), state.rollout.failure.clone()));
        }
        if state
            .rollout
            .started
            .is_some_and(|started| started.content != content)
        {
            let message = format!("Refused a new version ({code})");
            self.progress.record_warning("update-failed", message);
        }
    }

    /// Notes the configuration in the sink's files, or why they are invalid.
    pub fn configured(&self, configured: Result<u64, Message>) {
        self.state().configured = Some(configured);
    }

    /// The code and the message of the error that leaves the sink on a previous version, which will
    /// be lost when the process exits.
    pub(crate) fn refused_change(&self) -> Option<(String, Message)> {
        let state = self.state();
        let started = state.rollout.started?;
        match (state.configured.as_ref()?, &state.refused) {
            _ if state.activity == Some(Activity::Failed) => None,
            (Err(error), _) => Some(("config".into(), error.clone())),
            (Ok(content), Some((refused, code, message)))
                if refused == content && started.content != *content =>
            {
                Some((code.clone(), message.clone()))
            }
            (Ok(_), _) => None,
        }
    }

    /// Forgets everything but a running worker, before a configuration is tried again.
    pub fn reset_rollout(&self) {
        let retries = self.progress.snapshot().retries;
        let mut state = self.state();
        let running = if state.activity.is_none() {
            state.rollout.started
        } else {
            None
        };
        state.rollout = Rollout {
            started: running.map(|started| Started { retries, ..started }),
            ..Rollout::default()
        };
    }

    /// Notes that the sink is paused, and will resume with this configuration.
    pub fn paused_with(&self, content: u64) {
        self.is(Activity::Paused);
        self.state().paused_version = Some(content);
    }

    /// Whether the sink is paused, and will resume with this configuration.
    pub fn is_paused_with(&self, content: u64) -> bool {
        let state = self.state();
        state.activity == Some(Activity::Paused) && state.paused_version == Some(content)
    }

    /// Which configuration started or failed last.
    pub fn rollout(&self) -> Rollout {
        self.state().rollout.clone()
    }

    /// Whether a worker may be writing.
    pub fn has_worker(&self) -> bool {
        self.state().activity.is_none()
    }

    /// What is known of the component, and what it has used.
    pub fn component(&self) -> (Arc<SinkInfo>, Arc<Usage>) {
        let state = self.state();
        (state.about.clone(), state.usage.clone())
    }

    /// What the sink does without a worker, and for how long.
    pub(crate) fn without_worker(&self) -> Option<(Activity, Duration)> {
        let state = self.state();
        Some((state.activity?, state.since?.elapsed()))
    }

    /// A panic cannot leave the content half changed.
    fn state(&self) -> MutexGuard<'_, RecordState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
