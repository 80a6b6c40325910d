//! Applies the configuration's limit for the length of a URL to the command line.

use clap::ArgMatches;
use mz_sink_config::{UrlError, parse_url};
use mz_sink_runtime::Failure;

/// The options whose values are addresses, or end with one.
const OPTIONS: [&str; 4] = ["to", "allow", "url", "secret"];

/// Checks the addresses that clap has accepted.
///
/// # Errors
/// Returns an error if one is too long.
pub fn check(mut matches: &ArgMatches) -> Result<(), Failure> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    for option in OPTIONS {
        let values = matches.try_get_raw(option).ok().flatten();
        for value in values.into_iter().flatten() {
            check_value(option, &value.to_string_lossy())?;
        }
    }
    Ok(())
}

/// Checks the value of one option.
///
/// # Errors
/// Returns an error if it is too long.
pub fn check_value(option: &str, value: &str) -> Result<(), Failure> {
    // The option's own parser judges the syntax, because not every address is a URL.
    match parse_url(value) {
        Err(error @ UrlError::TooLong(_)) => {
            Err(Failure::usage("arguments", format!("--{option} {error}")))
        }
        _ => Ok(()),
    }
}
