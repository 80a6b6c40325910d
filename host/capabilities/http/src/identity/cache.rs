//! Caches the credentials of one rule, and decides when to fetch new ones.
//!
//! Nothing is fetched until a request needs it. From half of a token's lifetime on, a request starts a
//! refresh in the background, and waits for it only if the token has expired.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use mz_sink_core::retry::RetryPolicy;
use mz_sink_message::Message;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::Instrument as _;

use crate::signing::Scheme;

pub(super) fn expired() -> Message {
    Message::new("the endpoint issued credentials that have already expired")
        .advise("check the system clock")
}

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The range of the pause between two fetches.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// A token is not sent during the last tenth of its lifetime, but at most this long.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);

/// Longer lifetimes are cut to this, the longest of an AWS role session.
const MAX_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// The minimum time between refreshes that a target causes by refusing a token. A sink can provoke
/// refusals, and must not push a token that is valid for an hour out of the 16 that are masked.
const FORCED_REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// Credentials as an endpoint issued them.
pub(super) struct Issued {
    pub(super) scheme: Arc<dyn Scheme>,
    pub(super) lifetime: Duration,
}

/// Fetches credentials. The error says what to fix, and contains no token.
pub(super) type Fetch = Box<dyn Fn() -> BoxFuture<'static, Result<Issued, Message>> + Send + Sync>;

/// The credentials of one rule. Clones share them.
#[derive(Clone)]
pub(crate) struct TokenCache(Arc<Shared>);

struct Shared {
    rule: String,
    fetch: Fetch,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The newest token, and when it is no longer sent.
    token: Option<(Arc<dyn Scheme>, Instant)>,
    /// `None` if a fetch is due now.
    next_fetch: Option<Instant>,
    is_fetching: bool,
    /// Why the last fetch failed, if it did.
    error: Option<Message>,
    failures: u32,
    last_forced: Option<Instant>,
}

impl State {
    fn usable(&self) -> Option<Arc<dyn Scheme>> {
        let (scheme, until) = self.token.as_ref()?;
        (Instant::now() < *until).then(|| scheme.clone())
    }

    fn record(&mut self, result: Result<Issued, Message>) {
        let now = Instant::now();
        let pause = match result {
            Ok(Issued { scheme, lifetime }) => {
                let lifetime = lifetime.min(MAX_LIFETIME);
                let margin = (lifetime / 10).min(EXPIRY_MARGIN);
                self.token = Some((scheme, now + (lifetime - margin)));
                self.error = None;
                self.failures = 0;
                (lifetime / 2).max(MIN_PAUSE)
            }
            Err(error) => {
                self.error = Some(error);
                self.failures = self.failures.saturating_add(1);
                backoff(self.failures - 1)
            }
        };
        self.next_fetch = Some(now + pause);
        self.is_fetching = false;
    }
}

fn backoff(failures: u32) -> Duration {
    let policy = RetryPolicy {
        min_backoff: MIN_PAUSE,
        max_backoff: MAX_PAUSE,
        ..RetryPolicy::default()
    };
    policy.backoff(failures, 1.0)
}

impl TokenCache {
    pub(super) fn new(rule: &str, fetch: Fetch) -> Self {
        Self(Arc::new(Shared {
            rule: rule.into(),
            fetch,
            state: watch::Sender::default(),
        }))
    }

    /// Returns unexpired credentials.
    ///
    /// # Errors
    /// Returns the error of the last fetch if there are none.
    pub(crate) async fn get(&self) -> Result<Arc<dyn Scheme>, Message> {
        self.fetch_if_due();
        let usable = self.0.state.borrow().usable();
        if let Some(scheme) = usable {
            return Ok(scheme);
        }
        let (usable, error) = self.settled().await;
        usable.ok_or_else(|| error.unwrap_or_else(expired))
    }

    /// Tries to replace a token that a target has refused, perhaps because it was revoked. Returns
    /// whether there is another one now.
    ///
    /// # Errors
    /// Returns an error if the endpoint is failing, so that the refusal may not be final.
    pub(crate) async fn replace(&self, refused: Option<&str>) -> Result<bool, Message> {
        self.0.state.send_modify(|state| {
            let is_current = state
                .usable()
                .is_some_and(|token| token.sent_secret() == refused);
            let since = state.last_forced.map(|at| at.elapsed());
            let is_allowed = since.is_none_or(|since| since >= FORCED_REFRESH_INTERVAL);
            if is_current && is_allowed && state.error.is_none() {
                state.next_fetch = None;
                state.last_forced = Some(Instant::now());
            }
        });
        self.fetch_if_due();
        match self.settled().await {
            (Some(scheme), _) if scheme.sent_secret() != refused => Ok(true),
            (_, Some(error)) => Err(error),
            (_, None) => Ok(false),
        }
    }

    /// Waits for a running fetch, and returns the usable token and the last error.
    async fn settled(&self) -> (Option<Arc<dyn Scheme>>, Option<Message>) {
        let mut changes = self.0.state.subscribe();
        // This fails only without a sender, and `self` has one.
        let state = changes.wait_for(|state| !state.is_fetching).await;
        state.map_or((None, None), |state| (state.usable(), state.error.clone()))
    }

    /// The fetch is a task of its own, so that a sink cannot restart it by cancelling requests.
    fn fetch_if_due(&self) {
        let starts = self.0.state.send_if_modified(|state| {
            let is_due = state.next_fetch.is_none_or(|at| at <= Instant::now());
            let starts = is_due && !state.is_fetching;
            state.is_fetching |= starts;
            starts
        });
        if starts {
            tokio::spawn(self.0.clone().refresh().in_current_span());
        }
    }
}

impl Shared {
    async fn refresh(self: Arc<Self>) {
        let fetch = AssertUnwindSafe((self.fetch)()).catch_unwind();
        let result =
            match timeout(FETCH_TIMEOUT, fetch).await {
                Ok(Ok(result)) => result,
                Ok(Err(_)) => Err(Message::new("the request for credentials panicked")
                    .advise("report this as a bug")),
                Err(_) => Err(Message::new(format!(
                    "no credentials arrived within {FETCH_TIMEOUT:?}"
                ))
                .advise("check that this machine can reach the identity's endpoint")),
            };
        let rule = &self.rule;
        match &result {
            Ok(Issued { lifetime, .. }) => tracing::debug!(rule, ?lifetime, "obtained credentials"),
            // Warn only while the old token works. Without one, the failing requests report the
            // error.
            Err(error) if self.state.borrow().usable().is_some() => tracing::warn!(
                rule,
                "the credentials cannot be refreshed, so the previous ones stay in use: {error}"
            ),
            Err(_) => {}
        }
        self.state.send_modify(|state| state.record(result));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;
    use crate::signing::Bearer;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Issues `token-no-N`, valid for an hour, after one second.
    #[derive(Default)]
    struct Endpoint {
        calls: AtomicUsize,
        fails: AtomicBool,
        hangs: AtomicBool,
    }

    fn cache() -> (TokenCache, Arc<Endpoint>) {
        let endpoint = Arc::new(Endpoint::default());
        let shared = endpoint.clone();
        let fetch = move || {
            let endpoint = shared.clone();
            async move {
                let number = endpoint.calls.fetch_add(1, Relaxed) + 1;
                let seconds = if endpoint.hangs.load(Relaxed) {
                    9999
                } else {
                    1
                };
                sleep(Duration::from_secs(seconds)).await;
                if endpoint.fails.load(Relaxed) {
                    return Err("it is down".into());
                }
                Ok(Issued {
                    scheme: Arc::new(Bearer::new(format!("token-no-{number}")).unwrap()),
                    lifetime: 60 * MINUTE,
                })
            }
            .boxed()
        };
        (TokenCache::new("r", Box::new(fetch)), endpoint)
    }

    async fn token(cache: &TokenCache) -> Result<String, Message> {
        Ok(cache.get().await?.sent_secret().unwrap().into())
    }

    #[tokio::test(start_paused = true)]
    async fn requests_share_one_fetch_that_starts_on_demand_and_outlives_them() {
        let (cache, endpoint) = cache();
        sleep(MINUTE).await;
        assert_eq!(endpoint.calls.load(Relaxed), 0);
        for _ in 0..5 {
            let cancelled = timeout(Duration::from_millis(1), token(&cache)).await;
            cancelled.unwrap_err();
        }
        for token in join_all((0..20).map(|_| token(&cache))).await {
            assert_eq!(token.unwrap(), "token-no-1");
        }
        assert_eq!(endpoint.calls.load(Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_refreshed_in_the_background_and_never_sent_close_to_its_expiry() {
        let (cache, endpoint) = cache();
        token(&cache).await.unwrap();
        sleep(29 * MINUTE).await;
        token(&cache).await.unwrap();
        sleep(2 * MINUTE).await;
        assert_eq!(endpoint.calls.load(Relaxed), 1);
        assert_eq!(token(&cache).await.unwrap(), "token-no-1");
        sleep(Duration::from_secs(2)).await;
        assert_eq!(token(&cache).await.unwrap(), "token-no-2");
        sleep(59 * MINUTE).await;
        assert_eq!(token(&cache).await.unwrap(), "token-no-3");
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_endpoint_gets_backoff_while_the_old_token_lasts_and_afterwards() {
        let (cache, endpoint) = cache();
        token(&cache).await.unwrap();
        endpoint.fails.store(true, Relaxed);
        for _ in 0..58 * 60 {
            assert_eq!(token(&cache).await.unwrap(), "token-no-1");
            sleep(Duration::from_secs(1)).await;
        }
        let calls = endpoint.calls.load(Relaxed);
        assert!((50..70).contains(&calls), "{calls}");
        sleep(2 * MINUTE).await;
        for _ in 0..100 {
            assert_eq!(token(&cache).await.unwrap_err(), "it is down".into());
        }
        assert_eq!(endpoint.calls.load(Relaxed), calls + 1);
        endpoint.fails.store(false, Relaxed);
        sleep(MAX_PAUSE).await;
        token(&cache).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_endpoint_times_out() {
        let (cache, endpoint) = cache();
        endpoint.hangs.store(true, Relaxed);
        assert!(
            token(&cache)
                .await
                .unwrap_err()
                .to_string()
                .contains("within 10s")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_token_is_replaced_at_once_but_not_repeatedly() {
        let (cache, endpoint) = cache();
        token(&cache).await.unwrap();
        let refusals = join_all((0..5).map(|_| cache.replace(Some("token-no-1")))).await;
        assert_eq!(refusals, vec![Ok(true); 5]);
        assert_eq!(cache.replace(Some("token-no-2")).await, Ok(false));
        assert_eq!(endpoint.calls.load(Relaxed), 2);

        sleep(FORCED_REFRESH_INTERVAL).await;
        endpoint.fails.store(true, Relaxed);
        for _ in 0..2 {
            let replaced = cache.replace(Some("token-no-2")).await;
            assert_eq!(replaced.unwrap_err(), "it is down".into());
        }
        endpoint.fails.store(false, Relaxed);
        sleep(MIN_PAUSE).await;
        assert_eq!(cache.replace(Some("token-no-2")).await, Ok(true));
    }
}
