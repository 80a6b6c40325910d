//! Collects the texts of many parts into requests to the embeddings service.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use mz_sink_guest::convergent::Unsent;
use mz_sink_guest::embeddings::{Embedded, Embedder, EmbeddingQueue, Event};
use mz_sink_guest::requests::RequestLoop;
use mz_sink_guest::{Batch, Chunk, Clock, Http, Log};

use super::pipeline::{Part, Step};
use super::writes::Writes;
use crate::client::Client;
use crate::transform::is_native;
use crate::vector;

/// Under a token rate, the texts of this much time are sent even if they do not fill a request.
const PACED_FLUSH_NS: u64 = 1_000_000_000;

/// The state of the stage.
pub(super) struct Embeddings<'a, H: Http> {
    pub(super) queue: EmbeddingQueue<'a, H, Destination<'a>>,
    /// The chunk of the latest texts. A request has those of one chunk, so that it keeps no others in memory.
    chunk: Weak<Chunk>,
    /// The parts that have got vectors since the last flush.
    unflushed: Vec<Weak<RefCell<Part<'a>>>>,
    paced_ns: u64,
}

/// Where the vector of a text belongs. A part is complete when its last `Destination` is dropped.
pub(super) struct Destination<'a> {
    part: Rc<RefCell<Part<'a>>>,
    row: u32,
    /// The index among the view's transforms.
    transform: usize,
}

impl<'a, H: Http + Clock + Log> Embeddings<'a, H> {
    pub(super) fn new(client: &'a Client<H>, max_requests: usize) -> Self {
        Self {
            queue: EmbeddingQueue::new(client.host(), client.timeout_ms, max_requests),
            chunk: Weak::new(),
            unflushed: Vec::new(),
            paced_ns: 0,
        }
    }
}

impl Part<'_> {
    /// Removes the rows that await no more vectors.
    fn take_finished(&mut self) -> Self {
        let is_finished = |row: &mut u32| {
            let mut vectors = self
                .made
                .get(row)
                .into_iter()
                .flatten()
                .zip(&self.table.transforms);
            vectors.all(|(vector, transform)| vector.is_some() || is_native(transform))
        };
        let rows = Vec::from_iter(self.rows.extract_if(.., is_finished));
        let made = rows
            .iter()
            .filter_map(|row| self.made.remove_entry(row))
            .collect();
        Self {
            made,
            ..self.with_rows(rows)
        }
    }
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Adds the texts of a part to requests, as far as the token rate allows.
    pub(super) fn queue_texts(&mut self, mut part: Part<'a>) {
        let table = part.table;
        let chunk = part.input.chunk.clone();
        if self.embeddings.chunk.as_ptr() != Rc::as_ptr(&chunk) {
            self.embeddings.chunk = Rc::downgrade(&chunk);
            self.embeddings.queue.seal();
        }
        let host = self.client.host();
        let (admitted, cost_ns) = self.sink.token_rate.admit(host, table, &chunk, &part.rows);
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
                    let destination = Destination {
                        part: shared.clone(),
                        row,
                        transform: index,
                    };
                    self.embeddings.queue.push(transform, text, destination);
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
            self.embeddings.queue.seal();
            self.queues.steps.push_front(Step::AwaitEmbeddings);
        }
    }

    /// Waits for the service. Returns false if no full or sealed request is left.
    pub(super) fn settle_embeddings<B: Batch>(&mut self, batch: &mut B) -> Result<bool, Unsent> {
        // The queue returns this error after the vectors in flight, which a successor can reuse.
        if !self.config.transforms.is_empty()
            && let Err(conflict) = self.takeover.check()
        {
            self.embeddings.queue.fail(conflict);
        }
        let event = self.embeddings.queue.wait();
        match event.inspect_err(|_| self.let_writes_complete())? {
            Some(Event::Embedded(embedder, results)) => self.record(embedder, results, batch)?,
            Some(Event::Flush) => self.flush(batch)?,
            Some(Event::Stalled) => {
                self.flush(batch)?;
                self.drain(batch)?;
            }
            None => return Ok(false),
        }
        self.settle_due(batch).map(|()| true)
    }

    /// Starts to write all rows that have their vectors.
    pub(super) fn flush<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        let parts = self
            .embeddings
            .unflushed
            .drain(..)
            .filter_map(|part| part.upgrade());
        self.queues
            .writable
            .extend(parts.map(|part| part.borrow_mut().take_finished()));
        while let Some(part) = self.queues.writable.pop_front() {
            self.write_part(part, batch)?;
        }
        Ok(())
    }

    fn record<B: Batch>(
        &mut self,
        embedder: &Embedder,
        results: Vec<(Destination<'a>, Embedded)>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        for (destination, result) in results {
            let part = destination.part;
            let row = destination.row;
            let transform = destination.transform;
            let unflushed = &mut self.embeddings.unflushed;
            if unflushed.last().map(Weak::as_ptr) != Some(Rc::as_ptr(&part)) {
                unflushed.push(Rc::downgrade(&part));
            }
            let mut borrowed = part.borrow_mut();
            // Another transform may have rejected the row.
            match (borrowed.made.get_mut(&row), result) {
                (Some(vectors), Embedded::Vector(numbers)) => {
                    vectors[transform] = Some(vector::encoded(&numbers));
                }
                (Some(_), Embedded::Refused(refusal)) => {
                    borrowed.made.remove(&row);
                    let position = borrowed.input.chunk.position(row as usize);
                    refusal.reject(embedder, position, batch)?;
                }
                (None, _) => {}
            }
            drop(borrowed);
            self.release(part);
        }
        Ok(())
    }

    /// Queues the write of a part unless it awaits more vectors.
    fn release(&mut self, part: Rc<RefCell<Part<'a>>>) {
        let complete = Rc::into_inner(part).map(RefCell::into_inner);
        self.queues.writable.extend(complete);
    }
}
