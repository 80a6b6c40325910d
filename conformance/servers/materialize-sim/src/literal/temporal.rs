//! Dates, times and intervals. All durations are in microseconds.

use jiff::SignedDuration;
use jiff::civil::Date;

const SECOND: i64 = 1_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// The calendar repeats after so many years. The server has more years than [`Date`].
const CYCLE: i32 = 400;

pub(super) fn date(text: &str) -> Option<String> {
    let full = timestamp(text, false, -1)?;
    let era = if full.ends_with(" BC") { " BC" } else { "" };
    Some(format!("{}{era}", full.split_once(' ')?.0))
}

/// Unlike a timestamp, it keeps nanoseconds.
pub(super) fn time(text: &str) -> Option<String> {
    let (time, is_leap) = parse_clock(text).filter(|(time, _)| *time < DAY)?;
    if let Some((seconds, fraction)) = text.trim_end_matches('0').split_once('.')
        && (7..=9).contains(&fraction.len())
        && !is_leap
    {
        let (seconds, _) = parse_clock(seconds)?;
        return Some(format!("{}.{fraction}", print_clock(seconds, false)));
    }
    Some(print_clock(time, is_leap))
}

pub(super) fn timestamp(text: &str, has_zone: bool, precision: i32) -> Option<String> {
    let before_christ = text.strip_suffix(" BC");
    let text = before_christ.unwrap_or(text);
    let (date, rest) = text.split_once([' ', 'T']).unwrap_or((text, ""));
    let mut fields = date.splitn(3, ['-', '/']);
    let year = fields
        .next()?
        .parse::<i32>()
        .ok()
        .filter(|year| (1..100_000).contains(year))?;
    let year = before_christ.map_or(year, |_| 1 - year);
    let skipped_years = if year < 9999 {
        0
    } else {
        (year - 2400) / CYCLE * CYCLE
    };
    let month = fields.next()?.parse().ok()?;
    let day = fields.next()?.parse().ok()?;
    let date = Date::new((year - skipped_years).try_into().ok()?, month, day).ok()?;

    let rest = rest.trim_start();
    let zone = rest.trim_start_matches(|c: char| c.is_ascii_digit() || ":.".contains(c));
    let (mut time, is_leap) = match rest.strip_suffix(zone)? {
        "" => (0, false),
        clock => parse_clock(clock).filter(|(time, _)| *time <= DAY)?,
    };
    if let 0..6 = precision {
        let unit = SECOND / 10_i64.pow(precision as u32);
        time = (time + unit / 2) / unit * unit;
    }
    let offset = offset(zone.trim(), date, time)?;
    time -= if has_zone { offset } else { 0 };
    let date = date
        .checked_add(SignedDuration::from_hours(24 * time.div_euclid(DAY)))
        .ok()?;
    let (year, era) = match i32::from(date.year()) + skipped_years {
        year @ 1.. => (year, ""),
        year => (1 - year, " BC"),
    };
    let month = date.month();
    let day = date.day();
    let clock = print_clock(time.rem_euclid(DAY), is_leap);
    let zone = if has_zone { "+00" } else { "" };
    Some(format!("{year:04}-{month:02}-{day:02} {clock}{zone}{era}"))
}

/// How far a zone is ahead of UTC at a local time.
fn offset(zone: &str, date: Date, time: i64) -> Option<i64> {
    let Some(digits) = zone.strip_prefix(['+', '-']) else {
        if ["", "z", "utc", "gmt"].contains(&zone.to_ascii_lowercase().as_str()) {
            return Some(0);
        }
        let local = date
            .at(0, 0, 0, 0)
            .checked_add(SignedDuration::from_micros(time))
            .ok()?;
        let zoned = local.in_tz(zone).ok()?;
        return Some(i64::from(zoned.offset().seconds()) * SECOND);
    };
    let (hours, minutes) = digits
        .split_once(':')
        .or_else(|| digits.split_at_checked(2))
        .unwrap_or((digits, ""));
    let (offset, _) =
        parse_clock(&format!("{hours}:0{minutes}")).filter(|offset| offset.0 < 16 * HOUR)?;
    Some(if zone.starts_with('-') {
        -offset
    } else {
        offset
    })
}

/// Parses `H:M[:S[.F]]`. Second 60 is returned as second 59 and `true`.
fn parse_clock(text: &str) -> Option<(i64, bool)> {
    let mut fields = text.splitn(3, ':');
    let hours: u32 = fields.next()?.parse().ok()?;
    let minutes: u8 = fields.next()?.parse().ok()?;
    let seconds: f64 = fields.next().unwrap_or("0").parse().ok()?;
    if minutes >= 60 || !(0.0..61.0).contains(&seconds) {
        return None;
    }
    let is_leap = seconds >= 60.0;
    let rest =
        i64::from(minutes) * MINUTE + (seconds * 1e6).round() as i64 - i64::from(is_leap) * SECOND;
    Some((
        i64::from(hours).checked_mul(HOUR)?.checked_add(rest)?,
        is_leap,
    ))
}

fn print_clock(time: i64, is_leap: bool) -> String {
    let hours = time / HOUR;
    let minutes = time / MINUTE % 60;
    let seconds = time / SECOND % 60 + i64::from(is_leap);
    // Materialize prints second 60 with a spurious digit before its fraction.
    let fraction = format!(".{:06}", time % SECOND + i64::from(is_leap) * SECOND);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{hours:02}:{minutes:02}:{seconds:02}{fraction}")
}

pub(super) fn interval(text: &str) -> Option<String> {
    let (months, days, time) = parse_interval(&text.to_ascii_lowercase())?;
    let mut parts = Vec::new();
    let mut plus = "";
    for (count, unit) in [(months / 12, "year"), (months % 12, "month"), (days, "day")] {
        if count != 0 {
            let sign = if count > 0 { plus } else { "" };
            let plural = if count == 1 { "" } else { "s" };
            parts.push(format!("{sign}{count} {unit}{plural}"));
            plus = if count < 0 { "+" } else { "" };
        }
    }
    if time != 0 || parts.is_empty() {
        let sign = if time < 0 { "-" } else { plus };
        parts.push(format!("{sign}{}", print_clock(time.checked_abs()?, false)));
    }
    Some(parts.join(" "))
}

/// Returns months, days and microseconds.
fn parse_interval(mut rest: &str) -> Option<(i32, i32, i64)> {
    let mut months = 0.0_f64;
    let mut days = 0.0;
    let mut time = 0_i64;
    loop {
        let after = rest.trim_start_matches(|c: char| c.is_ascii_digit() || "+-.:".contains(c));
        let number = rest.strip_suffix(after)?;
        rest = after.trim_start().trim_start_matches(char::is_alphabetic);
        let unit = after.strip_suffix(rest)?.trim_start();
        rest = rest.trim_start();
        if let ("", Some((clock, false))) = (unit, parse_clock(number.trim_start_matches('-'))) {
            time = time.checked_add(if number.starts_with('-') {
                -clock
            } else {
                clock
            })?;
        } else {
            let count = number
                .parse::<f64>()
                .ok()
                .filter(|number| number.abs() < 2e9)?;
            let (in_months, in_days, in_time) = match unit {
                "y" | "yr" | "yrs" | "year" | "years" => (12.0, 0.0, 0),
                "mon" | "mons" | "month" | "months" => (1.0, 0.0, 0),
                "w" | "week" | "weeks" => (0.0, 7.0, 0),
                "d" | "day" | "days" => (0.0, 1.0, 0),
                "h" | "hr" | "hrs" | "hour" | "hours" => (0.0, 0.0, HOUR),
                "m" | "min" | "mins" | "minute" | "minutes" => (0.0, 0.0, MINUTE),
                "s" | "sec" | "secs" | "second" | "seconds" => (0.0, 0.0, SECOND),
                "" if rest.is_empty() => (0.0, 0.0, SECOND),
                "ms" | "millisecond" | "milliseconds" => (0.0, 0.0, 1000),
                "us" | "microsecond" | "microseconds" => (0.0, 0.0, 1),
                _ => return None,
            };
            months += count * in_months;
            days += count * in_days;
            time = time.checked_add((count * in_time as f64).round() as i64)?;
        }
        if rest.is_empty() {
            let days: f64 = days + months.fract() * 30.0;
            let time = time.checked_add((days.fract() * DAY as f64).round() as i64)?;
            return Some((
                (months as i64).try_into().ok()?,
                (days as i64).try_into().ok()?,
                time,
            ));
        }
    }
}
