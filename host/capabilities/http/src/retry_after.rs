//! Reads `Retry-After` for the host and for all SDKs.

use std::time::{Duration, SystemTime};

/// The longest delay that a sink's failure can carry.
const MAX_DELAY: Duration = Duration::from_millis(u32::MAX as u64);

/// Returns the delay that a response asks for, from `retry-after-ms` or from `retry-after`, which has
/// seconds, perhaps with a fraction, or a date. Header names must be in lower case.
pub(crate) fn parse(headers: &[(String, String)]) -> Option<Duration> {
    let header = |wanted: &str| {
        let found = headers.iter().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.trim())
    };
    let number = |name: &str, per_second: f64| {
        let is_decimal = |text: &&str| text.bytes().all(|c| c.is_ascii_digit() || c == b'.');
        let number: f64 = header(name).filter(is_decimal)?.parse().ok()?;
        Some(Duration::try_from_secs_f64(number / per_second).unwrap_or(MAX_DELAY))
    };
    let date = |name: &str| httpdate::parse_http_date(header(name)?).ok();
    let until_date = || {
        let until = date("retry-after")?;
        // The server's clock may differ from ours.
        let now = date("date").unwrap_or_else(SystemTime::now);
        Some(until.duration_since(now).unwrap_or_default())
    };
    let delay = number("retry-after-ms", 1000.0)
        .or_else(|| number("retry-after", 1.0))
        .or_else(until_date)?;
    Some(delay.min(MAX_DELAY))
}

/// Rewrites a valid `retry-after` as whole seconds, which is the form that every SDK and library reads.
pub(crate) fn normalize(headers: &mut [(String, String)]) {
    let Some(at) = headers.iter().position(|(name, _)| name == "retry-after") else {
        return;
    };
    if let Some(delay) = parse(headers) {
        headers[at].1 = delay.as_millis().div_ceil(1000).to_string();
    }
}

/// Returns a delay in milliseconds, rounded up.
pub(crate) fn to_millis(delay: Duration) -> u32 {
    u32::try_from(delay.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_fractions_and_dates_become_whole_seconds() {
        for (value, millis, normalized) in [
            ("2", Some(2000), "2"),
            (" 2.0 ", Some(2000), "2"),
            ("0.25", Some(250), "1"),
            ("0", Some(0), "0"),
            ("Wed, 21 Oct 2026 07:28:03 GMT", Some(3000), "3"),
            ("Wed, 21 Oct 2026 07:00:00 GMT", Some(0), "0"),
            ("99999999999999999999999", Some(u32::MAX), "4294968"),
            ("soon", None, "soon"),
            ("-1", None, "-1"),
            ("NaN", None, "NaN"),
            ("1.2.3", None, "1.2.3"),
            ("", None, ""),
        ] {
            let date = ("date", "Wed, 21 Oct 2026 07:28:00 GMT");
            let mut headers = [("retry-after", value), date].map(|(n, v)| (n.into(), v.into()));
            assert_eq!(parse(&headers).map(to_millis), millis, "{value}");
            normalize(&mut headers);
            assert_eq!(headers[0].1, normalized);
        }
    }

    #[test]
    fn milliseconds_take_precedence() {
        let headers = [("retry-after", "2"), ("retry-after-ms", "1250")];
        let headers = headers.map(|(name, value)| (name.into(), value.into()));
        assert_eq!(parse(&headers), Some(Duration::from_millis(1250)));
    }
}
