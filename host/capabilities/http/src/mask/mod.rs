//! Masks secrets in a server's responses.
//!
//! ```text
//!   text ──> where are secrets, in some form? ──> their names instead
//! ```
//!
//! A long text is searched in steps, so that the caller can yield to other tasks.

mod finder;
mod forms;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;

use finder::{Finder, WINDOW};
use forms::Form;

/// The secrets are too many or too long for the search automaton.
#[derive(Debug, thiserror::Error)]
#[error("there are too many secrets to scan for: {0}")]
pub struct MaskError(String);

/// Masks the secrets that a server may know. Has no `Debug`, so that they cannot be logged.
#[derive(Default)]
pub struct Mask {
    /// `None` without secrets.
    finder: Option<Finder>,
    /// What to show instead of each form.
    names: Vec<String>,
}

impl Mask {
    /// A mask for secrets, which have at least 8 bytes. Each comes with the text to show instead of it.
    ///
    /// # Errors
    /// When there is too much to look for.
    pub fn new<'a>(
        secrets: impl IntoIterator<Item = (String, &'a str)>,
    ) -> Result<Self, MaskError> {
        // Deduplicate, because a secret and a part of it can have forms in common.
        let mut forms = BTreeMap::new();
        for (instead, secret) in secrets {
            let all = Form::all(secret).into_iter();
            forms.extend(all.map(|form| (form, instead.clone())));
        }
        if forms.is_empty() {
            return Ok(Self::default());
        }
        let (forms, names) = forms.into_iter().unzip();
        Ok(Self {
            finder: Some(Finder::new(forms)?),
            names,
        })
    }

    /// Whether there is nothing to look for.
    pub(super) fn is_empty(&self) -> bool {
        self.finder.is_none()
    }

    /// Begins to search a whole text.
    pub fn search<'a>(&'a self, text: &'a [u8]) -> Search<'a> {
        Search {
            mask: self,
            text,
            searched: 0,
            passed: 0,
        }
    }

    /// Replaces the secrets in a short text.
    pub(super) fn text(&self, text: String) -> String {
        let mut out = Vec::new();
        let mut search = self.search(text.as_bytes());
        let Ok(_) = search.step(usize::MAX, |piece| {
            out.extend_from_slice(piece);
            Ok::<_, Infallible>(())
        });
        if search.found_nothing() {
            return text;
        }
        out.extend_from_slice(search.rest());
        String::from_utf8_lossy(&out).into_owned()
    }
}

/// A text that is being searched.
pub struct Search<'a> {
    mask: &'a Mask,
    text: &'a [u8],
    /// All secrets that begin before this offset have been found.
    searched: usize,
    /// The end of the last secret that was found.
    passed: usize,
}

impl<'a> Search<'a> {
    /// Searches for secrets that begin in the next `bytes`. For each, passes the preceding text and
    /// then its replacement to `put`. Returns whether there is more to search.
    ///
    /// # Errors
    /// Those of `put`.
    pub fn step<E>(
        &mut self,
        bytes: usize,
        mut put: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<bool, E> {
        let length = self.text.len();
        let until = self.searched.saturating_add(bytes).min(length);
        let part = self.searched..until.saturating_add(WINDOW).min(length);
        let finder = self.mask.finder.as_ref();
        let mut found = finder.map_or(Vec::new(), |finder| finder.find(self.text, part).0);
        // Of two matches with the same start, prefer the longer one.
        found.sort_unstable_by_key(|found| {
            (found.place.start, Reverse(found.place.end), found.form)
        });
        for found in found {
            let place = found.place;
            if place.start < self.passed {
                // The match overlaps the previous one, so extend the masked range over it.
                self.passed = self.passed.max(place.end);
            } else if place.start < until {
                put(&self.text[self.passed..place.start])?;
                put(self.mask.names[found.form].as_bytes())?;
                self.passed = place.end;
            } else {
                break;
            }
        }
        self.searched = until;
        Ok(until < length)
    }

    /// The text after the last secret. Call this when the search is complete.
    pub fn rest(&self) -> &'a [u8] {
        &self.text[self.passed..]
    }

    /// Whether there was no secret so far.
    pub fn found_nothing(&self) -> bool {
        self.passed == 0
    }
}
