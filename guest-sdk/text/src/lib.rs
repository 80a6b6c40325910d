//! Materialize's own text form of values. The host and the Rust SDK both use this crate.
//!
//! It contains only what both must write in the same way, byte for byte: dates and times over the
//! whole range, floats, bytes, the conversion to typed JSON, and templates of names. It must not
//! contain types of either side.

mod container;
mod datetime;
mod json;
mod scalar;
mod template;
mod types;

pub use datetime::{
    parse_date, parse_time, parse_timestamp, write_date, write_time, write_timestamp,
};
pub use scalar::{parse_bytes, write_bytes, write_float32, write_float64};
pub use template::{Template, escape_separator};
pub use types::Type;
pub use {
    container::{for_each_item, split_key, token, write_element},
    datetime::{
        civil_from_days, days_from_civil, parse_iso_date, parse_iso_timestamp, write_iso_date,
        write_iso_timestamp,
    },
    json::{append, escape_marks, needs_escapes, write_json_string},
    scalar::{parse_base64, write_base64},
    types::catalog_name,
};
