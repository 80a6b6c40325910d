//! Generates random components. The same seed always gives the same component.

use anyhow::{Context, Result};
use arbitrary::Unstructured;
use e2e::Random;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::ManglingAndAbi;

use crate::guest;

/// Numbers at the limits of types and ranges.
const NUMBERS: [&str; 10] = [
    "0",
    "1",
    "-1",
    "127",
    "65535",
    "65536",
    "65537",
    "2147483647",
    "-2147483648",
    "4294967295",
];

/// Bytes that have a meaning in the binary format.
const BYTES: [u8; 10] = [0x00, 0x01, 0x0b, 0x40, 0x60, 0x6f, 0x70, 0x7f, 0x80, 0xff];

/// How often a text is changed until the result can be parsed.
const TRIES: usize = 20;

/// The number of random bytes for one module.
const CHANCE: u64 = 4096;

/// Returns a sink with a few random changes. Half of the time they are in its text, otherwise in
/// its bytes.
///
/// # Errors
/// When the original sink cannot be built.
pub fn changed(seed: u64) -> Result<Vec<u8>> {
    let mut random = Random::seeded(seed + 1);
    if random.below(2) == 0 {
        // After most changes, the text cannot be parsed.
        let texts = std::iter::repeat_with(|| changed_text(&mut random));
        let mut components = texts.take(TRIES).map(|text| guest::encode(&text));
        if let Some(component) = components.find_map(Result::ok) {
            return Ok(component);
        }
    }
    let mut bytes = guest::encode(&guest::module(""))?;
    for _ in 0..=random.below(5) {
        change(&mut bytes, &mut random);
    }
    Ok(bytes)
}

/// Returns the text of a sink with other numbers, and with lines that were removed, repeated or
/// moved.
fn changed_text(random: &mut Random) -> String {
    let text = guest::module("");
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for _ in 0..=random.below(3) {
        let at = random.below(lines.len() as u64) as usize;
        match random.below(6) {
            0 => drop(lines.remove(at)),
            1 => lines.insert(at, lines[at].clone()),
            2 => {
                let other = random.below(lines.len() as u64) as usize;
                lines.swap(at, other);
            }
            _ => lines[at] = with_another_number(&lines[at], random),
        }
    }
    lines.join("\n")
}

fn with_another_number(line: &str, random: &mut Random) -> String {
    let is_digit = |c: char| c.is_ascii_digit();
    let starts: Vec<usize> = line
        .match_indices(' ')
        .map(|(at, _)| at + 1)
        .filter(|at| line[*at..].starts_with(is_digit))
        .collect();
    if starts.is_empty() {
        return line.to_owned();
    }
    let start = starts[random.below(starts.len() as u64) as usize];
    let rest = line[start..].trim_start_matches(is_digit);
    let number = NUMBERS[random.below(NUMBERS.len() as u64) as usize];
    format!("{}{number}{rest}", &line[..start])
}

fn change(bytes: &mut Vec<u8>, random: &mut Random) {
    let len = bytes.len() as u64;
    if len < 64 {
        return;
    }
    // Skips the header, because a change there only tests the first check.
    let at = (8 + random.below(len - 40)) as usize;
    let count = 1 + random.below(16) as usize;
    match random.below(5) {
        0 => bytes[at] ^= 1 << random.below(8),
        1 => bytes[at] = BYTES[random.below(BYTES.len() as u64) as usize],
        2 => drop(bytes.drain(at..at + count)),
        3 => {
            let again = bytes[at..at + count].to_vec();
            bytes.splice(at..at, again);
        }
        _ => {
            let from = random.below(len - 40) as usize;
            let part = bytes[from..from + count].to_vec();
            bytes.splice(at..at + count, part);
        }
    }
}

/// Returns a sink with the right imports and exports, but with randomly generated code.
///
/// # Errors
/// When it cannot be generated.
pub fn made_up(seed: u64) -> Result<Vec<u8>> {
    let mut random = Random::seeded(seed + 1);
    let chance: Vec<u8> = (0..CHANCE).map(|_| random.below(256) as u8).collect();
    let (resolve, world) = guest::contract()?;
    let shape = wit_component::dummy_module(&resolve, world, ManglingAndAbi::Standard32);
    let config = wasm_smith::Config {
        module_shape: Some(shape),
        // The host does not support these features.
        exceptions_enabled: false,
        gc_enabled: false,
        reference_types_enabled: false,
        threads_enabled: false,
        ..wasm_smith::Config::default()
    };
    let module = wasm_smith::Module::new(config, &mut Unstructured::new(&chance));
    let mut module = module.context("too little chance")?.to_bytes();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8)?;
    ComponentEncoder::default().module(&module)?.encode()
}
