//! Which actions were carried out, so that one that is repeated is not done twice.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mz_sink_message::Message;
use sha2::{Digest, Sha256};

use crate::problem::Problem;
use crate::record::Name;

/// How long the answer to an action is kept for those who repeat it.
const KEEP: Duration = Duration::from_secs(24 * 60 * 60);

/// How many answers are kept at most. Older ones go first.
const MOST: usize = 10_000;

/// The longest idempotency key, in bytes.
const LONGEST: usize = 255;

/// An action by its idempotency key.
#[derive(Debug)]
struct Known {
    /// The digest of the request, which can be large. Another request with the same key is an error.
    asked: [u8; 32],
    /// `None` while it is carried out.
    answer: Option<String>,
    at: Instant,
}

/// Whose key it is, and the key.
type Key = (String, String);

/// The actions so far.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    known: Mutex<HashMap<Key, Known>>,
    /// Sinks for which an action is carried out.
    busy: Mutex<HashMap<Name, &'static str>>,
}

impl Audit {
    /// Registers an action. Returns its earlier response, or `None` if it must run now.
    pub(crate) fn ask(
        &self,
        who: &str,
        key: Option<&str>,
        asked: &str,
    ) -> Result<Option<String>, Problem> {
        let Some(key) = key else {
            return Ok(None);
        };
        if key.is_empty() || key.len() > LONGEST {
            let text = format!("the idempotency key must have 1 to {LONGEST} characters");
            return Err(Problem::bad_request("idempotency-key", text));
        }
        let asked: [u8; 32] = Sha256::digest(asked).into();
        let mut known = lock(&self.known);
        let now = Instant::now();
        let id = (who.to_owned(), key.to_owned());
        if let Some(before) = known
            .get(&id)
            .filter(|known| now.duration_since(known.at) < KEEP)
        {
            if before.asked != asked {
                let text = Message::new("this idempotency key was used for another action")
                    .advise("use a new one");
                return Err(Problem::bad_request("idempotency-key", text));
            }
            let running = Problem::conflict(
                "in-progress",
                Message::new("this action is still in progress")
                    .advise("retry later with the same key"),
            );
            return before.answer.clone().map(Some).ok_or(running);
        }
        if known.len() >= MOST {
            known.retain(|_, known| now.duration_since(known.at) < KEEP);
            let oldest = known.iter().min_by_key(|(_, known)| known.at);
            let oldest = oldest.map(|(id, _)| id.clone());
            if let Some(oldest) = oldest
                && known.len() >= MOST
            {
                known.remove(&oldest);
            }
        }
        let new = Known {
            asked,
            answer: None,
            at: now,
        };
        known.insert(id, new);
        Ok(None)
    }

    /// Keeps the answer to an action for those who repeat it. A failure can be tried again.
    pub(crate) fn answer(&self, who: &str, key: Option<&str>, answer: &Result<String, Problem>) {
        let Some(key) = key else { return };
        let id = (who.to_owned(), key.to_owned());
        let mut known = lock(&self.known);
        match answer {
            Ok(answer) => {
                if let Some(known) = known.get_mut(&id) {
                    known.answer = Some(answer.clone());
                }
            }
            Err(_) => drop(known.remove(&id)),
        }
    }

    /// Keeps other actions away from a sink until the guard is dropped.
    pub(crate) fn begin(
        self: &Arc<Self>,
        name: &Name,
        action: &'static str,
    ) -> Result<Busy, Problem> {
        let mut busy = lock(&self.busy);
        if let Some(other) = busy.get(name) {
            let text = Message::new(format!("`{other}` of {name} is still in progress"))
                .advise("try again when it finishes");
            return Err(Problem::conflict("busy", text));
        }
        busy.insert(name.clone(), action);
        Ok(Busy {
            audit: self.clone(),
            name: name.clone(),
        })
    }
}

/// An action for a sink.
pub(crate) struct Busy {
    audit: Arc<Audit>,
    name: Name,
}

impl Drop for Busy {
    fn drop(&mut self) {
        lock(&self.audit.busy).remove(&self.name);
    }
}

/// Ignores poisoning, because no step under the locks of this crate can leave their content half changed.
pub(crate) fn lock<T>(content: &Mutex<T>) -> MutexGuard<'_, T> {
    content.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_repeated_action_gets_the_first_answer() {
        let audit = Audit::default();
        let ask = |who, asked| audit.ask(who, Some("k"), asked);
        assert_eq!(ask("a", "restart x"), Ok(None));
        assert_eq!(ask("a", "restart x").unwrap_err().code, "in-progress");
        audit.answer("a", Some("k"), &Ok("done".into()));
        let before = Some("done".into());
        assert_eq!(ask("a", "restart x"), Ok(before));
        assert_eq!(ask("a", "restart y").unwrap_err().code, "idempotency-key");
        // The keys of somebody else are others.
        assert_eq!(ask("b", "restart y"), Ok(None));
    }

    #[test]
    fn a_failure_can_be_tried_again_with_the_same_key() {
        let audit = Audit::default();
        audit.ask("a", Some("k"), "x").unwrap();
        let failed = Err(Problem::failed("f", "f"));
        audit.answer("a", Some("k"), &failed);
        assert_eq!(audit.ask("a", Some("k"), "x"), Ok(None));
    }

    #[test]
    fn a_sink_has_one_action_at_a_time() {
        let audit = Arc::<Audit>::default();
        let name: Name = "a/b".parse().unwrap();
        let first = audit.begin(&name, "replay").unwrap();
        assert_eq!(audit.begin(&name, "discard").err().unwrap().code, "busy");
        drop(first);
        assert!(audit.begin(&name, "discard").is_ok());
    }

    #[test]
    fn the_number_of_keys_is_limited() {
        let audit = Audit::default();
        for key in 0..=MOST {
            audit.ask("a", Some(&key.to_string()), "x").unwrap();
        }
        assert_eq!(lock(&audit.known).len(), MOST);
        assert_eq!(audit.ask("a", Some("0"), "y"), Ok(None));
    }
}
