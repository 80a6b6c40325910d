//! Creates the declared tables in the simulated Materialize.

use mz_sink_core::catalog::split_name;
use mz_sink_core::statements::{identifier, literal};
use mz_sink_kit::DeclaredTable;
use mz_sink_source::Session;

/// Creates `object`, and returns the lines of the banner that describe it.
pub(super) async fn create(session: &Session, object: &str, table: &DeclaredTable) -> String {
    let Some(parts) = split_name(object) else {
        return String::new();
    };
    if let [schema @ .., _] = &parts[..]
        && !schema.is_empty()
    {
        let schema: Vec<_> = schema.iter().map(|part| identifier(part)).collect();
        // The schema may exist already. After any other error, creating the table fails too.
        let _ = session
            .query(&format!("CREATE SCHEMA {}", schema.join(".")))
            .await;
    }
    let mut columns = Vec::new();
    let mut values = Vec::new();
    for column in &table.columns {
        let constraint = if column.nullable { "" } else { " NOT NULL" };
        columns.push(format!(
            "{} {}{constraint}",
            identifier(&column.name),
            column.sql_type
        ));
        values.push(literal(&table.value(&column.name, &column.sql_type, 1)));
    }
    let create = format!("CREATE TABLE {object} ({})", columns.join(", "));
    match session
        .query(&format!("{create} WITH (RETAIN HISTORY FOR '1h')"))
        .await
    {
        Ok(_) => format!(
            "  -- already run: {create};\n  INSERT INTO {object} VALUES ({});\n",
            values.join(", ")
        ),
        Err(error) => format!("  -- the simulator cannot run {create}: {error}\n"),
    }
}
