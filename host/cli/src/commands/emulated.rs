//! The `--target` option of `test` and `dev`.

use clap::builder::{PossibleValuesParser, TypedValueParser};

use crate::config::Emulator;

/// The value of `--target`.
pub fn argument() -> impl TypedValueParser<Value = Emulator> {
    PossibleValuesParser::new(Emulator::ALL.map(Emulator::name)).map(|name| {
        let found = Emulator::ALL
            .into_iter()
            .find(|emulator| emulator.name() == name);
        found.unwrap_or(Emulator::Kv)
    })
}
