//! Collects the texts of many parts into requests to the embeddings service.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use mz_sink_guest::convergent::Unsent;
use mz_sink_guest::embeddings::{Embedded, Embedder, PendingEmbeddings, Service};
use mz_sink_guest::{Batch, Chunk, Clock, Http, Log};

use super::lane::Lane;
use super::pipeline::{Part, Step};
use super::writes::Writes;
use crate::transform::is_native;
use crate::vector;

/// The approximate size of a number in a response.
const JSON_NUMBER_BYTES: usize = 16;

/// Under a token rate, the texts of this much time are sent even if they do not fill a request.
const PACED_FLUSH_NS: u64 = 1_000_000_000;

/// The state of the stage.
pub(super) struct Embeddings<'a, E> {
    /// Requests that are not full yet, by view and transform.
    open: BTreeMap<(usize, usize), Texts<'a>>,
    sealed: VecDeque<Texts<'a>>,
    lane: Lane<InFlight<'a, E>>,
    paced_ns: u64,
}

/// The content of one request.
struct Texts<'a> {
    embedder: &'a Embedder,
    /// Its index among the view's transforms.
    transform: usize,
    /// All rows are from one chunk, so that a request keeps no others in memory.
    chunk: Rc<Chunk>,
    rows: Vec<RowOfPart<'a>>,
    texts: Vec<String>,
}

/// A part is complete when the last of these is gone.
struct RowOfPart<'a> {
    part: Rc<RefCell<Part<'a>>>,
    row: u32,
}

struct InFlight<'a, E> {
    embedder: &'a Embedder,
    transform: usize,
    rows: Vec<RowOfPart<'a>>,
    pending: PendingEmbeddings<E>,
    started_ns: u64,
}

impl<'a, E> Embeddings<'a, E> {
    pub(super) fn new(max_requests: usize) -> Self {
        Self {
            open: BTreeMap::new(),
            sealed: VecDeque::new(),
            lane: Lane::new(max_requests),
            paced_ns: 0,
        }
    }

    /// Stops waiting for requests to fill. Returns whether there were any.
    pub(super) fn seal(&mut self) -> bool {
        self.sealed
            .extend(std::mem::take(&mut self.open).into_values());
        self.has_sealed()
    }

    pub(super) fn has_sealed(&self) -> bool {
        !self.sealed.is_empty()
    }

    fn add(&mut self, part: &Part<'a>, transform: usize, row: RowOfPart<'a>, text: String) {
        let (embedder, chunk) = (&part.table.transforms[transform], &part.input.chunk);
        let key = (chunk.view(), transform);
        if (self.open.get(&key)).is_some_and(|open| !Rc::ptr_eq(&open.chunk, chunk)) {
            self.sealed.extend(self.open.remove(&key));
        }
        let open = self.open.entry(key).or_insert_with(|| Texts {
            embedder,
            transform,
            chunk: chunk.clone(),
            rows: Vec::new(),
            texts: Vec::new(),
        });
        open.rows.push(row);
        open.texts.push(text);
        if open.texts.len() >= embedder.settings.batch_texts as usize {
            self.sealed.extend(self.open.remove(&key));
        }
    }
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Adds the texts of a part to requests, as far as the token rate allows.
    pub(super) fn queue_texts(&mut self, mut part: Part<'a>) {
        let (table, chunk) = (part.table, part.input.chunk.clone());
        let host = self.client.host();
        let (admitted, cost_ns) = self.token_rate.admit(host, table, &chunk, &part.rows);
        let rows: Vec<u32> = part.rows.drain(..admitted).collect();
        let shared = Rc::new(RefCell::new(part.with_rows(rows.clone())));
        for row in rows {
            let mut vectors = vec![None; table.transforms.len()];
            for (index, transform) in table.transforms.iter().enumerate() {
                let text = transform.text(&chunk, row as usize);
                if text.is_empty() {
                    let placeholder = table.placeholder(&transform.settings.attribute);
                    vectors[index] = Some(placeholder.to_owned());
                } else if !is_native(transform) {
                    let row = RowOfPart {
                        part: shared.clone(),
                        row,
                    };
                    self.embeddings.add(&part, index, row, text);
                }
            }
            shared.borrow_mut().made.insert(row, vectors);
        }
        self.release(shared);
        if !part.rows.is_empty() {
            self.queues.steps.push_front(Step::Embed(part));
        }
        self.embeddings.paced_ns += cost_ns;
        if self.embeddings.paced_ns >= PACED_FLUSH_NS {
            self.embeddings.paced_ns = 0;
            self.embeddings.seal();
            self.queues.steps.push_front(Step::AwaitEmbeddings);
        }
    }

    /// Starts the next sealed request, or waits for one to make room.
    pub(super) fn request_embeddings<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        if let Some(oldest) = self.embeddings.lane.excess() {
            return self.receive_embeddings(oldest, batch);
        }
        let Some(mut next) = self.embeddings.sealed.pop_front() else {
            return Ok(());
        };
        let service = self.service(next.embedder);
        let is_probe = service.needs_probe(next.texts.len());
        if is_probe {
            self.embeddings.sealed.push_front(Texts {
                rows: next.rows.split_off(1),
                texts: next.texts.split_off(1),
                chunk: next.chunk.clone(),
                ..next
            });
        }
        let numbers = next.texts.len() * next.embedder.settings.dimensions as usize;
        let request = InFlight {
            embedder: next.embedder,
            transform: next.transform,
            rows: next.rows,
            pending: service.begin(next.texts),
            started_ns: service.host.monotonic_ns(),
        };
        if is_probe {
            return self.receive_embeddings(request, batch);
        }
        let bytes = numbers.saturating_mul(JSON_NUMBER_BYTES);
        self.embeddings.lane.push(request, bytes);
        Ok(())
    }

    /// Waits for the oldest request to the service. Returns false if there is none.
    pub(super) fn settle_embeddings<B: Batch>(&mut self, batch: &mut B) -> Result<bool, Unsent> {
        let Some(oldest) = self.embeddings.lane.pop() else {
            return Ok(false);
        };
        self.receive_embeddings(oldest, batch).map(|()| true)
    }

    fn receive_embeddings<B: Batch>(
        &mut self,
        request: InFlight<'a, H::Exchange>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let service = self.service(request.embedder);
        let results = service
            .finish(request.pending)
            .inspect_err(|_| self.let_writes_complete())?;
        // A service that computes one request at a time would let the last ones of a full lane time out.
        let elapsed_ns = (service.host.monotonic_ns()).saturating_sub(request.started_ns);
        let is_in_time = elapsed_ns / 1_000_000 < u64::from(service.timeout_ms / 2);
        self.embeddings.lane.adapt(is_in_time);
        for (RowOfPart { part, row }, result) in request.rows.into_iter().zip(results) {
            let mut borrowed = part.borrow_mut();
            // Another transform may have rejected the row.
            match (borrowed.made.get_mut(&row), result) {
                (Some(vectors), Embedded::Vector(numbers)) => {
                    vectors[request.transform] = Some(vector::encoded(&numbers));
                }
                (Some(_), Embedded::Refused(refusal)) => {
                    borrowed.made.remove(&row);
                    let position = borrowed.input.chunk.position(row as usize);
                    refusal.reject(request.embedder, position, batch)?;
                }
                (None, _) => {}
            }
            drop(borrowed);
            self.release(part);
        }
        self.settle_overdue(batch)
    }

    /// Queues the write of a part unless it awaits more vectors.
    fn release(&mut self, part: Rc<RefCell<Part<'a>>>) {
        let complete = Rc::into_inner(part).map(RefCell::into_inner);
        self.queues.writable.extend(complete);
    }

    fn service(&self, embedder: &'a Embedder) -> Service<'a, H> {
        Service {
            host: self.client.host(),
            embedder,
            timeout_ms: self.client.timeout_ms,
            in_flight: 1,
        }
    }
}
