//! Embeds a list of texts, for a caller that has nothing else to do meanwhile.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use super::endpoint::{PROBE_ABOVE, TEST_TEXT};
use super::{Embedded, Embedder, EmbeddingQueue, Event, Transform};
use crate::{Clock, Error, Http, Log};

const CHECK_TIMEOUT_MS: u32 = 30_000;

/// Checks a transform's embeddings service by embedding a test text. The request is the same as in
/// a running sink, but is not retried.
pub fn check_service(host: &(impl Http + Clock + Log), transform: &Transform) -> Result<(), Error> {
    let service = Service {
        host,
        embedder: &Embedder::new(transform, Vec::new()),
        timeout_ms: CHECK_TIMEOUT_MS,
        in_flight: 1,
    };
    service.embed(&[TEST_TEXT.into()], &mut Vec::new())
}

/// A client for the embeddings service of one transform.
pub struct Service<'a, H> {
    /// The host, which sends the requests.
    pub host: &'a H,
    /// The transform whose endpoint and model are used.
    pub embedder: &'a Embedder,
    /// The timeout of each request.
    pub timeout_ms: u32,
    /// The maximum number of requests in flight.
    pub in_flight: usize,
}

/// The texts that were passed to [`Service::begin`].
pub struct PendingEmbeddings<E>(Vec<String>, PhantomData<E>);

impl<H: Http + Clock + Log> Service<'_, H> {
    /// Appends the result for each text to `embedded`, in order. After an error, `embedded` holds
    /// the results of the texts that were finished before it.
    pub fn embed(&self, texts: &[String], embedded: &mut Vec<Embedded>) -> Result<(), Error> {
        let mut queue = EmbeddingQueue::new(self.host, self.timeout_ms, self.in_flight);
        for (text, index) in texts.iter().zip(embedded.len()..) {
            queue.push(self.embedder, text.clone(), index);
        }
        queue.seal();
        let mut early = BTreeMap::new();
        while let Some(event) = queue.wait()? {
            if let Event::Embedded(_, results) = event {
                early.extend(results);
            }
            while let Some(result) = early.remove(&embedded.len()) {
                embedded.push(result);
            }
        }
        Ok(())
    }

    /// Returns whether one text is sent as a probe before `texts` texts.
    pub fn needs_probe(&self, texts: usize) -> bool {
        texts > PROBE_ABOVE && !self.embedder.is_size_confirmed.get()
    }

    /// Keeps texts for [`Self::finish`]. Only the sinks of earlier releases use these two.
    pub fn begin(&self, texts: Vec<String>) -> PendingEmbeddings<H::Exchange> {
        PendingEmbeddings(texts, PhantomData)
    }

    /// Returns the result for each text.
    pub fn finish(&self, pending: PendingEmbeddings<H::Exchange>) -> Result<Vec<Embedded>, Error> {
        let mut embedded = Vec::new();
        self.embed(&pending.0, &mut embedded).map(|()| embedded)
    }
}
