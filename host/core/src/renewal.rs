//! Renews, extends and releases a lease, by adding a mark to the nonce of the holder's checkpoint.
//!
//! To other writers, a marked checkpoint is just another one.
//! Every write has a new nonce, so a later checkpoint never inherits a mark.

use std::time::Duration;

use crate::checkpoint::{Checkpoint, LeaseMark};

/// The longest extension of a lease.
pub const MAX_EXTENSION: Duration = Duration::from_secs(60);

/// Hides a holder's renewals from its session, which still expects the text that it has committed.
#[derive(Default)]
pub struct StoredText {
    renewed: Option<Renewed>,
    /// The latest commit that extends the lease, until it is found in the store.
    extended: Option<Renewed>,
    renewals: u64,
}

struct Renewed {
    committed: String,
    stored: String,
    /// A renewal whose outcome is unknown. It is repeated until it is found in the store.
    pending: Option<String>,
}

impl StoredText {
    /// Returns the text that the store has if the checkpoint is `committed`.
    pub fn of(&self, committed: Option<&str>) -> Option<String> {
        let mut known = self.renewed.iter().chain(&self.extended);
        match known.find(|known| Some(&*known.committed) == committed) {
            Some(known) => Some(known.stored.clone()),
            None => committed.map(str::to_owned),
        }
    }

    /// Makes the commit of `next` extend the lease, so that the following write needs no renewal for that.
    pub fn extend(&mut self, next: &str, extension: Duration) {
        let mark = LeaseMark::Extended(extension);
        let stored = parse(next).and_then(|checkpoint| marked(checkpoint, mark));
        self.extended = stored.map(|stored| Renewed {
            committed: next.into(),
            stored,
            pending: None,
        });
    }

    /// Returns the checkpoint that was `found` in the store, without this holder's renewal.
    pub fn resolve(&mut self, found: Option<String>) -> Option<String> {
        let has_landed = |commit: &mut Renewed| Some(&commit.stored) == found.as_ref();
        if let Some(landed) = self.extended.take_if(has_landed) {
            self.renewed = Some(landed);
        }
        let Some(renewed) = &mut self.renewed else {
            return found;
        };
        if let Some(landed) = renewed
            .pending
            .take_if(|text| Some(&*text) == found.as_ref())
        {
            renewed.stored = landed;
        }
        found.map(|text| {
            if text == renewed.stored {
                renewed.committed.clone()
            } else {
                text
            }
        })
    }

    /// Returns the next renewal of `committed`, unless that checkpoint has another `epoch`.
    pub fn renewal(&mut self, committed: &str, epoch: u64, extension: Duration) -> Option<String> {
        self.renewed
            .take_if(|renewed| renewed.committed != committed);
        if let Some(pending) = self
            .renewed
            .as_ref()
            .and_then(|known| known.pending.clone())
        {
            return Some(pending);
        }
        self.renewals += 1;
        let mut checkpoint = parse(committed).filter(|checkpoint| checkpoint.epoch == epoch)?;
        let nonce = &mut checkpoint.nonce;
        nonce.mark_lease(LeaseMark::Renewed(self.renewals));
        if !extension.is_zero() {
            nonce.mark_lease(LeaseMark::Extended(extension));
        }
        let renewal = checkpoint.encode().ok()?;
        let renewed = self.renewed.get_or_insert_with(|| Renewed {
            committed: committed.into(),
            stored: committed.into(),
            pending: None,
        });
        Some(renewed.pending.insert(renewal).clone())
    }
}

/// Returns the checkpoint `text` with its lease marked as released. Returns `None` if a command still
/// holds the sink, because a waiting worker would take the change for a sign of life.
pub fn closed(text: &str) -> Option<String> {
    let checkpoint = parse(text)?;
    if checkpoint.is_held() {
        return None;
    }
    marked(checkpoint, LeaseMark::Closed)
}

/// Whether the checkpoint `text` has a released lease.
pub fn is_closed(text: &str) -> bool {
    parse(text).is_some_and(|checkpoint| checkpoint.nonce.is_lease_closed())
}

/// Returns by how much the checkpoint `text` extends its lease.
pub fn extension_of(text: Option<&str>) -> Duration {
    match text.and_then(parse) {
        Some(checkpoint) => checkpoint.nonce.lease_extension().min(MAX_EXTENSION),
        None => Duration::ZERO,
    }
}

/// Identifies the writer of the checkpoint `text`, by its epoch and the random start of its nonces.
pub fn holder_of(text: &str) -> Option<String> {
    parse(text).map(|found| format!("{} {}", found.epoch, found.nonce.writer()))
}

/// Returns the epoch of the checkpoint `text`.
pub fn epoch_of(text: &str) -> Option<u64> {
    parse(text).map(|found| found.epoch)
}

/// Whether only commits of the same worker have replaced the checkpoint `expected` by `found`.
pub fn is_ordinary_commit(found: &str, expected: Option<&str>) -> bool {
    let both = parse(found).zip(expected.and_then(parse));
    both.is_some_and(|(found, read)| found != read && found.follows(&read))
}

fn parse(text: &str) -> Option<Checkpoint> {
    serde_json::from_str(text).ok()
}

fn marked(mut checkpoint: Checkpoint, mark: LeaseMark) -> Option<String> {
    checkpoint.nonce.mark_lease(mark);
    checkpoint.encode().ok()
}
