//! Moves rows with transforms through their stages. Each stage has many requests in flight, whatever
//! namespaces the rows belong to.
//!
//! ```text
//!  part ─► reuse ──────────────────► embed ──────────────────────► write
//!          (a patch, or a lookup     (texts of all parts share     (the whole part, or its
//!           in each source)           requests to the service)      finished rows after 1 s)
//! ```
//!
//! A batch has each key once, so only the stages of one part need an order. A response queues the next
//! step of its parts. Later stages run first, and a step waits until its request has started, which
//! bounds the vectors in memory.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use mz_sink_guest::convergent::Unsent;
use mz_sink_guest::requests::RequestLoop;
use mz_sink_guest::{Batch, Chunk, Clock, Http, Log, Op};

use super::reuse::Lookup;
use super::writes::{Content, Input, Writes};
use crate::encode::{self, Made};
use crate::schema::Table;
use crate::transform::is_native;
use crate::types::Encoding;

/// The maximum number of bytes pulled at once: enough for large requests, and small compared with a
/// guest's memory.
const MAX_PULL_BYTES: u32 = 4 << 20;

/// Rows of one chunk for one namespace, which are written together.
pub(super) struct Part<'a> {
    pub(super) table: &'a Table,
    pub(super) input: Rc<Input>,
    pub(super) rows: Vec<u32>,
    /// The vectors that they have so far.
    pub(super) made: Made,
}

impl<'a> Part<'a> {
    /// Creates a part without vectors.
    pub(super) fn new(table: &'a Table, input: &Rc<Input>, rows: Vec<u32>) -> Self {
        Self {
            table,
            input: input.clone(),
            rows,
            made: Made::new(),
        }
    }

    /// Other rows of the same chunk and namespace, without vectors.
    pub(super) fn with_rows(&self, rows: Vec<u32>) -> Self {
        Self::new(self.table, &self.input, rows)
    }
}

pub(super) enum Step<'a> {
    Patch(Part<'a>),
    Lookup(Lookup<'a>),
    Embed(Part<'a>),
    /// Waits for the service, so that rows are not held back while the sink waits for its token rate.
    AwaitEmbeddings,
}

/// The work that has no request in flight.
#[derive(Default)]
pub(super) struct Queues<'a> {
    /// Parts with all their vectors. A row without an entry in `made` was rejected.
    pub(super) writable: VecDeque<Part<'a>>,
    pub(super) steps: VecDeque<Step<'a>>,
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Starts to send rows of a view with transforms. A document whose source columns have not changed
    /// keeps its vectors. `sources` has the namespaces whose embeddings a snapshot can reuse.
    pub(super) fn send_transformed<B: Batch>(
        &mut self,
        table: &'a Table,
        input: &Rc<Input>,
        rows: &[u32],
        sources: &[String],
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let is_delete = |row: &u32| input.chunk.op(*row as usize) == Op::Delete;
        let (deletes, rows): (Vec<u32>, _) = rows.iter().copied().partition(is_delete);
        self.send(table, input, &deletes, Content::Rows(Rc::default()), batch)?;
        if rows.is_empty() {
            return Ok(());
        }
        let part = Part::new(table, input, rows);
        self.queues.steps.push_back(if input.place.is_new {
            Step::Lookup(Lookup::new(part, sources, false))
        } else if self.stamp.is_repair
            || table.transforms.iter().any(is_native)
            || table
                .attributes
                .iter()
                .any(|a| a.encoding == Encoding::SparseVector)
        {
            // A patch would keep the attributes of other writers, embed a text again, or have a vector.
            let own = std::slice::from_ref(&input.place.name);
            Step::Lookup(Lookup::new(part, own, self.stamp.is_repair))
        } else {
            Step::Patch(part)
        });
        self.run_queued(batch)
    }

    /// The next rows of the batch. If its source is lost, the vectors in flight are stored first.
    pub(super) fn pull<B: Batch>(&mut self, batch: &mut B) -> Result<Option<Chunk>, Unsent> {
        // JSON is at most about twice as large as columns.
        let pulled = batch.next((self.config.max_request_bytes / 2).min(MAX_PULL_BYTES));
        if let Err(error) = &pulled
            && self.tables.iter().any(|table| !table.transforms.is_empty())
        {
            self.embeddings.queue.fail(error.clone().into());
            while self.settle_embeddings(batch)? {}
        }
        Ok(pulled?)
    }

    /// Waits until all rows that were sent so far are written or rejected.
    pub(super) fn finish<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        loop {
            self.run_queued(batch)?;
            if self.lookups.advance(&mut self.queues)? {
                continue;
            }
            // The responses to patches can still fill a request for embeddings.
            if !self
                .requests
                .in_flight
                .iter()
                .any(|request| request.job.is_patch())
            {
                self.embeddings.queue.seal();
                if self.settle_embeddings(batch)? {
                    continue;
                }
            }
            if !self.advance(batch)? {
                return Ok(());
            }
        }
    }

    /// Returns when nothing is queued, except for texts that do not fill a request.
    fn run_queued<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        loop {
            if let Some(part) = self.queues.writable.pop_front() {
                self.write_part(part, batch)?;
            } else if !self.embeddings.queue.dispatch() || self.embeddings.queue.has_event() {
                self.settle_embeddings(batch)?;
            } else {
                match self.queues.steps.pop_front() {
                    Some(Step::Patch(part)) => {
                        let content = Content::Patch { is_probed: false };
                        self.send(part.table, &part.input, &part.rows, content, batch)?;
                    }
                    Some(Step::Lookup(lookup)) => self.start_lookup(lookup)?,
                    Some(Step::Embed(part)) => self.queue_texts(part),
                    Some(step @ Step::AwaitEmbeddings) => {
                        if self.settle_embeddings(batch)? {
                            self.queues.steps.push_front(step);
                        } else {
                            self.flush(batch)?;
                        }
                        self.settle_due(batch)?;
                    }
                    None => return Ok(()),
                }
            }
        }
    }

    pub(super) fn write_part<B: Batch>(
        &mut self,
        part: Part<'a>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let table = part.table;
        let input = &part.input;
        let made = Rc::new(part.made);
        // A request has a vector column for all of its rows or for none.
        let mut groups = BTreeMap::<u32, Vec<u32>>::new();
        let mut rejected = Vec::new();
        for row in part.rows {
            if made.contains_key(&row) {
                let columns = encode::native_columns(&made, row);
                groups.entry(columns).or_default().push(row);
            } else {
                rejected.push(row);
            }
        }
        self.send(table, input, &rejected, Content::Tombstones, batch)?;
        groups
            .values()
            .try_for_each(|rows| self.send(table, input, rows, Content::Rows(made.clone()), batch))
    }
}
