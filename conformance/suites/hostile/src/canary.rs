//! A secret that is looked for in everything that leaves the process.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

/// The secret is found even if only so many of its bytes are together.
const WINDOW: usize = 12;

/// A text that can be found nowhere by accident.
pub struct Canary(String);

impl Canary {
    /// A new one.
    pub fn new() -> Self {
        // Only its last part is different each time: this is enough, and it can be recognised.
        Self(format!("canary?>{:032x}", rand()))
    }

    /// The secret.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Fails if the secret, or enough of it, is in `content`, in a form that people can read back.
    /// The error says in which.
    pub fn is_not_in(&self, place: &str, content: &[u8]) -> Result<()> {
        for part in self.0.as_bytes().windows(WINDOW) {
            for (form, text) in forms(part) {
                let found = memchr::memmem::find(content, &text).is_some();
                ensure!(!found, "{place} has the secret, as {form}");
            }
        }
        Ok(())
    }

    /// The same for every file below a folder.
    pub fn is_not_below(&self, folder: &Path) -> Result<()> {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            match path.is_dir() {
                true => self.is_not_below(&path)?,
                false => self.is_not_in(&path.display().to_string(), &fs::read(&path)?)?,
            }
        }
        Ok(())
    }
}

/// Random bits.
fn rand() -> u128 {
    use std::hash::{BuildHasher, RandomState};
    let half = || u128::from(RandomState::new().hash_one(0));
    half() << 64 | half()
}

/// Some bytes in eight forms.
fn forms(part: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let each =
        |form: &dyn Fn(&u8) -> String| part.iter().map(form).collect::<String>().into_bytes();
    let mut forms = vec![
        ("text", part.to_vec()),
        ("hex", each(&|byte| format!("{byte:02x}"))),
        ("upper-case hex", each(&|byte| format!("{byte:02X}"))),
        ("percent-encoded", each(&|byte| format!("%{byte:02X}"))),
        ("escaped JSON", each(&|byte| format!("\\u{byte:04x}"))),
        ("UTF-16", part.iter().flat_map(|byte| [*byte, 0]).collect()),
    ];
    // In base64, the text depends on how many bytes come before: 0, 1 or 2 more than a multiple of 3.
    for before in 0..3 {
        let padded = [&vec![0; before], part].concat();
        let whole = padded.len() / 3 * 4;
        for (form, text) in [
            ("base64", STANDARD.encode(&padded)),
            ("base64 for URLs", URL_SAFE.encode(&padded)),
        ] {
            // The first and the last characters also have bits of their neighbours.
            let first = if before == 0 { 0 } else { 4 };
            forms.push((form, text.as_bytes()[first..whole].to_vec()));
        }
    }
    forms
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_secret_is_found_in_every_form() {
        let canary = Canary::new();
        for before in ["", "a", "ab"] {
            let text = format!("{before}{} and more", canary.text());
            let encoded = [STANDARD.encode(&text), URL_SAFE.encode(&text)];
            for content in encoded.iter().chain([&text, &hex::encode(&text)]) {
                let error = canary.is_not_in("here", content.as_bytes()).unwrap_err();
                assert!(error.to_string().contains("here has the secret"));
            }
        }
        let other = Canary::new();
        canary.is_not_in("here", other.text().as_bytes()).unwrap();
    }
}
