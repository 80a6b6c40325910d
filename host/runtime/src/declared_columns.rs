//! Checks a configuration against the columns that its sink declares.

use std::sync::Arc;

use mz_sink_config::{Config, SourceView};
use mz_sink_core::declared::DeclaredColumns;
use mz_sink_core::typed;
use mz_sink_message::Message;
use mz_sink_sandbox::Inspection;

use crate::failure::Failure;

/// Returns the columns that a component declares, or an error if its declaration is invalid.
pub fn of(inspection: &Inspection) -> Result<Option<Arc<DeclaredColumns>>, Failure> {
    let columns = inspection.declaration.columns.clone();
    columns.map_err(|problem| Failure::usage("component", problem))
}

/// Returns the name under which the sink sees a view.
pub fn view_name(view: &SourceView) -> String {
    view.name_in_sink().unwrap_or_default()
}

pub(crate) fn check(config: &Config, inspection: &Inspection) -> Result<(), Failure> {
    let Some(declaration) = of(inspection)? else {
        return Ok(());
    };
    if config.typed_values() == Some(false)
        && inspection.declaration.typed_values.holds(&config.sink)
    {
        let message = Message::new("a sink that declares its columns needs typed values")
            .advise("remove this setting");
        return Err(config.wrong(typed::SETTING, message).into());
    }
    let names: Vec<_> = config.source.views().iter().map(view_name).collect();
    declaration.check_names(&names).map_err(|problem| {
        let message =
            Message::new(problem).advise("set the view's `name` to one of those, or declare it");
        config.wrong("source", message).into()
    })
}
