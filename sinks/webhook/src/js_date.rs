//! Dates in UTC, with the range and the input formats of JavaScript's `Date`.

use std::fmt;

use mz_sink_guest::text::{civil_from_days, days_from_civil};

pub(crate) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(crate) const WEEKDAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];

const DAY_MS: i64 = 86_400_000;
const MAX_MS: f64 = 8.64e15;

pub(crate) struct DateTime {
    /// Since 1970-01-01.
    days: i64,
    pub year: i64,
    pub month: i64,
    pub day: i64,
    pub hour: i64,
    pub minute: i64,
    pub second: i64,
    pub millisecond: i64,
}

impl DateTime {
    pub fn new(unix_ms: f64) -> Option<Self> {
        let unix_ms = (unix_ms.abs() <= MAX_MS).then_some(unix_ms as i64)?;
        let days = unix_ms.div_euclid(DAY_MS);
        let ms = unix_ms.rem_euclid(DAY_MS);
        let (year, month, day) = civil_from_days(days);
        Some(Self {
            days,
            year,
            month,
            day,
            hour: ms / 3_600_000,
            minute: ms / 60_000 % 60,
            second: ms / 1000 % 60,
            millisecond: ms % 1000,
        })
    }

    /// Sunday is 0.
    pub fn weekday(&self) -> i64 {
        (self.days + 4).rem_euclid(7)
    }

    pub fn day_of_year(&self) -> i64 {
        self.days - days_from_civil(self.year, 1, 1) + 1
    }

    /// The year and week of ISO 8601, which are those of the week's Thursday.
    pub fn iso_week(&self) -> (i64, i64) {
        let thursday = self.days - (self.weekday() + 6) % 7 + 3;
        let (year, ..) = civil_from_days(thursday);
        (year, (thursday - days_from_civil(year, 1, 1)) / 7 + 1)
    }
}

/// ISO 8601 with milliseconds.
impl fmt::Display for DateTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.year {
            year @ 0..=9999 => write!(f, "{year:04}")?,
            year => write!(f, "{year:+07}")?,
        }
        write!(
            f,
            "-{:02}-{:02}T{:02}:{:02}:{:02}.{:03}Z",
            self.month, self.day, self.hour, self.minute, self.second, self.millisecond
        )
    }
}

/// Parses ISO 8601, SQL timestamps, RFC 2822 and US dates into milliseconds since 1970.
pub(crate) fn parse(text: &str) -> Option<i64> {
    // The sign of an expanded year would be taken for a separator.
    if text.starts_with("-00") {
        return None;
    }
    let text = text.split('(').next()?.to_ascii_lowercase();
    let Some(colon) = text.find(':') else {
        return Some(parse_date(&text)? * DAY_MS);
    };
    let mut date = text[..colon].trim_end_matches(|c: char| c.is_ascii_digit());
    let time = &text[date.len()..];
    if !date.ends_with('t') {
        // Outside of ISO 8601, JavaScript ignores leading zeros: `0001-01-01 00:00` is in 2001.
        date = date.trim_start_matches('0');
    }
    Some(parse_date(date.strip_suffix('t').unwrap_or(date))? * DAY_MS + parse_time(time)?)
}

fn number(text: &str, max: u32) -> Option<i64> {
    text.parse()
        .ok()
        .filter(|number: &u32| *number <= max)
        .map(i64::from)
}

fn parse_date(text: &str) -> Option<i64> {
    let mut numbers = Vec::new();
    let mut named_month = None;
    for word in text
        .split([' ', ',', '-', '/', '.'])
        .filter(|word| !word.is_empty())
    {
        let is_named = |name: &&str| word.starts_with(&name[..3].to_ascii_lowercase());
        if let Some(index) = MONTHS.iter().position(is_named) {
            named_month = Some(index as i64 + 1);
        } else if !WEEKDAYS.iter().any(is_named) {
            numbers.push(word);
        }
    }
    let (year, month, day) = match (named_month, &numbers[..]) {
        (Some(month), &[year]) if year.len() > 2 => (year, month, "1"),
        (Some(month), &[year, day]) if year.len() > 2 => (year, month, day),
        (Some(month), &[day, year]) => (year, month, day),
        (None, &[year, month]) if year.len() == 4 && !text.contains('.') => {
            (year, number(month, 12)?, "1")
        }
        (None, &[year, month, day]) if year.len() > 2 => (year, number(month, 12)?, day),
        (None, &[month, day, year]) => (year, number(month, 12)?, day),
        _ => return None,
    };
    let year = match (year.len(), number(year, 999_999)?) {
        (..=2, year @ ..50) => 2000 + year,
        (..=2, year) => 1900 + year,
        (_, year) => year,
    };
    let day = number(day, 31)?;
    (month > 0 && day > 0).then(|| days_from_civil(year, month, day))
}

fn parse_time(text: &str) -> Option<i64> {
    let suffix = text.trim_start_matches(|c| matches!(c, '0'..='9' | ':' | '.'));
    let clock = &text[..text.len() - suffix.len()];
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, ""));
    let mut fields = clock.splitn(3, ':');
    let mut field = |max| number(fields.next().unwrap_or("0"), max);
    let mut hour = field(24)?;
    let mut minute = field(59)?;
    let second = field(59)?;
    let (words, offset) = suffix.split_at(suffix.find(['+', '-']).unwrap_or(suffix.len()));
    for word in words.split_whitespace() {
        hour = match word {
            "am" => hour % 12,
            "pm" => hour % 12 + 12,
            "z" | "ut" | "utc" | "gmt" => hour,
            "edt" => hour + 4,
            "est" | "cdt" => hour + 5,
            "cst" | "mdt" => hour + 6,
            "mst" | "pdt" => hour + 7,
            "pst" => hour + 8,
            _ => return None,
        };
    }
    if let Some((sign, digits)) = offset.trim_end().replace(':', "").split_at_checked(1) {
        let hhmm = number(digits, 2359)? * if digits.len() <= 2 { 100 } else { 1 };
        minute += (hhmm / 100 * 60 + hhmm % 100) * if sign == "+" { -1 } else { 1 };
    }
    Some(((hour * 60 + minute) * 60 + second) * 1000 + number(&format!("{fraction:0<3.3}"), 999)?)
}
