//! The public items of the published libraries, and what has changed since a release.
//!
//! Items are read from the source, because rustdoc's JSON output needs a nightly compiler and a build
//! of each release. Items that a macro generates are therefore missing.

mod modules;
mod signature;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;

use crate::workspace::Package;
use modules::Modules;

/// The name of a pseudo-member that lists what a struct literal, a `match` or a trait's implementation
/// has to name. Adding to that list breaks such code.
const ALL: &str = "(all)";

/// The items, fields, variants, methods and trait implementations, by each of their public paths.
pub struct Api(BTreeMap<String, Item>);

#[derive(Clone)]
struct Item {
    /// The name in the definition, which differs from that in the path after `pub use ... as`.
    name: String,
    /// The tokens that a user's code can depend on, separated by spaces.
    signature: String,
    /// Whether the item or a part of its path is `#[doc(hidden)]`.
    is_hidden: bool,
}

/// The items of a release that are gone or have another signature.
#[derive(Default)]
pub struct Changes {
    /// A line `PATH: CHANGE` for each item that the release showed.
    pub shown: Vec<String>,
    /// The names of the items that the release hid.
    /// An ambiguous name of a member has the form `Type::name`.
    pub hidden: BTreeSet<String>,
}

impl Api {
    /// Reads the libraries of those `packages` that have one of the `published` names.
    pub fn of(packages: &[Package], published: &[&str]) -> Result<Self> {
        let published = (packages.iter()).filter(|package| published.contains(&&*package.name));
        let targets = published.flat_map(|package| &package.targets);
        let libraries = targets.filter(|target| target.is(&["lib"]));
        Self::read(libraries.map(|library| (&*library.name, &*library.src_path)))
    }

    fn read<'a>(crates: impl IntoIterator<Item = (&'a str, &'a Path)>) -> Result<Self> {
        Ok(Self(Modules::read(crates)?.public_items()))
    }

    /// Counts the paths of a crate that are not hidden, without its trait implementations.
    pub fn count_shown(&self, crate_name: &str) -> usize {
        let prefix = format!("{crate_name}::");
        let shown = self.0.iter().filter(|(_, item)| !item.is_hidden);
        shown
            .filter(|(path, _)| path.starts_with(&prefix))
            .filter(|(path, _)| !path.contains("::impl ") && !path.ends_with(ALL))
            .count()
    }

    /// Compares this API with that of a release.
    pub fn changes_since(&self, release: &Self) -> Changes {
        let renamed: BTreeSet<(&str, &str)> = (release.0.iter())
            .filter_map(|(path, old)| Some((&*old.name, &*self.0.get(path)?.name)))
            .collect();
        let is_same = |old: &str, new: &str| {
            let mut pairs = old.split(' ').zip(new.split(' '));
            old.split(' ').count() == new.split(' ').count()
                && pairs.all(|pair| pair.0 == pair.1 || renamed.contains(&pair))
        };
        let is_subset = |new: &Item, old: &Item| {
            let mut names = new.signature.split_whitespace();
            names.all(|name| old.signature.split(' ').any(|known| known == name))
        };
        let mut changes = Changes::default();
        for (path, old) in &release.0 {
            let change = match self.0.get(path) {
                None => "is gone".into(),
                // Otherwise the next release would no longer protect the item.
                Some(new) if new.is_hidden && !old.is_hidden => "is hidden".into(),
                Some(new) if path.ends_with(ALL) && is_subset(new, old) => continue,
                Some(new) if is_same(&old.signature, &new.signature) => continue,
                Some(new) => format!("was `{}`, and is `{}`", old.signature, new.signature),
            };
            let (parent, name) = path.rsplit_once("::").unwrap_or_default();
            if release.0.contains_key(parent) && !self.0.contains_key(parent) {
                // The loss of a module or type stands for that of its members.
            } else if old.is_hidden {
                changes.hidden.insert(release.distinct_name(parent, name));
            } else {
                changes.shown.push(format!("{path}: {change}"));
            }
        }
        changes
    }

    /// Returns a hidden item's name, as `Type::name` for a member whose name a shown item has too.
    fn distinct_name(&self, parent: &str, name: &str) -> String {
        let (suffix, name) = (format!("::{name}"), name.trim_end_matches("()"));
        let owner = parent.rsplit("::").next().unwrap_or_default();
        let mut shown = self.0.iter().filter(|(_, item)| !item.is_hidden);
        if owner.starts_with(char::is_uppercase) && shown.any(|(path, _)| path.ends_with(&suffix)) {
            format!("{owner}::{name}")
        } else {
            name.into()
        }
    }
}
