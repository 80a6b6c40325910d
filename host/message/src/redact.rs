//! Hides what may be secret in text that reaches a terminal or a log.

/// The placeholder that is shown instead of a value that may be secret.
pub const HIDDEN: &str = "HIDDEN";

/// The minimum length of a URL path segment that may be a token. Shorter segments are assumed to be
/// names.
const MIN_TOKEN_BYTES: usize = 20;

/// Hides the segments of a URL's path that look like tokens, as in Slack's webhook URLs. A segment
/// looks like a token if it is long and contains an upper-case letter or a digit.
pub fn without_tokens(url: &str) -> String {
    let is_token = |segment: &str| {
        segment.len() >= MIN_TOKEN_BYTES
            && segment.contains(|c: char| c.is_uppercase() || c.is_ascii_digit())
    };
    // The path begins after the third slash.
    let segments = url.split('/').enumerate();
    let shown = segments.map(|(at, segment)| {
        if at > 2 && is_token(segment) {
            HIDDEN
        } else {
            segment
        }
    });
    Vec::from_iter(shown).join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_hidden_but_hosts_and_names_are_not() {
        for token in [
            "aBcDeFgHiJkLmNoPqRsTuVwX",
            "0b9d6c1e-52af-4c07-9e3a-7f1d2c8b4a65",
        ] {
            let url = format!("https://h/services/T1/{token}/x");
            assert_eq!(without_tokens(&url), "https://h/services/T1/HIDDEN/x");
        }
        let plain = "https://gcp-us-central1.example.com/v2/a_long_name_of_a_namespace";
        assert_eq!(without_tokens(plain), plain);
    }
}
