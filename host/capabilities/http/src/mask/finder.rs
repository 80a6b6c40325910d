//! Finds the forms of secrets in one pass over a text, however their characters are escaped.
//!
//! ```text
//!   text          s  k  %  2  f  C  a  …
//!   as it is      ●──●──●──●──●──●──●
//!   with escapes     ╰───────────●──●     `%2f` is one character
//! ```
//!
//! An Aho-Corasick automaton holds the heads of all forms. At a possible escape, the search follows
//! both the literal and the unescaped reading, because a secret can itself contain such characters.
//! Most readings soon reach the same state. Their number is bounded, and so are the comparisons for
//! the rest of a form, so the work per byte is bounded for any text.

use std::iter::once;
use std::ops::Range;

use aho_corasick::automaton::{Automaton, StateID};
use aho_corasick::nfa::contiguous::NFA;
use aho_corasick::{Anchored, MatchKind};

use super::MaskError;
use super::forms::{Form, HEAD, LONGEST, MOST_WAYS, escapes, is_lead};

/// The most bytes that the head of a form can span in a text, with escapes.
pub(super) const WINDOW: usize = (HEAD + 1) * LONGEST;

/// Size of the ring of states that resume after an escape: a power of two above [`LONGEST`].
const AHEAD: usize = 32;

/// The comparison budget: characters per byte of text, plus a fixed allowance. Only a repetitive
/// secret can exceed it.
const COMPARED: (usize, usize) = (8, 64 << 10);

/// Searches a text for a set of [`Form`]s.
pub(super) struct Finder {
    heads: NFA,
    start: StateID,
    forms: Vec<Form>,
}

/// An occurrence of a form in a text.
pub(super) struct Found {
    pub(super) place: Range<usize>,
    /// The number of the form.
    pub(super) form: usize,
}

impl Finder {
    /// # Errors
    /// When there is too much to look for.
    pub(super) fn new(forms: Vec<Form>) -> Result<Self, MaskError> {
        let heads = NFA::builder()
            .match_kind(MatchKind::Standard)
            .ascii_case_insensitive(true)
            .prefilter(false)
            .build(forms.iter().map(Form::head))
            .map_err(|error| MaskError(error.to_string()))?;
        let start = heads.start_state(Anchored::No);
        Ok(Self {
            start: start.map_err(|error| MaskError(error.to_string()))?,
            heads,
            forms,
        })
    }

    /// Returns the forms whose heads are in `part` of `text`, unordered, and the steps that it
    /// took.
    pub(super) fn find(&self, text: &[u8], part: Range<usize>) -> (Vec<Found>, usize) {
        let next = |state, byte| self.heads.next_state(Anchored::No, state, byte);
        let mut found = Vec::new();
        let mut moves = 0;
        let mut compared = 0;
        let mut plain = self.start;
        let mut others = Vec::new();
        let mut later: [Vec<StateID>; AHEAD] = Default::default();
        // No escape ends at or after `settled`.
        let mut at = part.start;
        let mut settled = part.start;
        while at <= part.end {
            if others.is_empty() && at >= settled {
                // Without escapes there is only one state, which needs none of the bookkeeping below.
                while at < part.end && !is_lead(text[at]) && !self.heads.is_match(plain) {
                    plain = next(plain, text[at]);
                    at += 1;
                    moves += 1;
                }
            }
            let arrived = &mut later[at % AHEAD];
            if !arrived.is_empty() {
                // Apparent escapes are usually real, so their states go first and survive `tidy`.
                arrived.append(&mut others);
                std::mem::swap(arrived, &mut others);
            }
            if !others.is_empty() {
                self.tidy(&mut others, plain);
            }
            moves += 1 + others.len();
            for state in once(plain).chain(others.iter().copied()) {
                if self.heads.is_match(state) {
                    let (each, more) = COMPARED;
                    let is_enough = compared > more + each * (at - part.start);
                    self.check(state, text, at, is_enough, &mut compared, &mut found);
                }
            }
            if at == part.end {
                break;
            }
            let byte = text[at];
            if is_lead(byte) {
                for (escaped, length) in escapes(&text[at..]).into_iter().flatten() {
                    let states = others.iter().copied().chain([plain]);
                    let states = states.map(|state| next(state, escaped));
                    settled = settled.max(at + length + 1);
                    let arrives = &mut later[(at + length) % AHEAD];
                    arrives.extend(states.filter(|state| *state != self.start));
                }
            }
            plain = next(plain, byte);
            for state in &mut others {
                *state = next(*state, byte);
            }
            at += 1;
        }
        (found, moves + compared)
    }

    /// Removes duplicate states and the start state, and keeps at most [`MOST_WAYS`].
    fn tidy(&self, others: &mut Vec<StateID>, plain: StateID) {
        let mut kept = 0;
        for index in 0..others.len() {
            let state = others[index];
            let is_known = state == self.start || state == plain || others[..kept].contains(&state);
            if !is_known && kept < MOST_WAYS {
                others[kept] = state;
                kept += 1;
            }
        }
        others.truncate(kept);
    }

    /// For each head that ends at `end`, adds its form to `found` if the rest of the form follows.
    fn check(
        &self,
        state: StateID,
        text: &[u8],
        end: usize,
        is_enough: bool,
        compared: &mut usize,
        found: &mut Vec<Found>,
    ) {
        for index in 0..self.heads.match_len(state) {
            let number = self.heads.match_pattern(state, index).as_usize();
            let form = &self.forms[number];
            let place = match is_enough {
                // Out of comparison budget: to be safe, mask all that the head could span.
                true => Some(end.saturating_sub(WINDOW)..end),
                false => form
                    .ends(text, end, compared)
                    .map(|whole| form.begins(text, end, compared)..whole),
            };
            found.extend(place.map(|place| Found {
                place,
                form: number,
            }));
        }
    }
}
