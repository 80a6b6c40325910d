//! Durations and sizes as they are written in the file.

use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, IntoDeserializer};

/// No setting needs more, and adding it to a time cannot overflow.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// No setting needs more, and sums of such values cannot overflow.
const LARGEST: u64 = 1 << 50;

/// Parses a duration such as `10s` or `1H 30min`. Units may be in any case.
///
/// # Errors
/// Returns advice if a unit is missing or unknown, or is `M`, which is ambiguous.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    if text
        .split(|c: char| !c.is_alphabetic())
        .any(|unit| unit == "M")
    {
        return Err(r#"the unit "M" could mean minutes or months; write "min" or "months""#);
    }
    humantime::parse_duration(&text.trim().to_lowercase()).map_err(|_| {
        "not a valid duration; use a number with a unit (ms, s, min, h or days), such as \
             \"10s\""
    })
}

/// A string, or the text of another value, so that a bare number gets the advice about units.
fn quantity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(match toml::Value::deserialize(deserializer)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    })
}

/// A list of column names, or a single one.
pub(super) fn columns<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    match toml::Value::deserialize(deserializer)? {
        toml::Value::String(name) => Ok(vec![name]),
        list => list.try_into().map_err(|_| {
            Error::custom(r#"expected a column name or a list, such as ["region", "id"]"#)
        }),
    }
}

/// Deserializes a duration with its unit.
///
/// # Errors
/// Returns advice if the unit is missing, or if the duration exceeds a year.
pub fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let duration = parse_duration(&quantity(deserializer)?).map_err(Error::custom)?;
    if duration > LONGEST {
        return Err(Error::custom("must be at most a year"));
    }
    Ok(duration)
}

/// A duration with its unit, or `never`.
pub(super) fn duration_or_never<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Duration>, D::Error> {
    let text = quantity(deserializer)?;
    match text.to_lowercase().as_str() {
        "never" => Ok(None),
        _ => duration(text.into_deserializer()).map(Some),
    }
}

/// Deserializes a number of bytes with its unit.
///
/// # Errors
/// Returns advice if the unit is missing, or if the size exceeds 1 PiB.
pub fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let text = quantity(deserializer)?;
    // A number without a unit would be bytes, which is probably a mistake.
    let has_unit = text.trim_end().ends_with(|c: char| c.is_ascii_alphabetic());
    let size: Option<bytesize::ByteSize> = if has_unit { text.parse().ok() } else { None };
    let size = size.ok_or_else(|| {
        Error::custom(r#"not a valid size; use a number with a unit, such as "64MiB" or "4GiB""#)
    })?;
    if size.as_u64() > LARGEST {
        return Err(Error::custom("must be at most 1PiB"));
    }
    Ok(size.as_u64())
}

/// TOML as the JSON that a sink gets. Dates become texts.
///
/// # Errors
/// The path of a number that JSON cannot express.
pub(super) fn json(path: &str, value: &toml::Value) -> Result<serde_json::Value, String> {
    use serde_json::Value as Json;
    Ok(match value {
        toml::Value::String(text) => Json::String(text.clone()),
        toml::Value::Integer(number) => (*number).into(),
        toml::Value::Float(number) => serde_json::Number::from_f64(*number)
            .map(Json::Number)
            .ok_or(path)?,
        toml::Value::Boolean(value) => (*value).into(),
        toml::Value::Datetime(time) => Json::String(time.to_string()),
        toml::Value::Array(values) => values
            .iter()
            .enumerate()
            .map(|(index, value)| json(&format!("{path}[{index}]"), value))
            .collect::<Result<_, _>>()?,
        toml::Value::Table(table) => Json::Object(object(path, table)?),
    })
}

/// [`json`] of a table.
pub(super) fn object(
    path: &str,
    table: &toml::Table,
) -> Result<serde_json::Map<String, serde_json::Value>, String> {
    table
        .iter()
        .map(|(name, value)| Ok((name.clone(), json(&format!("{path}.{name}"), value)?)))
        .collect()
}

/// Takes a setting that the type of a rule or identity needs.
pub(crate) fn required<T>(name: &str, value: &mut Option<T>) -> Result<T, String> {
    let value = value.take();
    value.ok_or_else(|| format!("{name} is required for this type; add it"))
}

/// Refuses the first setting that is still present after the type has taken its own.
pub(crate) fn refuse_unused(settings: &[(&str, bool)]) -> Result<(), String> {
    match settings.iter().find(|(_, is_present)| *is_present) {
        Some((name, _)) => Err(format!("{name} does not apply to this type; remove it")),
        None => Ok(()),
    }
}
