//! Loads test scenarios from files.

use std::path::Path;

use mz_sink_config::input;
use mz_sink_kit::Scenario;
use mz_sink_runtime::Failure;

/// A recorded stream as a scenario.
///
/// # Errors
/// When the file is unreadable or invalid.
pub fn recorded(path: &Path) -> Result<Scenario, Failure> {
    let failed = |error| Failure::usage("stream", format!("{}: {error}", path.display()));
    let file = std::fs::File::open(path).map_err(failed)?;
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let read = Scenario::of_stream(&name, std::io::BufReader::new(file));
    read.map_err(|error| Failure::usage("stream", error.to_string()))
}

/// The built-in scenarios, followed by those in `folders`.
///
/// # Errors
/// When a file is unreadable or invalid.
pub fn load<'a>(folders: impl Iterator<Item = &'a Path>) -> Result<Vec<Scenario>, Failure> {
    let mut scenarios = Scenario::all();
    for folder in folders {
        let failed = |error: std::io::Error| {
            Failure::usage("scenario", format!("{}: {error}", folder.display()))
        };
        let files = std::fs::read_dir(folder).map_err(failed)?;
        let files = files.map(|entry| Ok(entry?.path()));
        let mut files = files.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
        files.sort();
        for path in files {
            let text = input::read_text(&path, input::MAX_GENERATED_FILE).map_err(failed)?;
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            let scenario = Scenario::parse(&name, &text);
            scenarios
                .push(scenario.map_err(|error| Failure::usage("scenario", error.to_string()))?);
        }
    }
    Ok(scenarios)
}
