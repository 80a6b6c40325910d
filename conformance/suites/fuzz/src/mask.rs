//! Answers with secrets in any form, searched in steps of any size. No secret may be left.

use std::convert::Infallible;
use std::sync::LazyLock;

use arbitrary::Arbitrary;
use mz_sink_http::Mask;

use crate::read;

const SECRETS: [&str; 5] = [
    "sk_live_51Hx",
    "sk_live_51Hxyz0123456789",
    "a/b+c=d&e\"f'<g>",
    "%25%2525%41",
    "\\\\\\u0041\\\\",
];

/// It is in no secret, and cannot become a part of one.
const INSTEAD: &str = "\u{1}";

static MASK: LazyLock<Mask> = LazyLock::new(|| {
    let secrets = SECRETS.map(|secret| (INSTEAD.to_owned(), secret));
    Mask::new(secrets).expect("a few secrets")
});

#[derive(Debug, Arbitrary)]
enum Piece<'a> {
    Text(&'a [u8]),
    /// A secret, of which each character is written in one of several ways.
    Secret(u8, [u8; 8]),
    /// Only its beginning.
    Part(u8, u8),
}

#[derive(Debug, Arbitrary)]
struct Input<'a> {
    pieces: Vec<Piece<'a>>,
    steps: Vec<u16>,
}

fn written(byte: u8, way: u8) -> Vec<u8> {
    match way % 8 {
        0 => format!("%{byte:02x}").into(),
        1 => format!("%{byte:02X}").into(),
        2 => format!("\\u{byte:04x}").into(),
        3 => format!("\\x{byte:02X}").into(),
        4 => format!("&#{byte};").into(),
        5 => format!("&#x{byte:x};").into(),
        _ => vec![byte],
    }
}

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(input) = read::<Input>(data) else {
        return;
    };
    let secret = |index: &u8| SECRETS[usize::from(*index) % SECRETS.len()].as_bytes();
    let mut text = Vec::new();
    let mut has_secret = false;
    for piece in &input.pieces {
        match piece {
            Piece::Text(bytes) => text.extend_from_slice(bytes),
            Piece::Part(index, length) => {
                text.extend(secret(index).iter().take(usize::from(*length) % 8));
            }
            Piece::Secret(index, ways) => {
                has_secret = true;
                // What comes before must not take a part of it away.
                text.push(b'\n');
                let ways = ways.iter().cycle();
                let all = secret(index).iter().zip(ways);
                text.extend(all.flat_map(|(byte, way)| written(*byte, *way)));
            }
        }
    }
    let whole = masked(&text, &[]);
    assert!(
        whole == masked(&text, &input.steps),
        "the steps matter: {input:?}"
    );
    assert!(whole == masked(&whole, &[]), "a secret is left: {input:?}");
    assert!(
        !has_secret || whole != text,
        "a secret was not found: {input:?}"
    );
}

/// The text without secrets, searched in steps of these lengths, and then the rest.
fn masked(text: &[u8], steps: &[u16]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut search = MASK.search(text);
    let steps = steps.iter().map(|step| usize::from(*step));
    for step in steps.chain([usize::MAX]) {
        let Ok(_) = search.step(step, |piece| {
            out.extend_from_slice(piece);
            Ok::<_, Infallible>(())
        });
    }
    out.extend_from_slice(search.rest());
    out
}
