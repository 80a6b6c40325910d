use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use proptest::prelude::*;

use super::*;

/// In base64, this has no character in common with its neighbours.
const SECRET: &str = "sk/Canary+\"?>~123~";

fn mask(secrets: &[(&str, &str)]) -> Mask {
    let secrets = secrets
        .iter()
        .map(|(name, secret)| (format!("<{name}>"), *secret));
    Mask::new(secrets).unwrap()
}

fn each(form: impl Fn(char) -> String) -> String {
    SECRET.chars().map(form).collect()
}

fn is_special(c: char) -> bool {
    !c.is_ascii_alphanumeric()
}

fn digits(between: &str) -> String {
    let digits = SECRET.bytes().map(|byte| format!("{byte:02x}"));
    digits.collect::<Vec<_>>().join(between)
}

fn lines(between: &str) -> String {
    let text = STANDARD.encode(SECRET).replace('=', "");
    let (first, second) = text.split_at(7);
    [first, second].join(between)
}

/// The secret as servers write it.
fn written() -> Vec<String> {
    let code = |c: char| c as u32;
    let json = serde_json::to_string(SECRET).unwrap();
    vec![
        SECRET.into(),
        SECRET.to_lowercase(),
        each(|c| format!("{c}\0")).trim_end_matches('\0').into(),
        hex::encode(SECRET),
        hex::encode_upper(SECRET),
        json.trim_matches('"').into(),
        json.trim_matches('"').replace('/', "\\/"),
        each(|c| format!("\\u{:04x}", code(c))),
        each(|c| format!("\\u{:04X}", code(c))),
        each(|c| format!("\\x{:02x}", code(c))),
        each(|c| format!("%{:02x}", code(c))),
        each(|c| format!("&#{};", code(c))),
        each(|c| match is_special(c) {
            true => format!("%{:02X}", code(c)),
            false => c.into(),
        }),
        each(|c| match is_special(c) {
            true => format!("&#{:03};", code(c)),
            false => c.into(),
        }),
        each(|c| match c {
            '"' => "&quot;".into(),
            '>' => "&gt;".into(),
            c => c.into(),
        }),
        each(|c| format!("&#{:07};", code(c))),
        each(|c| match c {
            '/' => "&sol;".into(),
            '+' => "&plus;".into(),
            c => c.into(),
        }),
        digits(" "),
        digits(":").to_uppercase(),
        digits("-"),
        // Base64 in lines, as in mails and certificates.
        lines("\n"),
        lines("\r\n"),
        lines("\\r\\n"),
        // Base64 inside of something else.
        STANDARD.encode(SECRET).replace('/', "\\/").replace('=', ""),
        STANDARD.encode(SECRET).replace('+', "%2B").replace('=', ""),
    ]
}

#[test]
fn a_secret_is_found_in_every_form() {
    let mask = mask(&[("a", SECRET)]);
    for form in written() {
        let text = format!("{{\"key\": \"{form}\"}}");
        assert_eq!(mask.text(text.clone()), "{\"key\": \"<a>\"}", "{text}");
    }
}

#[test]
fn in_base64_it_does_not_matter_what_is_around_it() {
    let mask = mask(&[("a", SECRET)]);
    for before in ["", "a", "ab", "user:", "Bearer "] {
        for behind in ["", "?", "??", "???"] {
            let text = format!("{before}{SECRET}{behind}");
            for encoded in [STANDARD.encode(&text), URL_SAFE.encode(&text)] {
                let masked = mask.text(encoded);
                assert!(masked.contains("<a>"), "{masked}");
                // Only what belongs to the neighbours is left.
                assert!(
                    masked.len() <= 3 + (before.len() + behind.len()) * 4 / 3 + 6,
                    "{masked}"
                );
            }
        }
    }
}

#[test]
fn what_only_looks_like_a_secret_is_left() {
    let mask = mask(&[("a", SECRET), ("b", "sk/Canada")]);
    for text in [
        "",
        "sk/Canary",
        "sk/C%61nary+\\\"?>~12",
        "sk/sk/sk/Canary+",
        "%73k%",
        "&#",
        "\\u0073k\\u00",
    ] {
        assert_eq!(mask.text(text.into()), text);
    }
    assert_eq!(mask.text(format!("sk/{SECRET}sk/Canada")), "sk/<a><b>");
}

#[test]
fn a_secret_that_begins_another_or_is_in_a_name_leaves_no_rest() {
    let mask = mask(&[
        ("short", "abcdefgh"),
        ("long", "abcdefghijkl"),
        ("word", "<short><"),
    ]);
    let text = "abcdefghijkl abcdefgh <short><".to_owned();
    assert_eq!(mask.text(text), "<long> <short> <word>");
}

#[test]
fn of_secrets_that_overlap_no_rest_is_left() {
    let mask = mask(&[("a", "abcdefgh"), ("b", "efghijkl"), ("c", "xyxyxyxy")]);
    let text = "-abcdefghijkl-xyxyxyxyxyxyxyx-".to_owned();
    assert_eq!(mask.text(text), "-<a>-<c>x-");
}

#[test]
fn a_long_secret_is_found_only_as_a_whole() {
    let token = |end: char| format!("eyJhbGciOiJSUzI1NiIsImtpZCI6{}{end}", "0a/".repeat(700));
    let mask = mask(&[("a", &token('1'))]);
    for written in [
        token('1'),
        token('1').replace('/', "%2F"),
        hex::encode(token('1')),
    ] {
        assert_eq!(mask.text(format!("<{written}>")), "<<a>>");
    }
    assert_eq!(mask.text(token('2')), token('2'));
}

/// The text without secrets, searched in steps of these lengths.
fn in_steps(mask: &Mask, text: &[u8], steps: &[usize]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut search = mask.search(text);
    for step in steps.iter().chain([&usize::MAX]) {
        let Ok(_) = search.step(*step, |piece| {
            out.extend_from_slice(piece);
            Ok::<_, Infallible>(())
        });
    }
    out.extend_from_slice(search.rest());
    out
}

#[test]
fn bytes_that_are_no_text_are_kept() {
    let text = [b"\xff", SECRET.as_bytes(), b"\xfe"].concat();
    assert_eq!(
        in_steps(&mask(&[("a", SECRET)]), &text, &[]),
        b"\xff<a>\xfe"
    );
}

#[test]
#[ignore = "long-running"]
fn each_byte_takes_limited_work_whatever_the_text_is() {
    let repeated = "a".repeat(4000);
    let mask = mask(&[("a", SECRET), ("b", &repeated), ("c", "%25%25%25%25%25")]);
    let finder = mask.finder.as_ref().unwrap();
    let nearly = format!("{}b", &repeated[1..]);
    for (piece, most) in [
        ("&#", 4),
        ("&#1055;", 4),
        ("\\u0", 4),
        (&SECRET[..17], 4),
        (SECRET, 8),
        (written()[7].as_str(), 8),
        ("%25", 20),
        (repeated.as_str(), 20),
        (nearly.as_str(), 20),
    ] {
        let text = piece.repeat((1 << 17) / piece.len());
        let (_, work) = finder.find(text.as_bytes(), 0..text.len());
        assert!(work < most * text.len(), "{piece:.9}: {work}");
    }
}

proptest! {
    #[test]
    fn steps_of_any_size_give_the_same_as_one(
        pieces in prop::collection::vec(
            prop_oneof![
                3 => prop::sample::select(written()),
                1 => "[sk/C%u\\\\&#0-9a-f]{0,12}",
                1 => "[ -~]{0,200}",
            ],
            0..8,
        ),
        steps in prop::collection::vec(0..400_usize, 0..20),
    ) {
        let mask = mask(&[("a", SECRET), ("b", "sk/Canada")]);
        let text = pieces.concat();
        let out = in_steps(&mask, text.as_bytes(), &steps);
        prop_assert_eq!(String::from_utf8(out).unwrap(), mask.text(text));
    }
}
