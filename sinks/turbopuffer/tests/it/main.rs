//! Tests the sink without a runtime, with responses that the tests choose.

mod checkpoint;
mod incarnation;
mod large_loads;
mod maintenance;
mod names;
mod namespaces;
mod requests;
mod support;
mod values;
mod vectors;
