//! Runs the same inputs in every test run: the corpus, and random edits of it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::path::Path;

use mz_sink_fuzz::TARGETS;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

/// The number of edited inputs for each target, in addition to the corpus.
fn inputs() -> u32 {
    match std::env::var_os("E2E_FULL") {
        Some(_) => 20_000,
        None => 4_000,
    }
}

/// Longer inputs are rarely worth the time.
const LONGEST: usize = 4096;

/// A change of an input.
#[derive(Clone, Debug)]
enum Edit {
    Set(Index, u8),
    Flip(Index, u8),
    Remove(Index, u8),
    Repeat(Index, u8),
    /// Inserts a text that is special for some parser.
    Insert(Index, &'static str),
    /// Replaces the text between two quotation marks.
    Quote(Index, &'static str),
    /// Inserts a part of another input.
    Splice(Index, Index, Index, u8),
}

const WORDS: [&str; 24] = [
    "0",
    "-1",
    "1e400",
    "NaN",
    "18446744073709551615",
    "9223372036854775808",
    "null",
    "true",
    "\"",
    "{",
    "}",
    "[",
    "]",
    ",",
    ":",
    "\n",
    "\0",
    "\\u0000",
    "\\ud800",
    "\u{feff}",
    "\u{202e}",
    "=",
    "[[",
    "#",
];

/// Texts that parsers rarely expect. Error messages show only the beginning of the long ones.
const TEXTS: [&str; 8] = [
    "",
    "é",
    "\u{1f980}",
    "e\u{301}",
    "aéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaé",
    "éaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéaéa",
    "🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a🦀a",
    " ",
];

fn edit() -> impl Strategy<Value = Edit> {
    let at = any::<Index>;
    prop_oneof![
        (at(), any::<u8>()).prop_map(|(at, byte)| Edit::Set(at, byte)),
        (at(), 0..8u8).prop_map(|(at, bit)| Edit::Flip(at, 1 << bit)),
        (at(), any::<u8>()).prop_map(|(at, count)| Edit::Remove(at, count)),
        (at(), any::<u8>()).prop_map(|(at, count)| Edit::Repeat(at, count)),
        (at(), prop::sample::select(&WORDS[..])).prop_map(|(at, word)| Edit::Insert(at, word)),
        (at(), prop::sample::select(&TEXTS[..])).prop_map(|(at, text)| Edit::Insert(at, text)),
        (at(), prop::sample::select(&TEXTS[..])).prop_map(|(at, text)| Edit::Quote(at, text)),
        (at(), at(), at(), any::<u8>()).prop_map(|(at, of, from, n)| Edit::Splice(at, of, from, n)),
    ]
}

fn apply(input: &mut Vec<u8>, edit: &Edit, corpus: &[Vec<u8>]) {
    let place = |at: &Index| at.index(input.len() + 1);
    let part = |of: &[u8], from: usize, count: u8| -> Vec<u8> {
        of.iter().skip(from).take(count.into()).copied().collect()
    };
    match edit {
        Edit::Set(at, byte) => {
            let at = place(at);
            input.splice(at..(at + 1).min(input.len()), [*byte]);
        }
        Edit::Flip(at, bit) => {
            let at = place(at);
            input
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|byte| *byte ^= bit);
        }
        Edit::Remove(at, count) => {
            let at = place(at);
            drop(input.drain(at..(at + usize::from(*count)).min(input.len())));
        }
        Edit::Repeat(at, count) => {
            let at = place(at);
            let again = part(input, at, *count);
            input.splice(at..at, again);
        }
        Edit::Insert(at, word) => {
            let at = place(at);
            input.splice(at..at, word.bytes());
        }
        Edit::Quote(at, text) => {
            let marks = (0..input.len()).filter(|i| input[*i] == b'"');
            let marks: Vec<usize> = marks.collect();
            if marks.len() > 1 {
                let first = at.index(marks.len() - 1);
                input.splice(marks[first] + 1..marks[first + 1], text.bytes());
            }
        }
        Edit::Splice(at, of, from, count) => {
            let at = place(at);
            let other = of.get(corpus);
            input.splice(at..at, part(other, from.index(other.len() + 1), *count));
        }
    }
}

/// The inputs in the corpus, by file name.
fn corpus(name: &str) -> BTreeMap<String, Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("corpus")
        .join(name);
    let files = folder.read_dir().unwrap().map(|entry| {
        let file = entry.unwrap();
        let name = file.file_name().into_string().unwrap();
        (name, std::fs::read(file.path()).unwrap())
    });
    files.collect()
}

fn feed(name: &str) {
    let (_, target) = TARGETS.iter().find(|(known, _)| *known == name).unwrap();
    let corpus = corpus(name);
    for (file, input) in &corpus {
        // The test shows this output if the target panics.
        println!("corpus/{name}/{file}");
        target(input);
    }
    let corpus: Vec<_> = corpus.into_values().collect();
    let config = Config {
        cases: inputs(),
        failure_persistence: None,
        ..Config::default()
    };
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let edited = (any::<Index>(), vec(edit(), 1..6)).prop_map(|(first, edits)| {
        let mut input = first.get(&corpus).clone();
        edits
            .iter()
            .for_each(|edit| apply(&mut input, edit, &corpus));
        input.truncate(LONGEST);
        input
    });
    let fed = TestRunner::new_with_rng(config, rng).run(&edited, |input| {
        target(&input);
        Ok(())
    });
    match fed {
        Ok(()) => {}
        Err(TestError::Fail(why, input)) => {
            let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-input"));
            std::fs::write(&kept, &input).unwrap();
            let text = String::from_utf8_lossy(&input);
            panic!("{name}: {why}, with {text:?}, kept in {}", kept.display());
        }
        Err(TestError::Abort(why)) => panic!("{name}: {why}"),
    }
}

macro_rules! fed {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            feed(stringify!($name));
        })*

        #[test]
        fn every_target_is_fed() {
            let names = TARGETS.map(|(name, _)| name);
            assert_eq!(names, [$(stringify!($name)),*]);
        }
    };
}

fed! { checkpoint config dead_letters decode errors grants http mask registry release urls }
