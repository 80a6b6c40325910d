//! A file of dead letters may have been cut, edited or written by another version.

use crate::read;
use mz_sink_core::dead_letter::{Letters, Selection};

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(text) = read::<&str>(data) else {
        return;
    };
    match Letters::parse(text) {
        Err(error) => assert!(error.to_string().len() < 300),
        Ok(letters) => {
            // Writing all letters again must keep them unchanged.
            let kept = letters.text(|_| true);
            let again = Letters::parse(&kept).expect("what is kept can be read");
            assert_eq!(again.entries.len(), letters.entries.len());
            assert_eq!(again.fragment, letters.fragment);
            assert!(Selection::default().of(&again.entries).is_ok());
        }
    }
}
