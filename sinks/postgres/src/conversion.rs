//! Columns whose type is not known to hold every value of the view's column.
//!
//! PostgreSQL parses the value as the column's type. It raises an error for most values that do not
//! fit, but rounds or truncates others silently. A [`Conversion`] has the SQL that detects this, and
//! the SQL that reads the value back.

use mz_sink_guest::ColumnType;

use crate::catalog::Type;
use crate::form::Form;

/// Matches a time with more than microseconds, which no type can hold.
const NANOSECONDS: &str = ":[0-9]+[.][0-9]{6}0*[1-9]";

/// How values get into a column of another type, and out again.
#[derive(Debug)]
pub(crate) struct Conversion {
    pub target: Type,
    equality: Equality,
    /// The natural type of the view's values or their elements. `None` for text, JSON and lists, in
    /// which one value of the target can have many spellings.
    source: Option<String>,
    is_key: bool,
}

/// The rule by which a stored value equals the one that was sent.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Equality {
    /// They are the same string.
    Text,
    /// They are the same string, apart from the padding of `char(n)`.
    Padded,
    /// They are the same number.
    Number,
    /// They are equal when both are parsed as this type, which can hold either.
    As(String),
    /// The length or precision of the column has no effect on the value.
    Unmodified,
}

impl Conversion {
    /// Returns the conversion, and the form in which values are sent.
    pub fn new(form: &Form, target: &Type, is_key: bool) -> (Self, Form) {
        let is_json = matches!(&*target.name, "json" | "jsonb") && !target.is_array;
        let form = if is_json { form } else { form.untyped() };
        let sent = match form {
            Form::Array(_) | Form::List if target.is_vector() => Form::Vector,
            Form::List if target.is_array => Form::Array(ColumnType::Text),
            Form::Array(_) | Form::List | Form::Map if target.is_string() && !target.is_array => {
                Form::Other
            }
            form => form.clone(),
        };
        let source = match form {
            Form::Scalar(ty) | Form::Array(ty)
                if !matches!(ty, ColumnType::Text | ColumnType::Json) =>
            {
                Some(Form::Scalar(ty.clone()).sql_type().into_owned())
            }
            Form::Range(name) => Some(name.clone()),
            _ => None,
        };
        let of_source = source.as_deref().and_then(Equality::of);
        let of_target = target.is_vector().then_some(Equality::Number);
        let equality = match (of_source, of_target.or(Equality::of(&target.unmodified))) {
            _ if target.name == "bpchar" && !is_key => Equality::Padded,
            _ if target.is_string() || target.name == "json" => Equality::Text,
            // Their components can be rounded, and there is no wider type to compare them in.
            _ if target.category == 'C' || target.name == "sparsevec" => Equality::Text,
            (Some(Equality::Number), Some(Equality::Number)) => Equality::Number,
            (Some(equality @ Equality::As(_)), _) => equality,
            // Two spellings of a key must not become one row.
            _ if is_key => Equality::Text,
            (_, equality) => equality.unwrap_or(Equality::Unmodified),
        };
        let is_typed = source.as_deref().and_then(Equality::of).as_ref() == Some(&equality);
        let conversion = Conversion {
            target: target.clone(),
            equality,
            source: if is_typed { source } else { None },
            is_key,
        };
        (conversion, sent)
    }

    /// Whether values that differ in the view can be equal in the column, even if they all fit.
    pub fn merges_values(&self) -> bool {
        match self.target.name.as_str() {
            "citext" | "interval" | "jsonb" => true,
            "numeric" => self.source.is_none() && self.target.modified == self.target.unmodified,
            "numrange" | "nummultirange" => self.source.is_none(),
            "bpchar" => self.target.is_array && self.target.modified == self.target.unmodified,
            _ => false,
        }
    }

    /// Whether the session's time zone can affect the stored value.
    pub fn uses_time_zone(&self) -> bool {
        self.target.name.contains("tz") && self.source.as_ref() != Some(&self.target.unmodified)
    }

    /// The condition that the column stores the string `v` without loss. It may also raise an error.
    /// `None` if the write itself fails for every value that does not fit.
    pub fn check(&self) -> Option<String> {
        let target = &self.target;
        let never_rounds = match target.name.as_str() {
            "text" | "citext" | "json" | "jsonb" | "uuid" | "int2" | "int4" | "int8" => true,
            "vector" => self.source.as_deref() == Some("real"),
            _ => target.category == 'E',
        };
        // A delete of a key that the column cannot hold must not fail, so keys are always checked.
        if never_rounds && !self.is_key {
            return None;
        }
        let stored = self.text(&format!("v::{}{}", target.modified, target.brackets()));
        // A spatial type modifier never rounds. It refuses a value or completes it, as with an
        // SRID.
        if target.is_spatial() && !self.is_key {
            return Some(format!("v IS NULL OR {stored} IS NOT NULL"));
        }
        let elements = if self.is_key && self.equality == Equality::Text && !target.is_array {
            None
        } else if target.is_vector() {
            let array = |vector: &str| format!("translate({vector}, '[]', '{{}}')::text[]");
            Some(format!("{}, {}", array("v"), array(&stored)))
        } else {
            (target.is_array).then(|| format!("v::text[], {stored}::text[]"))
        };
        Some(match elements {
            Some(elements) => format!(
                "NOT EXISTS (SELECT FROM unnest({elements}) AS e (a, b) WHERE NOT ({}))",
                self.equal("a", "b")
            ),
            None => self.equal("v", &stored),
        })
    }

    /// The expression that reads a column back as text. `None` if the view's spelling of the value
    /// is lost, so that `verify` cannot compare it.
    pub fn read(&self, column: &str) -> Option<String> {
        let text = self.text(column);
        let brackets = self.target.brackets();
        match (&self.equality, &self.source) {
            _ if self.target.is_vector() || self.is_from_float() => Some(text),
            (Equality::Number, Some(_)) => Some(format!("{text}::numeric{brackets}::text")),
            (Equality::As(wide), Some(source)) => Some(format!(
                "{text}::{wide}{brackets}::{source}{brackets}::text"
            )),
            (Equality::Text, _) => Some(text),
            _ => self.normalization().map(|_| text),
        }
    }

    /// The normalization that `verify` applies to both sides before it compares them; see `wit/README.md`.
    pub fn normalization(&self) -> Option<&'static str> {
        match (&self.equality, self.target.name.as_str()) {
            (Equality::Number, _) if self.is_float32() => Some("float32"),
            (Equality::Number, _) if self.source.is_none() => Some("decimal"),
            // Only floats have -0.
            (Equality::Number, _) if self.is_from_float() && !self.target.is_vector() => {
                Some("decimal")
            }
            _ if self.target.is_array => None,
            (Equality::Padded, _) => Some("trim-end"),
            (Equality::Unmodified, "jsonb") => Some("json"),
            (Equality::Unmodified, "uuid") => Some("uuid"),
            (Equality::Unmodified, "geometry") if self.target.is_spatial() => Some("geometry"),
            (Equality::Unmodified, "geography") if self.target.is_spatial() => Some("geography"),
            _ => None,
        }
    }

    /// Whether floats go into a type that cannot parse an exponent.
    pub fn refuses_exponents(&self) -> bool {
        let name = self.target.name.as_str();
        self.is_from_float() && matches!(name, "int2" | "int4" | "int8" | "oid" | "money")
    }

    /// Whether values are names that the server looks up, as for `regclass`.
    pub fn resolves_names(&self) -> bool {
        self.target.category == 'N' && self.target.name.starts_with("reg")
    }

    fn is_from_float(&self) -> bool {
        matches!(self.source.as_deref(), Some("real" | "double precision"))
    }

    /// Whether a `real` may stand for its shortest digits as well as for its exact value.
    fn is_float32(&self) -> bool {
        (self.target.name == "float4" || self.target.is_vector())
            && self.source.as_deref() != Some("real")
            && !self.is_key
    }

    /// A value of the column as text, without a currency sign or a default netmask.
    fn text(&self, value: &str) -> String {
        match self.target.name.as_str() {
            "money" => format!("{value}::numeric{}::text", self.target.brackets()),
            "inet" if !self.target.is_array => format!("abbrev({value})"),
            _ => format!("{value}::text"),
        }
    }

    fn equal(&self, sent: &str, stored: &str) -> String {
        let otherwise = match &self.equality {
            Equality::Text => "false".into(),
            Equality::Padded => format!("rtrim({sent}) = rtrim({stored})"),
            Equality::Number if self.is_float32() => format!(
                "{sent}::numeric IN ({stored}::numeric, {stored}::real::float8::text::numeric)"
            ),
            Equality::Number => format!("{sent}::numeric = {stored}::numeric"),
            Equality::As(wide) => format!(
                "{sent}::{wide}::text = {stored}::{wide}::text \
                 AND {sent} !~ '{NANOSECONDS}'"
            ),
            Equality::Unmodified => {
                let ty = &self.target.unmodified;
                format!("{sent}::{ty}::text = {stored}::{ty}::text")
            }
        };
        let complete = self.is_parsed_completely(sent);
        format!(
            "CASE WHEN {sent} IS NOT DISTINCT FROM {stored} THEN true \
             ELSE {otherwise} AND {complete} END"
        )
    }

    /// The condition that the type's parser discards no part of a value. It may also raise an error.
    fn is_parsed_completely(&self, sent: &str) -> String {
        let bound = match self.target.name.as_str() {
            // This fails if the value has a date of its own.
            "time" | "timetz" => {
                return format!("('2000-01-01 ' || {sent})::timestamptz IS NOT NULL");
            }
            "daterange" | "datemultirange" => "date",
            "tsrange" | "tsmultirange" => "timestamp",
            "tstzmultirange" => "timestamptz",
            _ => return "true".into(),
        };
        format!(
            "{sent} !~ '{NANOSECONDS}' AND NOT EXISTS ( \
             SELECT FROM regexp_matches({sent}, '\"[^\"]*\"|[^][(){{}},\"]+', 'g') AS m, \
             btrim(m[1], '\" ') AS bound WHERE CASE WHEN lower(bound) NOT IN ('', 'empty') \
             THEN bound::timestamptz <> bound::{bound}::timestamptz END)"
        )
    }
}

impl Equality {
    /// The equality of the family that a type belongs to.
    fn of(sql_type: &str) -> Option<Self> {
        let wide = match sql_type {
            "smallint" | "integer" | "bigint" | "numeric" | "real" | "double precision"
            | "money" | "oid" => return Some(Equality::Number),
            "date" | "timestamp without time zone" | "timestamp with time zone" => "timestamptz",
            "time without time zone" | "time with time zone" => "timetz",
            "interval" | "int4range" | "int8range" | "numrange" | "daterange" | "tsrange"
            | "tstzrange" => sql_type,
            _ => return None,
        };
        Some(Equality::As(wide.into()))
    }
}

/// Typical values of a form. A type that can parse none of them is the wrong one for the column.
/// Empty if a value can be any string.
pub(crate) fn samples(form: &Form) -> Vec<&'static str> {
    match form {
        Form::Scalar(ColumnType::Text | ColumnType::Json) | Form::Other | Form::Vector => vec![],
        Form::Scalar(ColumnType::Boolean) => vec!["t"],
        Form::Scalar(ColumnType::Bytes) => vec!["\\x00"],
        Form::Scalar(ColumnType::Uuid) => vec!["a0000000-0000-0000-0000-000000000000"],
        Form::Scalar(ColumnType::Date) => vec!["2000-01-01"],
        Form::Scalar(ColumnType::Time | ColumnType::Interval) => vec!["01:00:00"],
        Form::Scalar(ColumnType::Timestamp | ColumnType::TimestampTz) => {
            vec!["2000-01-01 00:00:00"]
        }
        Form::Scalar(_) => vec!["1", "20000101"],
        Form::Array(_) => vec!["{NULL}"],
        Form::List | Form::Map | Form::Typed(_) => vec!["[]"],
        Form::Range(_) => vec!["empty"],
    }
}
