//! Tables and abbreviated durations for the terminal.

use std::time::Duration;

use comfy_table::{Row, Table, presets};

/// A borderless table with two spaces between columns.
pub fn table(rows: impl IntoIterator<Item = impl Into<Row>>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table
}

/// [`duration`] for a number of milliseconds.
pub fn span(millis: u64) -> String {
    duration(Duration::from_millis(millis))
}

/// Abbreviates a duration to at most seven characters: `1h05m`, or `1.5s` below a minute.
pub fn duration(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..60 => format!("{:.1}s", time.as_secs_f64()),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..360_000 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        _ => format!("{}days", seconds / 86400),
    }
}
