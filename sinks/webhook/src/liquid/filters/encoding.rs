//! Filters for HTML, URLs, Base64 and digests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use hmac::{Hmac, KeyInit as _, Mac as _};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use sha2::{Digest as _, Sha256};

use super::Filter::{self, Code, Text};
use crate::liquid::{Meaning, Value};
use crate::url::{COMPONENT, RESERVED};

const NOT_IN_URI: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

pub(super) fn find(name: &str) -> Option<Filter> {
    Some(match name {
        "escape" | "xml_escape" => Text(|text, _| escape_html(text, false)),
        "escape_once" => Text(|text, _| escape_html(text, true)),
        "newline_to_br" => Text(|text, _| text.replace("\r\n", "\n").replace('\n', "<br />\n")),
        "strip_html" => Text(|text, _| strip_html(text)),
        "url_encode" => Code(|text| Ok(form_encode(text, COMPONENT))),
        "cgi_escape" => Code(|text| Ok(form_encode(text, RESERVED))),
        "uri_escape" => Code(|text| {
            let encoded = utf8_percent_encode(text, NOT_IN_URI).to_string();
            Ok(Value::String(encoded.into(), Meaning::UriEncoded))
        }),
        "url_decode" => Code(|text| {
            let text = text.replace('+', " ");
            let decoded = percent_decode_str(&text).decode_utf8();
            Ok(decoded
                .map_err(|_| "the input of url_decode is not UTF-8")?
                .as_ref()
                .into())
        }),
        "base64_encode" => Code(|text| Ok(STANDARD.encode(text).into())),
        "base64_decode" => Code(|text| {
            let lenient = GeneralPurposeConfig::new()
                .with_decode_allow_trailing_bits(true)
                .with_decode_padding_mode(DecodePaddingMode::Indifferent);
            let text: String = text.split_ascii_whitespace().collect();
            let bytes = GeneralPurpose::new(&base64::alphabet::STANDARD, lenient).decode(text);
            let bytes = bytes.map_err(|_| "the input of base64_decode is not Base64")?;
            Ok(String::from_utf8_lossy(&bytes).as_ref().into())
        }),
        "sha256" => Text(|text, _| hex::encode(Sha256::digest(text))),
        "hmac_sha256" => Text(|text, args| {
            let mac = Hmac::<Sha256>::new_from_slice(args.text(0).as_bytes());
            let mac = mac.expect("HMAC takes keys of any length");
            hex::encode(mac.chain_update(text).finalize().into_bytes())
        }),
        _ => return None,
    })
}

fn form_encode(text: &str, set: &'static AsciiSet) -> Value {
    let encoded = utf8_percent_encode(text, set).to_string();
    Value::String(encoded.replace("%20", "+").into(), Meaning::FormEncoded)
}

fn escape_html(text: &str, keep_entities: bool) -> String {
    let is_entity = |after: &str| {
        let (name, is_part): (_, fn(&char) -> bool) = match after.strip_prefix('#') {
            Some(number) => (number, char::is_ascii_digit),
            None => (after, char::is_ascii_alphabetic),
        };
        !name.starts_with(';') && name.chars().find(|c| !is_part(c)) == Some(';')
    };
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        match character {
            '&' if !(keep_entities && is_entity(&text[at + 1..])) => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&#34;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

fn strip_html(mut text: &str) -> String {
    let mut blocks = vec![
        ("<script", "</script>"),
        ("<style", "</style>"),
        ("<!--", "-->"),
        ("<", ">"),
    ];
    let mut stripped = String::new();
    while let Some(start) = text.find('<') {
        stripped.push_str(&text[..start]);
        text = &text[start..];
        let Some(index) = blocks.iter().position(|(open, _)| text.starts_with(open)) else {
            break;
        };
        let (open, close) = blocks[index];
        if let Some((_, rest)) = text[open.len()..].split_once(close) {
            text = rest;
        } else {
            // This kind of block is never closed from here on. Searching again would take quadratic
            // time.
            blocks.remove(index);
        }
    }
    stripped + text
}
