//! Names of projects: each must be a package name in its language.

use crate::error::Error;
use crate::language::Language;
use crate::template;

/// The keywords of Rust, which can name neither a package nor a field.
const KEYWORDS: &str = "abstract as async await become box break const continue crate do dyn else enum \
    extern false final fn for gen if impl in let loop macro match mod move mut override priv pub ref \
    return self static struct super trait true try type typeof unsafe unsized use virtual where while \
    yield";

/// Other package names that cargo refuses: its own folders, and crates that come with the compiler.
const NOT_IN_CARGO: [&str; 8] = [
    "alloc",
    "core",
    "proc-macro",
    "proc_macro",
    "std",
    "test",
    "build",
    "deps",
];

/// What npm refuses.
const NOT_IN_NPM: [&str; 2] = ["node_modules", "favicon.ico"];

/// Names of the SDKs. A project depends on one of them, so it cannot have the same name.
const SDKS: [&str; 3] = ["mz-sink-guest", "mz-wasm-sink-sdk", "mz-sink"];

pub(crate) fn is_rust_keyword(name: &str) -> bool {
    KEYWORDS.split(' ').any(|keyword| keyword == name)
}

/// Checks that a package of this language may have the name.
pub(crate) fn check(name: &str, language: Language) -> Result<(), Error> {
    match fault(name, language) {
        Some(reason) => Err(Error::Name {
            name: name.to_owned(),
            language,
            reason,
        }),
        None => Ok(()),
    }
}

fn fault(name: &str, language: Language) -> Option<&'static str> {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    let first = name.chars().next();
    if first.is_none() {
        return Some("it is empty");
    }
    if SDKS.contains(&name) {
        return Some("it is the name of the SDK");
    }
    if name.len() > 64 {
        return Some("it is longer than 64 characters");
    }
    match language {
        Language::Rust => {
            let same = |other: &String| other.replace('_', "-") == name.replace('_', "-");
            if template::sdk_dependencies().keys().any(same) {
                Some("the sink depends on a package with this name")
            } else if !name.chars().all(|c| is_alphanumeric(c) || "-_".contains(c)) {
                Some("it may only contain letters, digits, - and _")
            } else if !first.is_some_and(|c| c.is_ascii_alphabetic()) {
                Some("it must begin with a letter")
            } else if is_rust_keyword(name) || NOT_IN_CARGO.contains(&name) {
                Some("it is reserved by the language or by cargo")
            } else {
                None
            }
        }
        Language::JavaScript | Language::TypeScript => {
            let is_allowed =
                |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
            if !name.chars().all(is_allowed) {
                Some("it may only contain lowercase letters, digits, -, _ and .")
            } else if !first.is_some_and(is_alphanumeric) {
                Some("it must begin with a letter or a digit")
            } else if NOT_IN_NPM.contains(&name) {
                Some("it is reserved by npm")
            } else {
                None
            }
        }
        // The name is that of a file, and a part of a Go module's path.
        Language::Python | Language::C | Language::Go | Language::Wit => {
            let last = name.chars().last();
            if !name
                .chars()
                .all(|c| is_alphanumeric(c) || "-_.".contains(c))
            {
                Some("it may only contain letters, digits, -, _ and .")
            } else if !first.is_some_and(is_alphanumeric) || !last.is_some_and(is_alphanumeric) {
                Some("it must begin and end with a letter or a digit")
            } else {
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_that_the_package_manager_takes() {
        use Language::{JavaScript, Python, Rust};
        for (name, language, is_good) in [
            ("my-sink", Rust, true),
            ("my_sink2", Rust, true),
            ("2-sink", Rust, false),
            ("my.sink", Rust, false),
            ("async", Rust, false),
            ("sinké", Rust, false),
            ("mz-sink-guest", Rust, false),
            ("mz-sink-text", Rust, false),
            ("wit-bindgen", Rust, false),
            ("wit_bindgen", Rust, false),
            ("wit-bindgen", Python, true),
            ("2.sink", JavaScript, true),
            ("My-sink", JavaScript, false),
            ("_sink", JavaScript, false),
            ("node_modules", JavaScript, false),
            ("My.Sink", Python, true),
            ("sink-", Python, false),
            ("my sink", Python, false),
            ("", Python, false),
        ] {
            let found = fault(name, language);
            assert_eq!(
                found.is_none(),
                is_good,
                "{name:?} in {language}: {found:?}"
            );
        }
    }
}
