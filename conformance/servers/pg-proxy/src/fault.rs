//! What goes wrong, and at which message.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use crate::message::{Message, Side};

/// Which message a fault waits for.
#[derive(Clone, Debug)]
pub struct Target {
    from: Side,
    kind: Option<char>,
    text: Option<String>,
    nth: usize,
}

impl Target {
    /// The next message from this side, of any kind.
    #[must_use]
    pub fn any(from: Side) -> Self {
        Self {
            from,
            kind: None,
            text: None,
            nth: 1,
        }
    }

    /// The next message of this kind from a client.
    #[must_use]
    pub fn frontend(kind: char) -> Self {
        Self {
            kind: Some(kind),
            ..Self::any(Side::Frontend)
        }
    }

    /// The next message of this kind from the server.
    #[must_use]
    pub fn backend(kind: char) -> Self {
        Self {
            kind: Some(kind),
            ..Self::any(Side::Backend)
        }
    }

    /// The message that corresponds to `recorded[index]`, when the same things happen again from
    /// now on.
    ///
    /// # Panics
    /// When there is no such index.
    #[must_use]
    pub fn like(recorded: &[Message], index: usize) -> Self {
        let Message { from, kind, .. } = recorded[index];
        let same = recorded[..=index]
            .iter()
            .filter(|message| (message.from, message.kind) == (from, kind));
        Self {
            kind: Some(kind),
            ..Self::any(from).nth(same.count())
        }
    }

    /// Only messages with this text in their first 8 KiB, such as `COMMIT` in a query or in the tag
    /// of a completed command.
    #[must_use]
    pub fn with(mut self, text: &str) -> Self {
        self.text = Some(text.to_owned());
        self
    }

    /// The nth such message, from 1, on all connections together.
    #[must_use]
    pub fn nth(mut self, nth: usize) -> Self {
        self.nth = nth;
        self
    }

    fn fits(&self, message: &Message, body: &[u8]) -> bool {
        let has = |text: &String| {
            let mut parts = body.windows(text.len().max(1));
            parts.any(|part| part == text.as_bytes())
        };
        self.from == message.from
            && self.kind.is_none_or(|kind| kind == message.kind)
            && self.text.as_ref().is_none_or(has)
    }
}

/// What happens to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The connection is cut, and the message does not arrive.
    CutBefore(Cut),
    /// The message arrives, and then the connection is cut. The server still does what the message
    /// asks for, but its answer is lost.
    CutAfter(Cut),
    /// The message and those behind it from the same side arrive this much later.
    Delay(Duration),
    /// The message and those behind it from the same side wait until [`Trigger::release`].
    Hold,
}

/// How a connection ends.
///
/// With [`Reset`](Cut::Reset) and [`Close`](Cut::Close), the session in the server ends first. So
/// the outcome is certain when the client notices the cut, and the locks of the session are free.
/// Only a session that still works after 10 seconds is left alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The client gets an error (`ECONNRESET`).
    Reset,
    /// The client gets the end of the stream.
    Close,
    /// Only this direction ends. The receiver of the message gets the end of the stream, and what it
    /// sends still arrives.
    HalfClose,
}

/// A fault that was planned. Each happens once.
#[derive(Clone, Debug)]
pub struct Trigger(Arc<watch::Sender<State>>);

#[derive(Clone, Copy, Debug, Default)]
struct State {
    fired: bool,
    released: bool,
}

impl Trigger {
    /// Whether the message has come.
    #[must_use]
    pub fn has_fired(&self) -> bool {
        self.0.borrow().fired
    }

    /// Waits until the message has come.
    pub async fn fired(&self) {
        self.reached(|state| state.fired).await;
    }

    /// Lets a message go on that [`Action::Hold`] holds, or will hold.
    pub fn release(&self) {
        self.0.send_modify(|state| state.released = true);
    }

    pub(crate) async fn released(&self) {
        self.reached(|state| state.released).await;
    }

    async fn reached(&self, is_reached: impl FnMut(&State) -> bool) {
        // This cannot fail, because the sender is here.
        let _ = self.0.subscribe().wait_for(is_reached).await;
    }
}

/// The faults that have not happened yet.
#[derive(Default)]
pub(crate) struct Plan(Mutex<Vec<(Target, Action, Trigger)>>);

impl Plan {
    pub fn add(&self, target: Target, action: Action) -> Trigger {
        let trigger = Trigger(Arc::default());
        self.faults().push((target, action, trigger.clone()));
        trigger
    }

    pub fn clear(&self) {
        self.faults().clear();
    }

    /// Counts the message for every fault, and returns the fault whose turn it is. If there are
    /// several, the others wait for the next such message.
    pub fn next(&self, message: &Message, body: &[u8]) -> Option<(Action, Trigger)> {
        let mut faults = self.faults();
        let mut due = None;
        for (index, (target, ..)) in faults.iter_mut().enumerate() {
            if !target.fits(message, body) {
                continue;
            }
            if target.nth > 1 {
                target.nth -= 1;
            } else if due.is_none() {
                due = Some(index);
            }
        }
        let (_, action, trigger) = faults.remove(due?);
        trigger.0.send_modify(|state| state.fired = true);
        Some((action, trigger))
    }

    fn faults(&self) -> MutexGuard<'_, Vec<(Target, Action, Trigger)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
