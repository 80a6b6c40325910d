//! Takes secrets out of what a server answers.
//!
//! ```text
//!   text ──> where are secrets, in some form? ──> their names instead
//! ```
//!
//! A long text is searched step by step, so that others get their turn in between.

mod finder;
mod forms;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;

use finder::{Finder, WINDOW};
use forms::Form;

/// There is more to look for than fits.
#[derive(Debug, thiserror::Error)]
#[error("there are too many secrets to scan for: {0}")]
pub struct MaskError(String);

/// The secrets that a server may know. Has no `Debug` for that reason.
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
        // Some forms of a secret and of a part of it are the same.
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
    /// Secrets that begin before this are found.
    searched: usize,
    /// The end of the last one.
    passed: usize,
}

impl<'a> Search<'a> {
    /// Looks for secrets that begin in the next `bytes`. Hands over the text before each of them, and
    /// its name. Returns whether there is more to search.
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
        // If one begins with another, it is the longer one.
        found.sort_unstable_by_key(|found| {
            (found.place.start, Reverse(found.place.end), found.form)
        });
        for found in found {
            let place = found.place;
            if place.start < self.passed {
                // They overlap. The end of the second one must not be left.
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

    /// The text behind the last secret, to be taken when all is searched.
    pub fn rest(&self) -> &'a [u8] {
        &self.text[self.passed..]
    }

    /// Whether there was no secret so far.
    pub fn found_nothing(&self) -> bool {
        self.passed == 0
    }
}
