//! Prepares a password as PostgreSQL and libpq do.
//!
//! RFC 4013 checks the characters after normalization, but PostgreSQL checks them before it. For
//! example, `ᵃ` is unassigned in Unicode 3.2, so PostgreSQL does not turn it into `a`.

use stringprep::tables;
use unicode_normalization::UnicodeNormalization as _;

const PROHIBITED: [fn(char) -> bool; 9] = [
    tables::ascii_control_character,
    tables::non_ascii_control_character,
    tables::private_use,
    tables::non_character_code_point,
    tables::inappropriate_for_plain_text,
    tables::inappropriate_for_canonical_representation,
    tables::change_display_properties_or_deprecated,
    tables::tagging_character,
    tables::unassigned_code_point,
];

/// Like the server, this uses the password as it is if SASLprep refuses it.
pub(super) fn normalize(password: &[u8]) -> Vec<u8> {
    let prepared = str::from_utf8(password).ok().and_then(prepare);
    prepared.map_or_else(|| password.to_vec(), String::into_bytes)
}

fn prepare(password: &str) -> Option<String> {
    let mut mapped = password.replace(tables::non_ascii_space_character, " ");
    mapped.retain(|character| !tables::commonly_mapped_to_nothing(character));
    let is_valid = !mapped.is_empty()
        && !PROHIBITED
            .iter()
            .any(|is_prohibited| mapped.contains(is_prohibited))
        && has_one_direction(&mapped);
    is_valid.then(|| mapped.nfkc().collect())
}

/// The rule for right-to-left text (RFC 3454, section 6).
fn has_one_direction(text: &str) -> bool {
    !text.contains(tables::bidi_r_or_al)
        || (text.starts_with(tables::bidi_r_or_al)
            && text.ends_with(tables::bidi_r_or_al)
            && !text.contains(tables::bidi_l))
}
