//! Keeps secrets and signing rules up to date.
//!
//! They are reloaded when a file has changed, and when a server refuses one. If the values have
//! changed, the refused request is resent with them, so a sink does not notice a rotation. The
//! files are also checked for each response, which may contain a newly rotated secret to mask.

use std::sync::{Arc, Mutex as Blocking, PoisonError, RwLock};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use url::Origin;

use super::credentials::Credentials;
use super::mask::MaskError;
use super::secrets::Secret;
use super::signing::SigningRule;

/// The minimum interval between the checks for changed files that precede requests.
const LOOK: Duration = Duration::from_secs(1);

/// The minimum interval between reloads that refusals cause, while the values stay the same. A sink
/// could provoke a refusal with each request, and a reload may run commands.
const READ: Duration = Duration::from_secs(10);

/// Secrets and signing rules with their values.
pub type Keys = (Vec<Secret>, Vec<SigningRule>);

/// A source of secrets and signing keys. Reading may block.
pub trait KeyStore: std::fmt::Debug + Send + Sync {
    /// Whether a file may have changed since the last reading.
    fn may_have_changed(&self) -> bool;

    /// Reloads all keys; `None` if they are unchanged. Unreadable or invalid keys keep their
    /// previous values. Also returns error messages for the operator, each only the first time.
    fn read(&self) -> (Option<Keys>, Vec<String>);

    /// Whether the last reading failed for a secret, so that its value may be outdated. Must not block.
    fn is_stale(&self) -> bool {
        false
    }
}

/// The secrets and signing rules of a sink as they are now.
#[derive(Default)]
pub(super) struct Keyring {
    /// `None` if the keys never change.
    source: Option<Arc<dyn KeyStore>>,
    known: Arc<Known>,
    times: Mutex<Times>,
}

#[derive(Default)]
struct Known {
    servers: Vec<Origin>,
    current: RwLock<Arc<Credentials>>,
    /// Serializes reloads, so that older secrets cannot overwrite newer ones.
    reading: Blocking<()>,
}

/// When the files were last checked, and when a refusal last forced a reload.
#[derive(Default)]
struct Times {
    looked: Option<Instant>,
    read: Option<Instant>,
    /// Whether the last read after a refusal gave other secrets.
    has_rotated: bool,
}

impl Keyring {
    /// Creates a keyring with the initial keys and a mask for each of `servers`.
    ///
    /// # Errors
    /// Returns an error if there are too many secrets to mask.
    pub(super) fn new(
        (secrets, signing): Keys,
        source: Option<Arc<dyn KeyStore>>,
        servers: Vec<Origin>,
    ) -> Result<Self, MaskError> {
        let first = Credentials::new(secrets, signing, &servers, &Credentials::default())?;
        let current = RwLock::new(Arc::new(first));
        Ok(Self {
            source,
            known: Arc::new(Known {
                servers,
                current,
                reading: Blocking::default(),
            }),
            times: Mutex::default(),
        })
    }

    /// The most recently loaded credentials.
    pub(super) fn current(&self) -> Arc<Credentials> {
        self.known.current()
    }

    /// Like [`Self::current`], but first checks the files if [`LOOK`] has passed since the last
    /// check. Concurrent requests do not wait for that check.
    pub(super) async fn fresh(&self) -> Arc<Credentials> {
        if let (Some(store), Ok(mut times)) = (&self.source, self.times.try_lock())
            && is_over(times.looked, LOOK)
        {
            times.looked = Some(Instant::now());
            self.read(store, false).await;
        }
        self.current()
    }

    /// Like [`Self::current`], but always checks the files first.
    pub(super) async fn newest(&self) -> Arc<Credentials> {
        if let Some(store) = &self.source {
            self.read(store, false).await;
        }
        self.current()
    }

    /// Returns credentials that are newer than the `refused` ones, reloading if necessary; `None`
    /// if there are none.
    pub(super) async fn instead_of(&self, refused: &Arc<Credentials>) -> Option<Arc<Credentials>> {
        let store = self.source.as_ref()?;
        let mut times = self.times.lock().await;
        let is_other = |current: &Arc<Credentials>| current.generation != refused.generation;
        // Another refused request may already have reloaded them.
        if !is_other(&self.current()) {
            // A command that issues a new token each time may revoke the earlier ones, also when
            // another process runs it. A refusal is then no reason to stop the sink.
            if times.has_rotated
                && let Some(read) = times.read
            {
                tokio::time::sleep_until(read + LOOK).await;
            }
            let is_urgent = store.is_stale() || times.has_rotated;
            let is_due = is_over(times.read, if is_urgent { LOOK } else { READ });
            if is_due {
                times.read = Some(Instant::now());
            }
            self.read(store, is_due).await;
            if is_due {
                // Requests that waited for a slow command must not each run it again.
                times.read = Some(Instant::now());
                times.has_rotated = is_other(&self.current());
            }
        }
        Some(self.current()).filter(is_other)
    }

    /// Masks the token of an identity from now on. To be called before it is sent.
    ///
    /// # Errors
    /// Returns an error if there are too many secrets to mask.
    pub(super) fn mask_token(&self, rule: &SigningRule) -> Result<(), MaskError> {
        if self.current().masks_token(rule) {
            return Ok(());
        }
        let known = &self.known;
        known.update(|current| current.with_token(rule, &known.servers))
    }

    /// See [`KeyStore::is_stale`].
    pub(super) fn is_stale(&self) -> bool {
        self.source.as_ref().is_some_and(|store| store.is_stale())
    }

    /// Reloads the keys if a file has changed, or `in_any_case`. The reload finishes even if the
    /// request is cancelled, because the store reports each change only once.
    async fn read(&self, store: &Arc<dyn KeyStore>, in_any_case: bool) {
        let known = self.known.clone();
        let store = store.clone();
        let read = tokio::task::spawn_blocking(move || {
            let is_due = || in_any_case || store.may_have_changed();
            if is_due() {
                let reading = known.reading.lock();
                let _reading = reading.unwrap_or_else(PoisonError::into_inner);
                // Another task may have reloaded them while this one waited for the lock.
                if is_due() {
                    known.read(&*store);
                }
            }
        });
        if read.await.is_err() {
            tracing::warn!("HTTP secrets were not reloaded, so the previous ones stay in use");
        }
    }
}

impl Known {
    fn current(&self) -> Arc<Credentials> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        current.clone()
    }

    /// Holds the lock throughout, so that a concurrent update cannot lose a value to mask.
    fn update(
        &self,
        change: impl FnOnce(&Credentials) -> Result<Credentials, MaskError>,
    ) -> Result<(), MaskError> {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        *current = Arc::new(change(&current)?);
        Ok(())
    }

    fn read(&self, store: &dyn KeyStore) {
        let (keys, mistakes) = store.read();
        for mistake in mistakes {
            tracing::warn!(
                "an HTTP secret cannot be reloaded, so the previous one stays in use: {mistake}"
            );
        }
        let Some((secrets, signing)) = keys else {
            return;
        };
        match self.update(|current| Credentials::new(secrets, signing, &self.servers, current)) {
            Ok(()) => tracing::info!("HTTP secrets have changed; using the new ones"),
            Err(error) => tracing::warn!(
                "the new HTTP secrets are invalid, so the previous ones stay in use: {error}"
            ),
        }
    }
}

fn is_over(last: Option<Instant>, time: Duration) -> bool {
    last.is_none_or(|last| last.elapsed() >= time)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Binding, Exchange, HttpClient, HttpGrant, HttpOptions, HttpPolicy, Request};
    use mz_sink_sandbox::budget::Budget;

    /// Gives `next` when it is read for the first time.
    #[derive(Debug)]
    struct Store {
        url: String,
        has_changed: AtomicBool,
        next: Option<&'static str>,
        read: AtomicUsize,
        /// Reading waits until nobody has the other end.
        waits_for: std::sync::Mutex<std::sync::mpsc::Receiver<()>>,
    }

    impl KeyStore for Store {
        fn may_have_changed(&self) -> bool {
            self.has_changed.load(Relaxed) && self.read.load(Relaxed) == 0
        }

        fn read(&self) -> (Option<Keys>, Vec<String>) {
            let is_first = self.read.fetch_add(1, Relaxed) == 0;
            let _ = self.waits_for.lock().unwrap().recv();
            let next = if is_first { self.next } else { None };
            let keys = next.map(|value| (vec![secret(&self.url, value)], Vec::new()));
            (keys, Vec::new())
        }
    }

    fn secret(url: &str, value: &str) -> Secret {
        Secret::new(
            "key".into(),
            value.into(),
            &Binding::bearer(vec![url.into()]),
        )
        .unwrap()
    }

    /// Lets only requests with `second key` in, and returns all of them. The status of a response to
    /// one without a secret is 401, too.
    async fn server() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut seen = String::new();
            loop {
                let (mut socket, _) = listener.accept().await.unwrap();
                let mut buffer = vec![0; 4096];
                let length = socket.read(&mut buffer).await.unwrap();
                let request = String::from_utf8_lossy(&buffer[..length]).into_owned();
                let status = match request.contains("second key") {
                    true => "200 OK",
                    false => "401 Unauthorized",
                };
                seen += &request;
                let answer = format!(
                    "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{seen}",
                    seen.len()
                );
                socket.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        url
    }

    async fn client(
        has_changed: bool,
        next: Option<&'static str>,
    ) -> (HttpClient, Arc<Store>, std::sync::mpsc::Sender<()>) {
        client_of(server().await, has_changed, next)
    }

    fn client_of(
        url: String,
        has_changed: bool,
        next: Option<&'static str>,
    ) -> (HttpClient, Arc<Store>, std::sync::mpsc::Sender<()>) {
        let (hold, waits_for) = std::sync::mpsc::channel();
        let store = Arc::new(Store {
            url: url.clone(),
            has_changed: has_changed.into(),
            next,
            read: AtomicUsize::new(0),
            waits_for: waits_for.into(),
        });
        let client = HttpClient::new(HttpOptions {
            policy: HttpPolicy::parse(&[HttpGrant::to(&url)], &[]).unwrap(),
            secrets: vec![secret(&url, "first key")],
            keys: Some(store.clone()),
            ..HttpOptions::default()
        });
        (client.unwrap(), store, hold)
    }

    fn start(client: &HttpClient, url: &str) -> Exchange {
        let request = Request {
            method: "GET".into(),
            url: url.into(),
            headers: vec![("authorization".into(), "Bearer {{secret:key}}".into())],
            body: Vec::new(),
            timeout_ms: None,
        };
        let budget = Budget::new(1 << 20, Arc::default());
        client.start(request, &budget).ok().unwrap()
    }

    /// The statuses and the last body of two requests, and how often the secrets were read again.
    async fn two(has_changed: bool, next: Option<&'static str>) -> ([u16; 2], String, usize) {
        let (client, store, _) = client(has_changed, next).await;
        let mut answers = Vec::new();
        for _ in 0..2 {
            let answer = start(&client, &store.url).wait().await;
            answers.push(answer.ok().unwrap());
        }
        let body = String::from_utf8(answers[1].body.to_vec()).unwrap();
        let statuses = [answers[0].status, answers[1].status];
        (statuses, body, store.read.load(Relaxed))
    }

    #[tokio::test]
    async fn what_is_read_for_a_request_that_is_given_up_is_used_for_the_next() {
        let (client, store, hold) = client(false, Some("second key")).await;
        let exchange = start(&client, &store.url);
        while store.read.load(Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        let current = || client.shared.keyring.current();
        let first = current();
        drop(exchange);
        drop(hold);
        while Arc::ptr_eq(&first, &current()) {
            tokio::task::yield_now().await;
        }
        let answer = start(&client, &store.url).wait().await.ok().unwrap();
        assert_eq!((answer.status, store.read.load(Relaxed)), (200, 1));
    }

    #[tokio::test]
    async fn a_refused_secret_is_read_again_and_the_request_sent_again() {
        let (statuses, body, read) = two(false, Some("second key")).await;
        assert_eq!((statuses, read), ([200, 200], 1));
        // The server knows both, and the guest sees none.
        assert_eq!(body.matches("Bearer {{secret:key}}").count(), 3, "{body}");
        assert!(!body.contains(" key"));
    }

    #[tokio::test]
    async fn a_secret_in_a_changed_file_is_used_before_the_old_one_is_refused() {
        let (statuses, body, read) = two(true, Some("second key")).await;
        assert_eq!((statuses, read), ([200, 200], 1));
        assert_eq!(body.matches("{{secret:key}}").count(), 2, "{body}");
    }

    #[tokio::test]
    async fn a_sink_that_provokes_refusals_does_not_make_the_host_read_each_time() {
        let (statuses, _, read) = two(false, None).await;
        assert_eq!((statuses, read), ([401, 401], 1));
    }

    #[tokio::test]
    async fn a_secret_that_the_server_gets_during_a_request_does_not_come_back() {
        for header in ["Bearer {{secret:key}}", "Bearer of nothing"] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            let (client, store, hold) = client_of(url.clone(), false, Some("second key"));
            drop(hold);
            let request = Request {
                method: "GET".into(),
                url,
                headers: vec![("authorization".into(), header.into())],
                body: Vec::new(),
                timeout_ms: None,
            };
            let exchange = client.start(request, &Budget::new(1 << 20, Arc::default()));
            let (mut socket, _) = listener.accept().await.unwrap();
            let read = socket.read(&mut [0; 4096]).await.unwrap();
            assert!(read > 0);
            store.has_changed.store(true, Relaxed);
            let answer = b"HTTP/1.1 200 OK\r\nx-key: second key\r\ncontent-length: 20\r\n\r\n\
                           first key second key";
            socket.write_all(answer).await.unwrap();
            let answer = exchange.ok().unwrap().wait().await.ok().unwrap();
            assert_eq!(*answer.body, b"{{secret:key}} {{secret:key}}");
            // The length would tell how long the secrets are.
            assert_eq!(*answer.headers, [("x-key".into(), "{{secret:key}}".into())]);
        }
    }
}
