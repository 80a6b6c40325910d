//! The tables on which `test` and `dev` run a sink that declares its columns.

use mz_sink_config::Config;
use mz_sink_kit::DeclaredTable;
use mz_sink_message::Message;
use mz_sink_runtime::{Failure, declared_columns};
use mz_sink_sandbox::Inspection;

/// One table for each configured view, or none if the sink declares no columns.
pub(crate) fn tables(
    config: &Config,
    inspection: &Inspection,
) -> Result<Vec<DeclaredTable>, Failure> {
    let declaration = declared_columns::of(inspection)?;
    let views = config.source.views();
    let tables = views.iter().filter_map(|view| {
        let name = declared_columns::view_name(view);
        let declared = declaration.as_ref()?.view(&name)?;
        Some(DeclaredTable::new(name, declared, &view.key))
    });
    let mut tables: Vec<_> = tables.collect();
    let mut samples = Vec::from_iter(config.test_samples()?);
    // `VIEW.COLUMN` overrides `COLUMN`.
    samples.sort_by_key(|(name, _)| name.len());
    for (name, values) in samples {
        let wrong = |problem: Message| config.wrong(&format!("test.samples.{name}"), problem);
        let mut is_used = false;
        for table in &mut tables {
            let column = name
                .strip_prefix(&format!("{}.", table.name))
                .unwrap_or(&name);
            is_used |= table
                .set_samples(column, &values)
                .map_err(|problem| wrong(problem.into()))?;
        }
        if !is_used {
            let problem = Message::new("the sink declares no such column")
                .advise("correct the name, or declare the column");
            return Err(wrong(problem).into());
        }
    }
    Ok(tables)
}
