//! Parses the module trees of crates, and follows their `use` declarations.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use syn::{ItemImpl, Type, UseTree};

use super::Item;
use super::signature::{self, has_attribute, is_hidden, is_public};

/// Ends the lookup of a name in modules that import each other's names with globs.
const MAX_DEPTH: usize = 16;

/// The name under which a glob import is bound.
const GLOB: &str = "*";

#[derive(Default)]
pub(super) struct Modules {
    crates: BTreeMap<String, usize>,
    modules: Vec<Module>,
    /// Each definition with its members, by their last path segments.
    definitions: Vec<(Item, Vec<(String, Item)>)>,
    /// The definitions that are private or hidden. Implementing such a trait is no promise.
    private: Vec<Target>,
    /// Each `impl` block with its module.
    impls: Vec<(usize, ItemImpl)>,
}

struct Module {
    root: usize,
    parent: usize,
    bindings: Vec<Binding>,
}

struct Binding {
    name: String,
    target: Target,
    is_public: bool,
    is_hidden: bool,
}

#[derive(Clone, PartialEq)]
enum Target {
    Module(usize),
    Definition(usize),
    Import(Vec<String>),
}

impl Modules {
    pub(super) fn read<'a>(crates: impl IntoIterator<Item = (&'a str, &'a Path)>) -> Result<Self> {
        let mut all = Self::default();
        for (name, file) in crates {
            let root = all.modules.len();
            all.crates.insert(name.into(), root);
            all.add_module(root, root, parse(file)?, file.parent().unwrap_or(file))?;
        }
        for (module, block) in std::mem::take(&mut all.impls) {
            let Type::Path(ty) = &*block.self_ty else {
                continue;
            };
            let traits = block.trait_.iter().map(|(path, _)| segments(path));
            let mut traits = traits.flat_map(|path| all.resolve(module, &path, 0));
            if traits.any(|target| all.private.contains(&target)) {
                continue;
            }
            for target in all.resolve(module, &segments(&ty.path), 0) {
                if let Target::Definition(index) = target {
                    all.definitions[index].1.extend(signature::of_impl(&block));
                }
            }
        }
        Ok(all)
    }

    fn add_module(
        &mut self,
        root: usize,
        parent: usize,
        items: Vec<syn::Item>,
        folder: &Path,
    ) -> Result<usize> {
        let index = self.modules.len();
        self.modules.push(Module {
            root,
            parent,
            bindings: Vec::new(),
        });
        for item in items {
            let Some((attributes, visibility)) = signature::header(&item) else {
                continue;
            };
            if has_attribute(attributes, "cfg (test)") {
                continue;
            }
            let is_macro = has_attribute(attributes, "macro_export");
            let is_public = is_macro || visibility.is_some_and(is_public);
            let is_hidden = is_hidden(attributes);
            let mut targets = Vec::new();
            match item {
                syn::Item::Mod(module) => {
                    let folder = folder.join(module.ident.to_string());
                    let items = match (module.content, folder.with_extension("rs")) {
                        (Some((_, items)), _) => items,
                        (None, file) if file.exists() => parse(&file)?,
                        (None, _) => parse(&folder.join("mod.rs"))?,
                    };
                    let child = self.add_module(root, index, items, &folder)?;
                    targets.push((module.ident.to_string(), Target::Module(child)));
                }
                syn::Item::Use(import) => flatten(&import.tree, Vec::new(), &mut targets),
                syn::Item::Impl(block) => self.impls.push((index, block)),
                item => {
                    if let Some(definition) = signature::of_item(item, is_hidden) {
                        let target = Target::Definition(self.definitions.len());
                        if !is_public || is_hidden {
                            self.private.push(target.clone());
                        }
                        targets.push((definition.0.name.clone(), target));
                        self.definitions.push(definition);
                    }
                }
            }
            let bindings = &mut self.modules[if is_macro { root } else { index }].bindings;
            bindings.extend(targets.into_iter().map(|(name, target)| Binding {
                name,
                target,
                is_public,
                is_hidden,
            }));
        }
        Ok(index)
    }

    /// Returns the modules and definitions that `path` names in `module`. A module and a function can
    /// share a name, and an item from outside the workspace is not found.
    fn resolve(&self, module: usize, path: &[String], depth: usize) -> Vec<Target> {
        let Some((name, rest)) = path.split_first() else {
            return vec![Target::Module(module)];
        };
        if depth > MAX_DEPTH {
            return Vec::new();
        }
        let scope = &self.modules[module];
        let bound = |name: &str| {
            let named = scope.bindings.iter().filter(|bound| bound.name == name);
            Vec::from_iter(named.map(|bound| bound.target.clone()))
        };
        let mut targets = match &**name {
            "crate" => vec![Target::Module(scope.root)],
            "super" => vec![Target::Module(scope.parent)],
            "self" => vec![Target::Module(module)],
            name => match self.crates.get(name) {
                Some(root) => vec![Target::Module(*root)],
                None => bound(name),
            },
        };
        let is_module = |target: &Target| matches!(target, Target::Module(_));
        if !rest.is_empty() && targets.iter().any(is_module) {
            targets.retain(is_module);
        }
        let (targets, rest) = if targets.is_empty() {
            (bound(GLOB), path)
        } else {
            (targets, rest)
        };
        let follow = |target| match target {
            Target::Module(child) => self.resolve(child, rest, depth),
            Target::Import(path) => self.resolve(module, &[&path, rest].concat(), depth + 1),
            Target::Definition(_) => Vec::from_iter(rest.is_empty().then_some(target)),
        };
        targets.into_iter().flat_map(follow).collect()
    }

    pub(super) fn public_items(&self) -> BTreeMap<String, Item> {
        let mut items = BTreeMap::new();
        for (name, root) in &self.crates {
            self.list(*root, name, false, &mut items);
        }
        items
    }

    fn list(&self, module: usize, prefix: &str, is_hidden: bool, out: &mut BTreeMap<String, Item>) {
        let bindings = self.modules[module].bindings.iter();
        let mut public = Vec::from_iter(bindings.filter(|binding| binding.is_public));
        // A module's own names shadow those of its globs.
        public.sort_by_key(|binding| binding.name != GLOB);
        for binding in public {
            let is_hidden = is_hidden || binding.is_hidden;
            let path = format!("{prefix}::{}", binding.name);
            let opaque = || signature::item(&binding.name, String::new(), false);
            let targets = match &binding.target {
                Target::Import(path) => self.resolve(module, path, 0),
                target => vec![target.clone()],
            };
            if targets.is_empty() {
                add(out, path.clone(), opaque(), is_hidden);
            }
            for target in targets {
                match target {
                    Target::Module(child) if binding.name == GLOB => {
                        self.list(child, prefix, is_hidden, out)
                    }
                    Target::Module(child) => {
                        let own = self.declaration(child);
                        // Importing a function does not export a private module of the same name.
                        if own.is_none_or(|own| own.is_public) {
                            let is_hidden = is_hidden || own.is_some_and(|own| own.is_hidden);
                            add(out, path.clone(), opaque(), is_hidden);
                            self.list(child, &path, is_hidden, out);
                        }
                    }
                    Target::Definition(index) => {
                        let (item, members) = &self.definitions[index];
                        add(out, path.clone(), item.clone(), is_hidden);
                        for (name, member) in members {
                            let path = format!("{path}::{name}");
                            add(out, path, member.clone(), is_hidden || item.is_hidden);
                        }
                    }
                    Target::Import(_) => {}
                }
            }
        }
    }

    /// Returns the `mod` item of a module, or `None` for the root of a crate.
    fn declaration(&self, module: usize) -> Option<&Binding> {
        let mut siblings = self.modules[self.modules[module].parent].bindings.iter();
        siblings.find(|binding| matches!(binding.target, Target::Module(child) if child == module))
    }
}

fn add(out: &mut BTreeMap<String, Item>, path: String, mut item: Item, is_hidden: bool) {
    item.is_hidden |= is_hidden;
    // Functions do not share a namespace with modules and fields.
    let is_function = item.signature.split(' ').take(3).any(|token| token == "fn");
    out.insert(path + if is_function { "()" } else { "" }, item);
}

fn parse(file: &Path) -> Result<Vec<syn::Item>> {
    let context = || format!("reading {}", file.display());
    let source = fs::read_to_string(file).with_context(context)?;
    Ok(syn::parse_file(&source).with_context(context)?.items)
}

fn segments(path: &syn::Path) -> Vec<String> {
    let segments = path.segments.iter();
    segments.map(|segment| segment.ident.to_string()).collect()
}

/// Lists the names that a `use` declaration binds.
fn flatten(tree: &UseTree, mut path: Vec<String>, out: &mut Vec<(String, Target)>) {
    let name = match tree {
        UseTree::Path(parent) => {
            path.push(parent.ident.to_string());
            return flatten(&parent.tree, path, out);
        }
        UseTree::Group(group) => {
            return (group.items.iter()).for_each(|tree| flatten(tree, path.clone(), out));
        }
        UseTree::Name(leaf) => {
            path.extend((leaf.ident != "self").then(|| leaf.ident.to_string()));
            path.last().cloned().unwrap_or_default()
        }
        UseTree::Rename(leaf) => {
            path.push(leaf.ident.to_string());
            leaf.rename.to_string()
        }
        UseTree::Glob(_) => GLOB.into(),
    };
    out.push((name, Target::Import(path)));
}
