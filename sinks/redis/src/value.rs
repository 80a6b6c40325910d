//! The values of one column as Redis stores them, and as `verify` reads them.

use mz_sink_guest::json::{MAX_EXACT, PlainText, push_bool, push_plain, push_text};
use mz_sink_guest::text::{self, Type};
use mz_sink_guest::{Column, ColumnType, ValueRef, View, mistyped};
use serde::de::IgnoredAny;

pub(crate) struct Codec {
    pub ty: ColumnType,
    plain: Option<PlainText>,
    /// `None` in the text form.
    pub value_type: Option<Type>,
    /// The column's name as a JSON string, and a colon.
    pub member: Vec<u8>,
}

impl Codec {
    pub fn new(view: &View, column: &Column) -> Self {
        let mut member = Vec::new();
        push_text(column.name.as_bytes(), &mut member);
        member.push(b':');
        Self {
            ty: column.ty.clone(),
            plain: PlainText::of(&column.ty),
            value_type: view.value_type(column),
            member,
        }
    }

    /// Appends the value as it appears in a key. The zeros `0` and `-0` differ.
    pub fn push_plain(&self, value: ValueRef<'_>, out: &mut Vec<u8>) {
        match value {
            ValueRef::Bytes(bytes) => out.extend_from_slice(bytes),
            ValueRef::Float(_) => drop(self.plain.map(|plain| plain.push(value, out))),
            _ => drop(push_plain(Some(value), self.plain, out)),
        }
    }

    /// Like [`Self::push_plain`], but in the typed form times are RFC 3339 and containers are JSON.
    fn push_value(&self, value: ValueRef<'_>, out: &mut Vec<u8>) {
        match (&self.value_type, value) {
            (Some(Type::Date), ValueRef::Int(days)) => text::write_iso_date(days, out),
            (Some(ty @ (Type::Timestamp | Type::TimestampTz)), ValueRef::Int(micros)) => {
                text::write_iso_timestamp(micros, *ty == Type::TimestampTz, out);
            }
            (Some(ty), ValueRef::Text(text)) if ty.is_container() => ty.write_json(text, out),
            _ => self.push_plain(value, out),
        }
    }

    /// Whether a JSON member and a hash field always have the text of [`Self::push_plain`].
    pub fn is_verbatim(&self) -> bool {
        let has_other_form = matches!(
            self.ty,
            ColumnType::Bytes | ColumnType::Json | ColumnType::Float32 | ColumnType::Float64
        );
        let is_typed_time = matches!(
            self.value_type,
            Some(Type::Date | Type::Timestamp | Type::TimestampTz)
        );
        !(has_other_form || is_typed_time || self.is_typed_container())
    }

    fn is_typed_container(&self) -> bool {
        self.value_type.as_ref().is_some_and(Type::is_container)
    }

    /// The value of a hash field, or of a key that holds one column.
    pub fn plain(&self, value: ValueRef<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        self.push_value(value, &mut out);
        out
    }

    /// Appends the name and the value as a member of a JSON object.
    #[inline]
    pub fn push_member(&self, value: Option<ValueRef<'_>>, out: &mut Vec<u8>) {
        text::append(&self.member, out);
        let Some(value) = value else {
            return out.extend_from_slice(b"null");
        };
        let is_bare = match value {
            ValueRef::Text(text) if self.ty != ColumnType::Json && !self.is_typed_container() => {
                return push_text(text.as_bytes(), out);
            }
            ValueRef::Bytes(bytes) => return self.push_bytes(bytes, out),
            // JSON readers drop the sign of the integer -0.
            ValueRef::Float(number) if number == 0.0 && number.is_sign_negative() => {
                return out.extend_from_slice(b"-0.0");
            }
            ValueRef::Float(number) => number.is_finite(),
            ValueRef::Int(number)
                if self.plain == Some(PlainText::Integer) && number.unsigned_abs() <= MAX_EXACT =>
            {
                PlainText::Integer.push(value, out);
                return;
            }
            ValueRef::Int(_) => false,
            ValueRef::Uint(number) => number <= MAX_EXACT,
            ValueRef::Bool(value) => return push_bool(value, out),
            ValueRef::Text(_) => true,
        };
        out.extend((!is_bare).then_some(b'"'));
        self.push_value(value, out);
        out.extend((!is_bare).then_some(b'"'));
    }

    /// Appends a result of [`Self::plain`] in the JSON form of the contract.
    pub fn push_read_back(&self, stored: &[u8], out: &mut Vec<u8>) {
        if self.is_typed_container() && serde_json::from_slice::<IgnoredAny>(stored).is_ok() {
            out.extend_from_slice(stored);
        } else {
            self.push_key_read_back(stored, out);
        }
    }

    /// Appends a result of [`Self::push_plain`] in the JSON form of the contract.
    pub fn push_key_read_back(&self, stored: &[u8], out: &mut Vec<u8>) {
        match (&self.ty, stored) {
            (ColumnType::Bytes, _) => self.push_bytes(stored, out),
            (ColumnType::Boolean, b"true" | b"false") => out.extend_from_slice(stored),
            _ => push_text(String::from_utf8_lossy(stored).as_bytes(), out),
        }
    }

    /// Whether [`Self::push_member`] would have written this value with another JSON type.
    pub fn is_mistyped(&self, json: &str) -> bool {
        let check = |ty: &Type| mistyped::is_mistyped(ty, json);
        match self.ty {
            ColumnType::Boolean => check(&Type::Boolean),
            ColumnType::Int16
            | ColumnType::Int32
            | ColumnType::Int64
            | ColumnType::Uint16
            | ColumnType::Uint32
            | ColumnType::Uint64 => check(&Type::Int64),
            ColumnType::Float32 | ColumnType::Float64 => check(&Type::Float64),
            ColumnType::Text | ColumnType::Numeric(_) => check(&Type::Text),
            _ => self.is_typed_container() && self.value_type.as_ref().is_some_and(check),
        }
    }

    /// Whether `json` is the typed form of a result of [`Self::push_plain`].
    pub fn is_typed_copy(&self, key: &[u8], json: &[u8]) -> bool {
        self.value_type.as_ref().is_some_and(|ty| {
            let mut typed = Vec::new();
            ty.write_json(&String::from_utf8_lossy(key), &mut typed);
            typed == json
        })
    }

    fn push_bytes(&self, bytes: &[u8], out: &mut Vec<u8>) {
        out.push(b'"');
        if self.value_type.is_some() {
            text::write_base64(bytes, out);
        } else {
            // The text form begins with a backslash, which needs escaping in JSON.
            out.push(b'\\');
            text::write_bytes(bytes, out);
        }
        out.push(b'"');
    }
}
