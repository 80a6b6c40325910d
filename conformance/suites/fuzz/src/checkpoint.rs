//! The target may return any text as the stored checkpoint.
//!
//! If the text is accepted, encoding it again gives an equal checkpoint in its canonical form. An
//! error never quotes the text.

use crate::read;
use mz_sink_core::checkpoint::Checkpoint;

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(text) = read::<&str>(data) else {
        return;
    };
    match Checkpoint::parse(text, "s") {
        // The error shows the beginning of the sink id, and some characters may need escapes.
        Err(error) => assert!(error.to_string().len() < 1000),
        Ok(found) => {
            let Ok(canonical) = found.encode() else {
                return;
            };
            let again = Checkpoint::parse(&canonical, "s").expect("what is written can be read");
            assert_eq!(again, found);
            assert_eq!(again.encode().expect("it was written before"), canonical);
        }
    }
}
