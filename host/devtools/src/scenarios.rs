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

/// The extensions of scenario files, in any case.
const EXTENSIONS: [&str; 2] = ["txt", "scenario"];

fn is_scenario(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    (EXTENSIONS.iter()).any(|known| extension.eq_ignore_ascii_case(known))
}

/// The built-in scenarios, followed by those in `folders`. `warn` gets a line for each folder that also has
/// other entries.
///
/// # Errors
/// When a file is unreadable or invalid.
pub fn load<'a>(
    folders: impl Iterator<Item = &'a Path>,
    warn: impl Fn(&str),
) -> Result<Vec<Scenario>, Failure> {
    let mut scenarios = Scenario::all();
    for folder in folders {
        let failed = |error: std::io::Error| {
            Failure::usage("scenario", format!("{}: {error}", folder.display()))
        };
        let files = std::fs::read_dir(folder).map_err(failed)?;
        let files = files.map(|entry| Ok(entry?.path()));
        let mut files = files.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        files.sort();
        let others = files.extract_if(.., |path| !is_scenario(path));
        let others =
            others.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
        let others = Vec::from_iter(others.filter(|name| !name.starts_with('.')));
        if !others.is_empty() {
            warn(&format!(
                "only files that end in .txt or .scenario are run, so these entries of {} are not: {}",
                folder.display(),
                others.join(", ")
            ));
        }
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
