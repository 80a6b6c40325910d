//! Converts dates and times between Materialize's text form and numbers, for their whole range.
//!
//! Calendar libraries stop at the year 9999, but Materialize has dates from 4713 BC to 262142 AD.
//! The arithmetic uses the proleptic Gregorian calendar in eras of 400 years.

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;

/// Days since 1970-01-01 of a date; `year` is astronomical (1 BC is 0).
pub fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let y = if month <= 2 { year - 1 } else { year };
    let era = y.div_euclid(400);
    let year_of_era = y.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

/// The year, month and day of a number of days since 1970-01-01.
pub fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let z = days + 719_468;
    let era = z.div_euclid(146_097);
    let day_of_era = z.rem_euclid(146_097);
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 {
        shifted_month + 3
    } else {
        shifted_month - 9
    };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month, day)
}

fn number(text: &[u8]) -> Option<i64> {
    if text.is_empty() || text.len() > 18 {
        return None;
    }
    text.iter().try_fold(0i64, |n, b| {
        b.is_ascii_digit().then(|| n * 10 + i64::from(b - b'0'))
    })
}

/// Removes a ` BC` at the end.
fn strip_era(text: &[u8]) -> (&[u8], bool) {
    match text.strip_suffix(b" BC") {
        Some(rest) => (rest, true),
        None => (text, false),
    }
}

/// The fields of a date or a time. The last two usually have two digits, which saves a search.
#[inline]
fn three_numbers(text: &[u8], separator: u8) -> Option<(i64, i64, i64)> {
    if let Some((first, &[before, a, b, between, c, d])) = text.split_last_chunk()
        && [before, between] == [separator; 2]
    {
        return Some((number(first)?, number(&[a, b])?, number(&[c, d])?));
    }
    let mut parts = text.splitn(3, |b| *b == separator).map(number);
    Some((parts.next()??, parts.next()??, parts.next()??))
}

fn days(date: &[u8], bc: bool) -> Option<i64> {
    let (year, month, day) = three_numbers(date, b'-')?;
    checked_days(if bc { 1 - year } else { year }, month, day)
}

#[inline]
fn checked_days(year: i64, month: i64, day: i64) -> Option<i64> {
    if year.abs() > 300_000 || !(1..=12).contains(&month) {
        return None;
    }
    let days = days_from_civil(year, month, day);
    ((1..=28).contains(&day) || civil_from_days(days) == (year, month, day)).then_some(days)
}

/// Parses a `date` to days since 1970-01-01; `None` when the text is not a date.
pub fn parse_date(text: &[u8]) -> Option<i64> {
    let (date, bc) = strip_era(text);
    days(date, bc)
}

/// Parses a `time` to microseconds since midnight, up to and including `24:00:00`.
///
/// Second 60 rolls over as in PostgreSQL: `12:00:60` is `12:01:00`, and `23:59:60` is `24:00:00`.
pub fn parse_time(text: &[u8]) -> Option<i64> {
    if text == b"24:00:00" {
        return Some(MICROS_PER_DAY);
    }
    let micros = time_of_day(text)?;
    // No `time` is later than 24:00:00, so the rest of that second wraps around.
    Some(if micros > MICROS_PER_DAY {
        micros - MICROS_PER_DAY
    } else {
        micros
    })
}

/// Microseconds since midnight. A leap second can reach into the next day.
fn time_of_day(text: &[u8]) -> Option<i64> {
    let (clock, fraction) = match text.iter().position(|b| *b == b'.') {
        Some(dot) => (&text[..dot], &text[dot + 1..]),
        None => (text, &b""[..]),
    };
    let (h, m, s) = three_numbers(clock, b':')?;
    // Materialize counts a leap second twice: as second 60, and as a million more microseconds,
    // which it prints as a 1 before the real fraction.
    let fraction = match fraction {
        [b'1', rest @ ..] if s == 60 => rest,
        _ => fraction,
    };
    if h > 23 || m > 59 || s > 60 || fraction.len() > 6 {
        return None;
    }
    let micros = if fraction.is_empty() {
        0
    } else {
        number(fraction)? * 10i64.pow(6 - fraction.len() as u32)
    };
    Some(((h * 60 + m) * 60 + s) * MICROS_PER_SECOND + micros)
}

/// Parses a `timestamp`, or with `utc` a `timestamptz` in UTC, to microseconds since 1970-01-01.
/// The session asks for UTC, so the text ends with `+00`. Second 60 rolls over.
pub fn parse_timestamp(text: &[u8], utc: bool) -> Option<i64> {
    let (text, bc) = strip_era(text);
    let text = if utc {
        text.strip_suffix(b"+00")?
    } else {
        text
    };
    if !bc && let Some(micros) = usual_timestamp(text) {
        return Some(micros);
    }
    let space = text.iter().position(|b| *b == b' ')?;
    let days = days(&text[..space], bc)?;
    days.checked_mul(MICROS_PER_DAY)?
        .checked_add(time_of_day(&text[space + 1..])?)
}

/// Parses a timestamp with a four-digit year and no leap second, whose fields have fixed positions.
fn usual_timestamp(text: &[u8]) -> Option<i64> {
    let (head, fraction) = text.split_first_chunk::<19>()?;
    if [head[4], head[7], head[10], head[13], head[16]] != *b"-- ::" {
        return None;
    }
    let pair = |at: usize, limit: i64| {
        let tens = head[at].wrapping_sub(b'0');
        let ones = head[at + 1].wrapping_sub(b'0');
        let value = i64::from(tens) * 10 + i64::from(ones);
        (ones < 10 && value < limit).then_some(value)
    };
    let micros = match fraction {
        [] => 0,
        [b'.', digits @ ..] if digits.len() <= 6 => {
            number(digits)? * 10i64.pow(6 - digits.len() as u32)
        }
        _ => return None,
    };
    let days = checked_days(
        pair(0, 100)? * 100 + pair(2, 100)?,
        pair(5, 13)?,
        pair(8, 32)?,
    )?;
    let seconds = (pair(11, 24)? * 60 + pair(14, 60)?) * 60 + pair(17, 60)?;
    Some(days * MICROS_PER_DAY + seconds * MICROS_PER_SECOND + micros)
}

#[inline]
fn two_digits(n: u32) -> [u8; 2] {
    [b'0' + (n / 10) as u8, b'0' + (n % 10) as u8]
}

fn write_padded(out: &mut Vec<u8>, n: i64, width: usize) {
    // A copy of variable length is a call into the host in WebAssembly.
    let pair = |n: i64| two_digits(n as u32);
    match (width, n) {
        (2, 0..100) => return out.extend(pair(n)),
        (4, 0..10_000) => {
            out.extend(pair(n / 100));
            return out.extend(pair(n % 100));
        }
        _ => {}
    }
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(n).as_bytes();
    out.extend(std::iter::repeat_n(
        b'0',
        width.saturating_sub(digits.len()),
    ));
    out.extend_from_slice(digits);
}

fn write_civil(days: i64, out: &mut Vec<u8>) -> bool {
    let (year, month, day) = civil_from_days(days);
    let bc = year <= 0;
    write_padded(out, if bc { 1 - year } else { year }, 4);
    write_month_and_day(month, day, out);
    bc
}

fn write_month_and_day(month: i64, day: i64, out: &mut Vec<u8>) {
    let [a, b] = two_digits(month as u32);
    let [c, d] = two_digits(day as u32);
    out.extend_from_slice(&[b'-', a, b, b'-', c, d]);
}

/// Writes a `date` as Materialize would.
pub fn write_date(days: i64, out: &mut Vec<u8>) {
    if write_civil(days, out) {
        out.extend_from_slice(b" BC");
    }
}

/// Writes a `time` as Materialize would, with only as many fraction digits as needed.
pub fn write_time(micros: i64, out: &mut Vec<u8>) {
    let seconds = micros.div_euclid(MICROS_PER_SECOND);
    write_padded(out, seconds / 3600, 2);
    let in_hour = seconds.rem_euclid(3600) as u32;
    let [a, b] = two_digits(in_hour / 60);
    let [c, d] = two_digits(in_hour % 60);
    out.extend_from_slice(&[b':', a, b, b':', c, d]);
    let mut fraction = micros.rem_euclid(MICROS_PER_SECOND);
    if fraction != 0 {
        let mut width = 6;
        while fraction % 10 == 0 {
            fraction /= 10;
            width -= 1;
        }
        out.push(b'.');
        write_padded(out, fraction, width);
    }
}

/// Writes a `timestamp`, or with `utc` a `timestamptz`, as Materialize would.
pub fn write_timestamp(micros: i64, utc: bool, out: &mut Vec<u8>) {
    let bc = write_civil(micros.div_euclid(MICROS_PER_DAY), out);
    out.push(b' ');
    write_time(micros.rem_euclid(MICROS_PER_DAY), out);
    if utc {
        out.extend_from_slice(b"+00");
    }
    if bc {
        out.extend_from_slice(b" BC");
    }
}

/// Writes an RFC 3339 date. Other years than 0 to 9999 get a sign and six digits, which is the expanded
/// form of ISO 8601 that both JavaScript and Java parse.
pub fn write_iso_date(days: i64, out: &mut Vec<u8>) {
    let (year, month, day) = civil_from_days(days);
    if (0..10_000).contains(&year) {
        write_padded(out, year, 4);
    } else {
        out.push(if year < 0 { b'-' } else { b'+' });
        write_padded(out, year.abs(), 6);
    }
    write_month_and_day(month, day, out);
}

/// Writes a date as [`write_iso_date`] does, the time, and with `utc` a `Z`.
pub fn write_iso_timestamp(micros: i64, utc: bool, out: &mut Vec<u8>) {
    write_iso_date(micros.div_euclid(MICROS_PER_DAY), out);
    out.push(b'T');
    write_time(micros.rem_euclid(MICROS_PER_DAY), out);
    out.extend(utc.then_some(b'Z'));
}

/// Parses the output of [`write_iso_date`].
pub fn parse_iso_date(text: &[u8]) -> Option<i64> {
    let (sign, date) = match text {
        [b'-', date @ ..] => (-1, date),
        [b'+', date @ ..] | date => (1, date),
    };
    let (year, month, day) = three_numbers(date, b'-')?;
    checked_days(sign * year, month, day)
}

/// Parses the output of [`write_iso_timestamp`], also with `+00:00` or trailing zeros.
pub fn parse_iso_timestamp(text: &[u8]) -> Option<i64> {
    let local = text.strip_suffix(b"Z").or(text.strip_suffix(b"+00:00"));
    let mut parts = local.unwrap_or(text).splitn(2, |byte| *byte == b'T');
    let date = parts.next()?;
    let mut time = parts.next()?;
    while time.len() > "00:00:00.000000".len() {
        time = time.strip_suffix(b"0")?;
    }
    parse_iso_date(date)?
        .checked_mul(MICROS_PER_DAY)?
        .checked_add(time_of_day(time)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn through(
        text: &str,
        parse: impl Fn(&[u8]) -> Option<i64>,
        write: impl Fn(i64, &mut Vec<u8>),
    ) {
        let number = parse(text.as_bytes()).unwrap_or_else(|| panic!("{text} does not parse"));
        let mut out = Vec::new();
        write(number, &mut out);
        assert_eq!(String::from_utf8(out).unwrap(), text);
    }

    #[test]
    fn dates_survive_over_the_whole_range() {
        for text in [
            "1970-01-01",
            "2024-02-29",
            "0001-01-01",
            "15000-12-31",
            "262142-12-31",
            "4713-01-01 BC",
            "0044-03-15 BC",
            "0001-12-31 BC",
        ] {
            through(text, parse_date, write_date);
        }
        assert_eq!(parse_date(b"1970-01-02"), Some(1));
        assert_eq!(parse_date(b"1969-12-31"), Some(-1));
    }

    #[test]
    fn timestamps_survive_with_microseconds_and_eras() {
        for text in [
            "2024-02-29 12:34:56.789012",
            "4713-01-01 00:00:00 BC",
            "15000-12-31 00:00:00",
            "2024-01-01 00:00:00.124",
            "262142-12-31 23:59:59.999999",
        ] {
            through(
                text,
                |t| parse_timestamp(t, false),
                |n, o| write_timestamp(n, false, o),
            );
        }
        for text in ["2024-02-29 07:04:56.789012+00", "0044-03-15 00:00:00+00 BC"] {
            through(
                text,
                |t| parse_timestamp(t, true),
                |n, o| write_timestamp(n, true, o),
            );
        }
    }

    #[test]
    fn a_usual_timestamp_parses_like_one_with_a_longer_year() {
        let valid = b"2024-02-29 23:59:50.123456";
        for (at, byte) in (1..valid.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut text = *valid;
            text[at] = byte;
            let longer = [b"0", &text[..]].concat();
            assert_eq!(
                parse_timestamp(&text, false),
                parse_timestamp(&longer, false)
            );
        }
    }

    #[test]
    fn times_survive() {
        for text in ["00:00:00", "23:59:59.999999", "12:00:00.5", "24:00:00"] {
            through(text, parse_time, write_time);
        }
    }

    #[test]
    fn what_is_not_a_date_is_refused() {
        for text in [
            "",
            "2024-02-30",
            "2024-13-01",
            "2024-1",
            "x-01-01",
            "2024-01-01-01",
            "99999999-01-01",
        ] {
            assert_eq!(parse_date(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse_timestamp(b"2024-01-01 00:00:00+05", true), None);
        assert_eq!(parse_time(b"24:00:01"), None);
        assert_eq!(parse_time(b"12:00:00.1234567"), None);
    }
}
