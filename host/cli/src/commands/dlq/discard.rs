//! `dlq discard`.

use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::counted;

use super::{Chosen, Found, NONE, SinkArguments};
use crate::commands::confirm::require;
use crate::commands::runtime::block_on;
use crate::commands::target::Intent;
use crate::output;

/// Arguments of `dlq discard`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    file: super::FileArgument,
    #[command(flatten)]
    sink: SinkArguments,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
}

/// Deletes dead letters.
///
/// # Errors
/// Returns an error if their store cannot be rewritten; nothing is deleted then.
pub fn run(mut arguments: Arguments) -> Result<(), Failure> {
    let chosen = &mut arguments.chosen;
    let file = arguments.file.file.as_deref();
    let named = chosen.take_sink(file.is_some() || arguments.sink.scope.names_sink())?;
    let intent = Intent::action("dlq discard", arguments.yes);
    let mut target = (arguments.sink).target(named.as_ref(), file, &mut chosen.filters, intent)?;
    block_on(async {
        let Found {
            count, requests, ..
        } = chosen.select(&mut target, arguments.yes).await?;
        if count == 0 {
            target.admit_update().await?;
            return output::print(NONE);
        }
        let question = format!("discard {} permanently?", counted(count));
        require(&question, arguments.yes, "nothing was discarded")?;
        for ids in requests {
            let message = output::one_line(&target.discard(ids).await?);
            output::print(&format!("{message}\n"))?;
        }
        Ok(())
    })
}
