//! Writes a batch in steps that may each come late or twice.

use super::control::{Commit, Control, Stored};
use super::incarnations::Incarnations;
use crate::batch::{Batch, Info};
use crate::error::{Error, Failure, PullError};

/// How often the incarnations are looked up again when another worker has replaced them.
const MAX_LOOKS: usize = 5;

/// Where the rows of a view are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The incarnation.
    pub name: String,
    /// Whether this batch loads a snapshot into it, which no reader sees yet.
    pub is_new: bool,
}

/// Why the rows of a batch could not be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unsent {
    /// The incarnation of this view does not exist.
    Missing(usize),
    /// Anything else.
    Error(Error),
}

impl From<Error> for Unsent {
    fn from(error: Error) -> Self {
        Unsent::Error(error)
    }
}

impl From<PullError> for Unsent {
    fn from(error: PullError) -> Self {
        Unsent::Error(error.into())
    }
}

/// A target without transactions. [`open`], [`checkpoint`] and [`write()`] call these functions.
pub trait Target {
    /// What is known of the control document.
    fn control(&mut self) -> &mut Control;

    /// Wall clock, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Reads the control document. It must see every write that was acknowledged.
    fn read(&mut self) -> Result<Option<Stored>, Error>;

    /// Replaces the control document by `next`. `before` is what was last read or written; when it is
    /// `None`, the document is created. Returns false when another document is stored.
    fn replace(
        &mut self,
        before: Option<&Stored>,
        next: &Stored,
        commit: Commit,
    ) -> Result<bool, Error>;

    /// Whether an incarnation exists that the control document names.
    fn exists(&mut self, view: usize, name: &str) -> Result<bool, Error>;

    /// Creates an incarnation for a view, even when the snapshot has no rows, and returns its name.
    /// `next` is the checkpoint that will be written.
    fn create(&mut self, view: usize, info: &Info, next: &str) -> Result<String, Error>;

    /// Writes all rows. There is a place for each view that may have rows. Returns when all requests
    /// have succeeded.
    fn send<B: Batch>(&mut self, batch: &mut B, places: &[Option<Place>]) -> Result<(), Unsent>;

    /// Deletes an incarnation whose batch has failed before its checkpoint was sent. So no control document
    /// will ever name it. Without this, a snapshot that fails again and again leaves an incarnation each
    /// time. A failure is no error, because maintenance deletes what is left. This must do nothing if a
    /// late write would create the incarnation again.
    fn discard(&mut self, name: &str) {
        let _ = name;
    }

    /// Makes readers use the active incarnations, if the control document alone does not do that. This
    /// is called whenever the document was read or written, and must do nothing when they use them
    /// already.
    fn show(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// The error for an incarnation that does not exist, although the current control document names
    /// it.
    fn gone(&mut self, view: usize, name: &str) -> Error;

    /// The error for a view that was loaded, but has no incarnation in the control document.
    fn unnamed(&self, view: usize) -> Error;
}

/// Reads the checkpoint at the start, and checks that the incarnations exist which it names.
/// Otherwise a missing one would be noticed only at the next change.
///
/// # Errors
/// Those of the target.
pub fn open<T: Target>(target: &mut T) -> Result<Option<String>, Error> {
    let mut found = checkpoint(target)?;
    for _ in 0..MAX_LOOKS {
        let Some((view, name)) = first_missing(target)? else {
            return Ok(found);
        };
        match missing(target, view, &name) {
            // Another worker has created new ones meanwhile.
            Error::Conflict(newer) => found = newer,
            error => return Err(error),
        }
        target.show()?;
    }
    Err(Error::retryable(
        "changing",
        "other workers keep replacing what this sink has written",
    ))
}

fn first_missing<T: Target>(target: &mut T) -> Result<Option<(usize, String)>, Error> {
    let active = target.control().incarnations().active.into_iter();
    for (view, name) in active.enumerate() {
        if let Some(name) = name
            && !target.exists(view, &name)?
        {
            return Ok(Some((view, name)));
        }
    }
    Ok(None)
}

/// Reads the checkpoint.
///
/// # Errors
/// Those of the target.
pub fn checkpoint<T: Target>(target: &mut T) -> Result<Option<String>, Error> {
    read(target)?;
    target.show()?;
    Ok(text(target))
}

fn read<T: Target>(target: &mut T) -> Result<(), Error> {
    let stored = target.read()?;
    target.control().set(stored);
    Ok(())
}

fn text<T: Target>(target: &mut T) -> Option<String> {
    target.control().text().map(str::to_owned)
}

/// The error for an incarnation that does not exist, although the control document as last read names
/// it.
pub fn missing<T: Target>(target: &mut T, view: usize, name: &str) -> Error {
    let known = text(target);
    if let Err(error) = read(target) {
        return error;
    }
    let found = text(target);
    match found == known {
        true => target.gone(view, name),
        // Another worker has retired it, or the document was deleted, too.
        false => Error::Conflict(found),
    }
}

/// Writes a batch and replaces the checkpoint `expected` by `next`, as
/// [`Sink::write`](crate::Sink::write) must.
///
/// # Errors
/// [`Error::Conflict`] when another checkpoint is stored. Otherwise those of the target.
pub fn write<T: Target, B: Batch>(
    target: &mut T,
    batch: &mut B,
    expected: Option<&str>,
    next: &str,
) -> Result<(), Error> {
    // The known incarnations must belong to the checkpoint `expected`. A fenced worker also stops
    // here, before it writes a row.
    if target.control().text() != expected {
        let found = checkpoint(target)?;
        if found.as_deref() != expected {
            return Err(Error::Conflict(found));
        }
    }
    let info = batch.info();
    let mut created = Vec::new();
    let incarnations = match send(target, batch, &info, next, &mut created) {
        Ok(incarnations) => incarnations,
        Err(error) => {
            created.iter().for_each(|name| target.discard(name));
            return Err(error);
        }
    };
    let is_first_claim = info.committed.is_none() && info.upper == info.lower;
    let commit = Commit {
        frontier: (!is_first_claim).then_some(info.upper),
        at_ms: target.now_ms(),
    };
    let next = Stored {
        text: next.to_owned(),
        incarnations,
    };
    let before = target.control().stored().cloned();
    if target.replace(before.as_ref(), &next, commit)? {
        target.control().set(Some(next));
        return target.show().map_err(unsure);
    }
    // There is another text, or a request that was sent twice has already written ours.
    let found = checkpoint(target).map_err(unsure)?;
    match found.as_deref() == Some(&next.text) {
        true => Ok(()),
        false => Err(Error::Conflict(found)),
    }
}

/// Creates the incarnations for the snapshots of a batch, and sends its rows. Returns what will be active.
fn send<T: Target, B: Batch>(
    target: &mut T,
    batch: &mut B,
    info: &Info,
    next: &str,
    created: &mut Vec<String>,
) -> Result<Incarnations, Error> {
    let mut incarnations = target.control().incarnations();
    let fresh = fresh_views(target, info, &incarnations)?;
    for &view in &fresh {
        let name = target.create(view, info, next)?;
        created.push(name.clone());
        incarnations.switch(view, name, target.now_ms());
    }
    if info.rows > 0 {
        let place = |(view, active): (usize, &Option<String>)| {
            let name = active.clone()?;
            let is_new = fresh.contains(&view);
            Some(Place { name, is_new })
        };
        let places: Vec<_> = incarnations.active.iter().enumerate().map(place).collect();
        match target.send(batch, &places) {
            Ok(()) => {}
            Err(Unsent::Error(error)) => return Err(error),
            Err(Unsent::Missing(view)) => return Err(unsent(target, view, &places)),
        }
    }
    Ok(incarnations)
}

fn unsent<T: Target>(target: &mut T, view: usize, places: &[Option<Place>]) -> Error {
    match places.get(view).and_then(Option::as_ref) {
        None => target.unnamed(view),
        // A retry creates another one.
        Some(place) if place.is_new => Error::retryable(
            "no-incarnation",
            format!("`{}` was deleted while a snapshot was loading", place.name),
        ),
        Some(place) => missing(target, view, &place.name),
    }
}

/// Returns the views that need a new incarnation: those with a snapshot and, before the first
/// commit, those that have no incarnation yet.
fn fresh_views<T: Target>(
    target: &mut T,
    info: &Info,
    known: &Incarnations,
) -> Result<Vec<usize>, Error> {
    let mut fresh = Vec::new();
    for (view, active) in known.active.iter().enumerate() {
        let is_first = info.committed.is_none() && info.upper > info.lower && active.is_none();
        if is_first || info.snapshot_of.contains(&(view as u32)) {
            fresh.push(view);
        } else if active.is_none()
            // Without data, only the checkpoint changes, perhaps to ask for a snapshot.
            && info.upper > info.lower
            && info.committed.is_some()
            && target.control().stored().is_some()
        {
            return Err(target.unnamed(view));
        }
    }
    match info.snapshot_of.iter().max() {
        Some(&view) if view as usize >= known.active.len() => Err(Error::permanent(
            "malformed-batch",
            "the batch is a snapshot of an unknown view",
        )),
        _ => Ok(fresh),
    }
}

/// The checkpoint was sent, so the host must find out what is stored.
fn unsure(error: Error) -> Error {
    match error {
        Error::Retryable(failure) => Error::Unknown(Failure {
            message: format!("after the checkpoint was written: {}", failure.message),
            ..failure
        }),
        other => other,
    }
}
