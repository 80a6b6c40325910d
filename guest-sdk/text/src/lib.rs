//! Materialize's own text form of values. The host and the Rust SDK both use this crate.
//!
//! It contains only what both must write in the same way, byte for byte: dates and times over the
//! whole range, floats, and bytes. It must not contain types of either side.

mod datetime;
mod scalar;

#[doc(hidden)]
pub use datetime::{civil_from_days, days_from_civil};
pub use datetime::{
    parse_date, parse_time, parse_timestamp, write_date, write_time, write_timestamp,
};
pub use scalar::{parse_bytes, write_bytes, write_float32, write_float64};
