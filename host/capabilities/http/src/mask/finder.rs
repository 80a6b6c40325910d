//! Finds forms in a text in one pass, however their characters are written.
//!
//! ```text
//!   text          s  k  %  2  f  C  a  …
//!   as it is      ●──●──●──●──●──●──●
//!   with escapes     ╰───────────●──●     `%2f` is one character
//! ```
//!
//! An automaton has the heads of all forms. Where something may be escaped, it goes on in both ways,
//! because a secret can have such characters itself. Most ways soon meet again. Their number is
//! limited, and so is what is compared for the rest of a form. So each byte takes limited work,
//! whatever the text is.

use std::iter::once;
use std::ops::Range;

use aho_corasick::automaton::{Automaton, StateID};
use aho_corasick::nfa::contiguous::NFA;
use aho_corasick::{Anchored, MatchKind};

use super::MaskError;
use super::forms::{Form, HEAD, LONGEST, MOST_WAYS, escapes, is_lead};

/// Bytes behind the beginning of a form in which its head ends.
pub(super) const WINDOW: usize = (HEAD + 1) * LONGEST;

/// Room for ways that go on at a later byte: more than [`LONGEST`], and a power of two.
const AHEAD: usize = 32;

/// How many characters may be compared for each byte of a text, and in addition for all of it. Only a
/// secret that repeats itself can need more.
const COMPARED: (usize, usize) = (8, 64 << 10);

/// Finds forms.
pub(super) struct Finder {
    heads: NFA,
    start: StateID,
    forms: Vec<Form>,
}

/// Where a form is.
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

    /// All forms whose heads are in this part of a text, in no order, and how much work it was.
    pub(super) fn find(&self, text: &[u8], part: Range<usize>) -> (Vec<Found>, usize) {
        let next = |state, byte| self.heads.next_state(Anchored::No, state, byte);
        let (mut found, mut moves, mut compared) = (Vec::new(), 0, 0);
        let mut plain = self.start;
        let mut others = Vec::new();
        let mut later: [Vec<StateID>; AHEAD] = Default::default();
        // No escape ends at or after `settled`.
        let (mut at, mut settled) = (part.start, part.start);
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
                // What looks like an escape mostly is one, so these ways come first.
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

    /// Leaves out ways that have met, and those in which nothing has begun.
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

    /// Looks whether the forms whose heads end here are there with all of their characters.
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
                // To be on the safe side, all that the head can be is taken for a secret.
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
