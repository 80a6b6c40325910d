//! Finds words that only one row or one key of a scenario has, wherever they are in a text.

use std::collections::HashMap;

use aho_corasick::{AhoCorasick, BuildError};

/// The lengths of usable words. Shorter ones could occur in any request by chance.
const LETTERS: std::ops::RangeInclusive<usize> = 4..=64;

/// The minimum length of a number, which could otherwise match part of an id or a timestamp.
const DIGITS: usize = 8;

/// The words of all rows.
pub(crate) struct Words<'a> {
    numbers: HashMap<&'a str, usize>,
    finder: AhoCorasick,
    /// By the number of the word.
    owners: Vec<Owner>,
}

/// Which rows contain a word, even inside another word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Nobody,
    /// The row with this number, which has the key with that number.
    Row(usize, usize),
    /// Several rows with this key.
    Key(usize),
    Several,
}

impl<'a> Words<'a> {
    /// The words of these texts. Each text comes with the numbers of its row and of its key.
    ///
    /// # Errors
    /// When there are too many.
    pub(crate) fn new(texts: &[(&'a str, usize, usize)]) -> Result<Self, BuildError> {
        let mut numbers = HashMap::new();
        let mut words = Vec::new();
        for word in texts.iter().flat_map(|(text, ..)| plain(text)) {
            numbers.entry(word).or_insert_with(|| {
                words.push(word);
                words.len() - 1
            });
        }
        let mut all = Self {
            finder: AhoCorasick::new(&words)?,
            numbers,
            owners: vec![Owner::Nobody; words.len()],
        };
        for &(text, row, key) in texts {
            for found in all.finder.find_overlapping_iter(text) {
                let owner = &mut all.owners[found.pattern().as_usize()];
                *owner = match *owner {
                    Owner::Nobody => Owner::Row(row, key),
                    Owner::Row(same, _) if same == row => continue,
                    Owner::Row(_, same) | Owner::Key(same) if same == key => Owner::Key(key),
                    _ => Owner::Several,
                };
            }
        }
        Ok(all)
    }

    /// The longest word of `text` that is unique to its row, or with `is_of_key` to its key.
    pub(crate) fn of<'t>(&self, text: &'t str, is_of_key: bool) -> Option<(usize, &'t str)> {
        let known = plain(text).filter_map(|word| Some((*self.numbers.get(word)?, word)));
        let own = known.filter(|(number, _)| match self.owners[*number] {
            Owner::Row(..) => true,
            Owner::Key(_) => is_of_key,
            Owner::Nobody | Owner::Several => false,
        });
        own.max_by_key(|(_, word)| word.len())
    }

    /// For each word, the numbers of the texts that have it, in their order.
    pub(crate) fn places<'t>(
        &self,
        texts: impl Iterator<Item = (usize, &'t str)>,
    ) -> Vec<Vec<usize>> {
        let mut places = vec![Vec::new(); self.owners.len()];
        for (number, text) in texts {
            for found in self.finder.find_overlapping_iter(text) {
                let places: &mut Vec<usize> = &mut places[found.pattern().as_usize()];
                if places.last() != Some(&number) {
                    places.push(number);
                }
            }
        }
        places
    }
}

/// The words of a text that look the same in JSON, in a form and in a path.
fn plain(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric());
    words.filter(|word| {
        // Typed values spell null elements and bytes differently.
        let is_bytes = word
            .strip_prefix('x')
            .is_some_and(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()));
        *word != "NULL"
            && !is_bytes
            && LETTERS.contains(&word.len())
            && word.is_ascii()
            && match word.bytes().all(|byte| byte.is_ascii_digit()) {
                true => word.len() >= DIGITS,
                // A word of only hexadecimal digits could be part of an id.
                false => word.bytes().any(|byte| !byte.is_ascii_hexdigit()),
            }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_belongs_to_whoever_has_it_in_any_text() {
        // Rows 0 and 1 have the key 0.
        let texts = [
            ("green tea", 0, 0),
            ("greenish", 1, 0),
            ("green-house, oolong", 2, 1),
        ];
        let words = Words::new(&texts).expect("a few words");
        let of = |text, is_of_key| words.of(text, is_of_key).map(|(_, word)| word);
        assert_eq!(of("greenish", false), Some("greenish"));
        assert_eq!(of("green tea", true), None);
        assert_eq!(of("green-house, oolong", false), Some("oolong"));
        let texts = [("first item", 0, 0), ("last item", 1, 0)];
        let words = Words::new(&texts).expect("a few words");
        assert_eq!(words.of("item", false), None);
        let (number, _) = words.of("item", true).expect("a word of the key");
        let sent = ["{\"item\":1}", "nothing", "items, item"];
        assert_eq!(words.places(sent.into_iter().enumerate())[number], [0, 2]);
    }
}
