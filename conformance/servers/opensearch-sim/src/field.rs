//! The types of fields, and which values they accept.

use std::collections::BTreeMap;

use jiff::civil::DateTime;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::{Refusal, Result};
use crate::server::Product;

/// Lucene's limit for a term, in bytes.
const MAX_TERM_BYTES: usize = 32_766;

/// The last date that fits into nanoseconds since 1970, in milliseconds.
const MAX_NANOS_MS: i64 = i64::MAX / 1_000_000;

/// What a field stores.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Keyword,
    Text,
    Integer {
        min: i128,
        max: i128,
    },
    /// A number with this many bits.
    Float {
        bits: u8,
    },
    Boolean,
    Date {
        has_nanos: bool,
    },
    /// So many numbers.
    Vector {
        dimension: u64,
    },
    /// Base64 that is only stored.
    Binary,
    /// Any JSON that is only stored.
    Stored,
    /// A JSON object whose values are searchable.
    Flat,
}

/// A mapped field.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) kind: Kind,
    /// The definition as it was given.
    pub(crate) definition: Map<String, Value>,
    pub(crate) subfields: BTreeMap<String, Field>,
}

/// Why a value does not fit: the type of the error behind it, and its text.
pub(crate) type Misfit = (&'static str, String);

impl Field {
    pub(crate) fn parse(name: &str, definition: &Value, product: Product) -> Result<Self> {
        let failed = |reason: String| {
            let text = format!("Failed to parse mapping [_doc]: {reason}");
            Refusal::new(400, "mapper_parsing_exception", text)
                .because("mapper_parsing_exception", reason)
        };
        if name.is_empty() {
            return Err(failed("name cannot be empty string".into()));
        }
        if name.contains('.') {
            return Err(Refusal::unsupported("a field with a dot in its name"));
        }
        let Some(object) = definition.as_object() else {
            return Err(failed(format!(
                "Expected map for property [fields] on field [{name}]"
            )));
        };
        let of_type = object.get("type").and_then(Value::as_str);
        let integer = |bits: u32| Kind::Integer {
            min: -(1 << (bits - 1)),
            max: (1 << (bits - 1)) - 1,
        };
        let flat = match product {
            Product::OpenSearch => "flat_object",
            Product::Elasticsearch => "flattened",
        };
        // The parameter with the number of dimensions.
        let (vector, dimension) = match product {
            Product::OpenSearch => ("knn_vector", "dimension"),
            Product::Elasticsearch => ("dense_vector", "dims"),
        };
        let is_enabled = object.get("enabled") != Some(&Value::Bool(false));
        let kind = match of_type.unwrap_or("object") {
            "keyword" => Kind::Keyword,
            "text" => Kind::Text,
            "byte" => integer(8),
            "short" => integer(16),
            "integer" => integer(32),
            "long" => integer(64),
            "unsigned_long" => Kind::Integer {
                min: 0,
                max: u64::MAX.into(),
            },
            "float" => Kind::Float { bits: 32 },
            "double" | "scaled_float" => Kind::Float { bits: 64 },
            "boolean" => Kind::Boolean,
            "date"
                if object
                    .get("format")
                    .is_some_and(|format| format == "epoch_millis") =>
            {
                integer(64)
            }
            "date" => Kind::Date { has_nanos: false },
            "date_nanos" => Kind::Date { has_nanos: true },
            "binary" => Kind::Binary,
            "object" if !is_enabled => Kind::Stored,
            "object" | "nested" => return Err(Refusal::unsupported("an object with fields")),
            other if other == flat => Kind::Flat,
            other if other == vector => match object.get(dimension).and_then(Value::as_u64) {
                Some(dimension) => Kind::Vector { dimension },
                None => {
                    let reason = format!("Dimension value missing for vector: {name}");
                    return Err(failed(reason));
                }
            },
            other => {
                let reason = format!("No handler for type [{other}] declared on field [{name}]");
                return Err(failed(reason));
            }
        };
        let mut subfields = BTreeMap::new();
        let given = object.get("fields").and_then(Value::as_object);
        for (subname, definition) in given.into_iter().flatten() {
            subfields.insert(subname.clone(), Self::parse(subname, definition, product)?);
        }
        let mut unknown = object.keys().map(String::as_str);
        if let Some(parameter) = unknown.find(|name| !PARAMETERS.contains(name)) {
            let of_type = of_type.unwrap_or("object");
            return Err(failed(format!(
                "unknown parameter [{parameter}] on mapper [{name}] of type [{of_type}]"
            )));
        }
        Ok(Self {
            kind,
            definition: object.clone(),
            subfields,
        })
    }

    /// An update of a mapping cannot remove a subfield.
    pub(crate) fn keep_subfields_of(&mut self, old: &Self) {
        for (name, subfield) in &old.subfields {
            if !self.subfields.contains_key(name) {
                let fields = self.definition.entry("fields").or_insert(Value::Null);
                fields[name] = Value::Object(subfield.definition.clone());
                self.subfields.insert(name.clone(), subfield.clone());
            }
        }
    }

    pub(crate) fn type_name(&self) -> &str {
        let name = self.definition.get("type").and_then(Value::as_str);
        name.unwrap_or("object")
    }

    fn is_on(&self, parameter: &str) -> bool {
        self.definition.get(parameter) != Some(&Value::Bool(false))
    }

    /// Checks a value of a document. Lists stand for several values of the same field.
    pub(crate) fn check(&self, value: &RawValue) -> Result<(), Misfit> {
        let text = value.get();
        if self.kind == Kind::Stored || text == "null" {
            return Ok(());
        }
        if let Kind::Vector { dimension } = self.kind {
            let numbers = serde_json::from_str::<Vec<f32>>(text);
            return match numbers.map_or(0, |numbers| numbers.len()) as u64 {
                found if found == dimension => Ok(()),
                found => Err((
                    "illegal_argument_exception",
                    format!("Vector dimension mismatch. Expected: {dimension}, Given: {found}"),
                )),
            };
        }
        if text.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(text).unwrap_or_default();
            return items.into_iter().try_for_each(|item| self.check(item));
        }
        let is_lenient = self.definition.get("ignore_malformed") == Some(&Value::Bool(true));
        if !is_lenient || text.starts_with('{') {
            self.check_one(text)?;
        }
        self.subfields
            .values()
            .try_for_each(|field| field.check(value))
    }

    fn check_one(&self, text: &str) -> Result<(), Misfit> {
        let is_object = text.starts_with('{');
        if is_object != (self.kind == Kind::Flat) {
            let reason = format!("unexpected value for a field of type {}", self.type_name());
            return Err(("illegal_state_exception", reason));
        }
        // The text of a string or number.
        let plain = || match text.starts_with('"') {
            true => serde_json::from_str::<String>(text).unwrap_or_default(),
            false => text.to_owned(),
        };
        let illegal = |reason: String| Err(("illegal_argument_exception", reason));
        match self.kind {
            Kind::Keyword => {
                // The escaped text is never shorter.
                if text.len() <= MAX_TERM_BYTES {
                    return Ok(());
                }
                let value = plain();
                let ignore_above = self.definition.get("ignore_above").and_then(Value::as_u64);
                let is_ignored =
                    ignore_above.is_some_and(|most| value.chars().count() as u64 > most);
                let is_term = self.is_on("index") || self.is_on("doc_values");
                if value.len() > MAX_TERM_BYTES && is_term && !is_ignored {
                    return Err((
                        "max_bytes_length_exceeded_exception",
                        format!(
                            "bytes can be at most {MAX_TERM_BYTES} in length; got {}",
                            value.len()
                        ),
                    ));
                }
                Ok(())
            }
            Kind::Integer { min, max } => {
                let value = plain();
                let whole = value.parse::<i128>().ok();
                // A fraction is cut off.
                let number = whole.or(value.parse::<f64>().ok().map(|number| number as i128));
                match number {
                    None if value.is_empty() => Ok(()),
                    None => illegal(format!("For input string: \"{value}\"")),
                    Some(number) if !(min..=max).contains(&number) => illegal(format!(
                        "Value [{value}] is out of range for {}",
                        self.type_name()
                    )),
                    Some(_) => Ok(()),
                }
            }
            Kind::Float { bits } => {
                let value = plain();
                let is_finite = match bits {
                    32 => value.parse().map(f32::is_finite),
                    _ => value.parse().map(f64::is_finite),
                };
                match is_finite {
                    Ok(true) => Ok(()),
                    Ok(false) => illegal(format!(
                        "[{}] supports only finite values, but got [{value}]",
                        self.type_name()
                    )),
                    Err(_) if value.is_empty() => Ok(()),
                    Err(_) => illegal(format!("For input string: \"{value}\"")),
                }
            }
            Kind::Boolean => match plain().as_str() {
                "true" | "false" | "" => Ok(()),
                other => illegal(format!(
                    "Failed to parse value [{other}] as only [true] or [false] are allowed."
                )),
            },
            Kind::Date { has_nanos } => match date_ms(&plain()) {
                Some(ms) if has_nanos && !(0..=MAX_NANOS_MS).contains(&ms) => illegal(format!(
                    "date[{}] is not between 1970 and 2262 and cannot be stored in nanosecond \
                     resolution",
                    plain()
                )),
                Some(_) => Ok(()),
                None => illegal(format!(
                    "failed to parse date field [{}] with format \
                     [strict_date_optional_time||epoch_millis]",
                    plain()
                )),
            },
            Kind::Text | Kind::Binary | Kind::Stored | Kind::Flat | Kind::Vector { .. } => Ok(()),
        }
    }
}

/// What a definition can have besides its type.
const PARAMETERS: [&str; 24] = [
    "type",
    "index",
    "doc_values",
    "store",
    "copy_to",
    "ignore_above",
    "enabled",
    "fields",
    "analyzer",
    "search_analyzer",
    "norms",
    "format",
    "null_value",
    "coerce",
    "ignore_malformed",
    "scaling_factor",
    "eager_global_ordinals",
    // Of vectors.
    "dimension",
    "space_type",
    "data_type",
    "method",
    "dims",
    "similarity",
    "index_options",
];

/// Milliseconds since 1970 for a date in one of the default formats: `strict_date_optional_time` or
/// `epoch_millis`.
pub(crate) fn date_ms(text: &str) -> Option<i64> {
    let year = text.split('-').next()?;
    if year.len() != 4 || !year.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().ok();
    }
    if text.contains(' ') {
        return None;
    }
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let zone = time.find(['Z', '+', '-']).unwrap_or(time.len());
    let (time, zone) = time.split_at(zone);
    let time = if time.is_empty() { "00:00" } else { time };
    let local: DateTime = format!("{date}T{time}").parse().ok()?;
    let epoch = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    let ms = local.duration_since(epoch).as_millis();
    Some(i64::try_from(ms).ok()? - offset_ms(zone)?)
}

/// The offset from UTC of `Z`, `+01:00` or `+0100`. Without one, a time is in UTC.
fn offset_ms(zone: &str) -> Option<i64> {
    let digits = zone.get(1..).unwrap_or_default().replace(':', "");
    let minutes = match (zone.get(..1), digits.len()) {
        (None, _) | (Some("Z"), 0) => return Some(0),
        (_, 4) => digits[..2].parse::<i64>().ok()? * 60 + digits[2..].parse::<i64>().ok()?,
        (_, 2) => digits.parse::<i64>().ok()? * 60,
        _ => return None,
    };
    Some(
        if zone.starts_with('-') {
            -minutes
        } else {
            minutes
        } * 60_000,
    )
}

#[cfg(test)]
mod tests {
    use super::date_ms;

    #[test]
    fn dates_have_four_digits_for_the_year_and_no_space() {
        for (text, ms) in [
            ("2024-03-02", Some(1_709_337_600_000)),
            ("2024-03-02T01:00:00", Some(1_709_341_200_000)),
            ("2024-03-02T01:00:00.123456Z", Some(1_709_341_200_123)),
            ("2024-03-02T02:00:00.5+01:00", Some(1_709_341_200_500)),
            ("1709337600000", Some(1_709_337_600_000)),
            ("0001-01-01T00:00:00Z", Some(-62_135_596_800_000)),
            ("9999-12-31T23:59:59Z", Some(253_402_300_799_000)),
            ("2024-03-02 01:00:00", None),
            ("15000-12-31", None),
            ("yesterday", None),
        ] {
            assert_eq!(date_ms(text), ms, "{text}");
        }
    }
}
