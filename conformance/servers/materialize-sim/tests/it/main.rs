//! Tests the simulated server as its clients use it.

mod catalog;
mod faults;
mod generations;
mod names;
mod recorded;
mod replay;
mod session;
mod source_statuses;
mod stock;
mod subscribe;
mod support;
mod transactions;
mod views;
