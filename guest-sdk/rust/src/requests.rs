//! The request loop of the built-in sinks.
//!
//! ```text
//!  submit ─► waiting ─► start ─► in flight ─► receive ─► done
//!               ▲                                │
//!               └────────── retry, split ────────┘
//! ```
//!
//! A *job* is the content of one request. A sink implements [`RequestLoop`] to encode jobs and to
//! interpret responses. The loop decides when a request starts, and its [`Throttle`] how long all
//! requests pause after a failure.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::throttle::{Round, Throttle};
use crate::{Clock, Error, Failure, Log};

/// The jobs `J` for one service. Each job in flight has a pending response `P`.
pub struct Requests<'a, H, J, P> {
    /// The clock and the log.
    pub host: &'a H,
    /// The service's backoff and concurrency limit.
    pub throttle: Arc<Throttle>,
    /// The jobs that have no request in flight, in the order in which they start.
    pub waiting: VecDeque<J>,
    /// The requests in flight, oldest first.
    pub in_flight: VecDeque<InFlight<J, P>>,
    max_bytes: usize,
}

/// A request whose response has not been read.
pub struct InFlight<J, P> {
    /// The content of the request.
    pub job: J,
    /// The means to read the response.
    pub pending: P,
    /// The throttle's round in which the request started.
    pub round: Round,
    /// The memory that the request holds, or will hold when its response arrives.
    pub bytes: usize,
}

/// A job that can become two smaller requests.
pub trait Split {
    /// Keeps the first `at` items, and returns a job with the others.
    fn split_off(&mut self, at: usize) -> Self;
}

impl<'a, H: Clock + Log, J, P> Requests<'a, H, J, P> {
    /// Creates an empty queue. No request starts while those in flight hold `max_bytes`.
    pub fn new(host: &'a H, throttle: Arc<Throttle>, max_bytes: usize) -> Self {
        Self {
            host,
            throttle,
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            max_bytes,
        }
    }

    /// Returns the memory that the requests in flight hold.
    pub fn bytes_in_flight(&self) -> usize {
        self.in_flight.iter().map(|request| request.bytes).sum()
    }

    /// Returns whether the limits allow another request.
    pub fn has_room(&self) -> bool {
        self.in_flight.len() < self.throttle.limit() && self.bytes_in_flight() < self.max_bytes
    }

    /// Removes the first waiting job, if there is room for its request.
    pub fn pop_ready(&mut self) -> Option<J> {
        self.has_room().then(|| self.waiting.pop_front())?
    }

    /// Queues a job that has failed temporarily, to start first after the throttle's pause.
    ///
    /// # Errors
    /// Returns the failure as [`Error::Retryable`] if the host should wait instead of the sink.
    pub fn retry(&mut self, job: J, round: Round, failure: &Failure) -> Result<(), Error> {
        if !self.throttle.failed(self.host, round, failure) {
            return Err(Error::Retryable(failure.clone()));
        }
        self.waiting.push_front(job);
        Ok(())
    }

    /// Queues the first `at` items of a job and its other items as two jobs that start first.
    pub fn split(&mut self, mut job: J, at: usize)
    where
        J: Split,
    {
        self.waiting.push_front(job.split_off(at));
        self.waiting.push_front(job);
    }
}

/// Sends jobs to one service. `C` is what the caller lends to each step, such as the batch.
pub trait RequestLoop<'a, H: Clock + Log + 'a, C = ()> {
    /// The content of one request.
    type Job;
    /// The means to read a response.
    type Pending;
    /// The error that ends the loop.
    type Error;

    /// Returns the state of the loop.
    fn requests(&mut self) -> &mut Requests<'a, H, Self::Job, Self::Pending>;

    /// Removes the job that starts next, if any may start now.
    fn next_job(&mut self, _context: &mut C) -> Result<Option<Self::Job>, Self::Error> {
        Ok(self.requests().pop_ready())
    }

    /// Starts the request for a job, and returns it with its [memory](InFlight::bytes). Returns
    /// `None` if the job has ended without a request.
    fn start(&mut self, job: &mut Self::Job)
    -> Result<Option<(Self::Pending, usize)>, Self::Error>;

    /// Waits for a response, and completes, [retries](Requests::retry) or
    /// [splits](Requests::split) its job.
    fn receive(
        &mut self,
        request: InFlight<Self::Job, Self::Pending>,
        context: &mut C,
    ) -> Result<(), Self::Error>;

    /// Starts a job after any pause, whatever the limits. Returns whether a request is in flight.
    fn launch(&mut self, mut job: Self::Job) -> Result<bool, Self::Error> {
        let requests = self.requests();
        let round = requests.throttle.admit(requests.host);
        let Some((pending, bytes)) = self.start(&mut job)? else {
            return Ok(false);
        };
        let request = InFlight {
            job,
            pending,
            round,
            bytes,
        };
        self.requests().in_flight.push_back(request);
        Ok(true)
    }

    /// Starts as many waiting jobs as the limits allow.
    fn dispatch(&mut self, context: &mut C) -> Result<(), Self::Error> {
        while let Some(job) = self.next_job(context)? {
            self.launch(job)?;
        }
        Ok(())
    }

    /// Waits for the oldest request, and starts the jobs that then have room. Returns false if no
    /// request was in flight.
    fn advance(&mut self, context: &mut C) -> Result<bool, Self::Error> {
        let Some(oldest) = self.requests().in_flight.pop_front() else {
            return Ok(false);
        };
        self.receive(oldest, context)?;
        self.dispatch(context).map(|()| true)
    }

    /// Adds a job, and returns once no job is waiting.
    fn submit(&mut self, job: Self::Job, context: &mut C) -> Result<(), Self::Error> {
        self.requests().waiting.push_back(job);
        self.dispatch(context)?;
        while !self.requests().waiting.is_empty() && self.advance(context)? {}
        Ok(())
    }

    /// Waits until all submitted jobs have ended.
    fn drain(&mut self, context: &mut C) -> Result<(), Self::Error> {
        while self.advance(context)? {}
        Ok(())
    }
}
