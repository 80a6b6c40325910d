//! Builds components from text.

use std::path::Path;

use anyhow::{Context, Result};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

/// A sink in memory. It lacks the functions in [`FUNCTIONS`].
const SINK: &str = include_str!("sink.wat");

/// The functions that a text can define, with their defaults.
const FUNCTIONS: [(&str, &str); 5] = [
    ("$describe", "(result i32) (i32.const 64)"),
    (
        "$open",
        "(param i32 i32 i32 i32 i32 i32) (result i32) (call $committed)",
    ),
    ("$checkpoint", "(result i32) (call $committed)"),
    (
        "$write",
        "(param $batch i32) (param i32 i32 i32 i32 i32) (result i32)
         (call $commit (local.get 4) (local.get 5))",
    ),
    ("$close", ""),
];

/// The line after which a text has additional fields of the component.
const BESIDE: &str = ";; Beside the sink:\n";

/// Builds a component from a text. The text is either a whole `(component ...)`, or only some
/// fields of a core module. In the second case, the rest comes from a sink that keeps its
/// checkpoint in memory and ignores rows. The fields after the line [`BESIDE`] are added to the
/// component.
pub(crate) fn component(text: &str) -> Result<Vec<u8>> {
    let text = &expanded(text)?;
    let begins = |line: &&str| !line.trim().is_empty() && !line.starts_with(";;");
    let first = text.lines().find(begins).unwrap_or_default();
    if first.starts_with("(component") {
        return wat::parse_str(text).context("the text is not valid");
    }
    let Some((fields, beside)) = text.split_once(BESIDE) else {
        return encode(&module(text));
    };
    let sink = wasmprinter::print_bytes(encode(&module(fields))?)?;
    let sink = sink.trim_end().strip_suffix(')').context("a component")?;
    wat::parse_str(format!("{sink}{beside})")).context("the text is not valid")
}

/// The text of a core module with these fields.
pub(crate) fn module(fields: &str) -> String {
    let mut module = format!("(module\n{SINK}\n{fields}\n");
    for (name, body) in FUNCTIONS {
        if !fields.contains(&format!("(func {name} ")) {
            module += &format!("(func {name} {body})\n");
        }
    }
    module + ")"
}

/// Builds a component from the text of a core module.
pub(crate) fn encode(module: &str) -> Result<Vec<u8>> {
    let mut module = wat::parse_str(module).context("the text is not valid")?;
    let (resolve, world) = contract()?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8)?;
    ComponentEncoder::default()
        .validate(true)
        .module(&module)?
        .encode()
}

/// Expands `{{3 text #}}` to `text 0 text 1 text 2`, because hostile code is often long.
fn expanded(text: &str) -> Result<String> {
    let mut parts = text.split("{{");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (repeated, after) = part.split_once("}}").context("`{{` without `}}`")?;
        let (count, repeated) = repeated.split_once(' ').context("`{{` without a text")?;
        let count: usize = count.parse().context("`{{` without a number")?;
        for n in 0..count {
            out += &repeated.replace('#', &n.to_string());
        }
        out += after;
    }
    Ok(out)
}

/// The contract, and its world that imports everything the host offers.
pub(crate) fn contract() -> Result<(Resolve, wit_parser::WorldId)> {
    let mut resolve = Resolve::default();
    let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/v0.1");
    let (package, _) = resolve.push_dir(wit)?;
    let world = resolve.select_world(&[package], Some("http-plugin"))?;
    Ok((resolve, world))
}

#[cfg(test)]
mod tests {
    use super::expanded;

    #[test]
    fn a_repeated_text_is_written_out_with_its_numbers() {
        let text = expanded("a {{3 b# }}c {{0 d}}").expect("a text");
        assert_eq!(text, "a b0 b1 b2 c ");
        for bad in ["{{2 a", "{{2}}", "{{x a}}"] {
            expanded(bad).expect_err(bad);
        }
    }
}
