//! Reduces an item to what a user's code can depend on: no bodies, comments, parameter names or
//! module paths.

use quote::{ToTokens, quote};
use syn::punctuated::Punctuated;
use syn::visit_mut::{self, VisitMut};
use syn::{Attribute, Fields, ImplItem, ItemImpl, Token, TraitItem, Visibility};

use super::{ALL, Item};

type Members = Vec<(String, Item)>;

pub(super) fn has_attribute(attributes: &[Attribute], tokens: &str) -> bool {
    let mut attributes = attributes.iter();
    attributes.any(|attribute| attribute.meta.to_token_stream().to_string() == tokens)
}

pub(super) fn is_hidden(attributes: &[Attribute]) -> bool {
    has_attribute(attributes, "doc (hidden)")
}

pub(super) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Returns the attributes and the visibility of the kinds of items that can be part of an API.
pub(super) fn header(item: &syn::Item) -> Option<(&[Attribute], Option<&Visibility>)> {
    Some(match item {
        syn::Item::Const(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Enum(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Fn(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Mod(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Static(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Struct(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Trait(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Type(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Use(item) => (&item.attrs, Some(&item.vis)),
        syn::Item::Impl(item) => (&item.attrs, None),
        syn::Item::Macro(item) => (&item.attrs, None),
        _ => return None,
    })
}

pub(super) fn item(name: impl ToString, signature: String, is_hidden: bool) -> Item {
    Item {
        name: name.to_string(),
        signature,
        is_hidden,
    }
}

fn member(name: impl ToString, signature: String, attributes: &[Attribute]) -> (String, Item) {
    let item = item(name, signature, is_hidden(attributes));
    (item.name.clone(), item)
}

/// Separates all tokens by spaces. Commas are dropped, because rustfmt adds trailing ones.
fn words(tokens: impl ToTokens) -> String {
    let mut spaced = String::new();
    for character in tokens.to_token_stream().to_string().chars() {
        match character {
            ',' => spaced.push(' '),
            '(' | ')' | '[' | ']' | '<' | '>' | '&' => spaced.extend([' ', character, ' ']),
            _ => spaced.push(character),
        }
    }
    Vec::from_iter(spaced.split_whitespace()).join(" ")
}

/// Returns a definition and its members.
pub(super) fn of_item(mut source: syn::Item, is_hidden: bool) -> Option<(Item, Members)> {
    Normalize.visit_item_mut(&mut source);
    let mut members = derives(header(&source)?.0);
    let (name, signature) = match source {
        syn::Item::Const(constant) => (constant.ident, words(constant.ty)),
        syn::Item::Static(constant) => (constant.ident, words(constant.ty)),
        syn::Item::Type(alias) => (alias.ident, words(alias.ty)),
        syn::Item::Fn(function) => (function.sig.ident.clone(), words(function.sig)),
        syn::Item::Macro(rules) => (rules.ident?, String::new()),
        syn::Item::Struct(source) => {
            members.extend(fields(&source.fields, &source.attrs, is_public));
            (source.ident, words(source.generics))
        }
        syn::Item::Enum(source) => {
            let names = source.variants.iter().map(|variant| &variant.ident);
            members.extend(all(names, &source.attrs));
            for variant in &source.variants {
                let (name, own) = member(&variant.ident, String::new(), &variant.attrs);
                for (field, mut item) in fields(&variant.fields, &variant.attrs, |_| true) {
                    item.is_hidden |= own.is_hidden;
                    members.push((format!("{name}::{field}"), item));
                }
                members.push((name, own));
            }
            (source.ident, words(source.generics))
        }
        syn::Item::Trait(source) => {
            let items = Vec::from_iter(source.items.iter().filter_map(of_trait_item));
            let required = items.iter().filter(|(_, has_default)| !has_default);
            members.extend(all(required.map(|((name, _), _)| name), &[]));
            members.extend(items.into_iter().map(|(member, _)| member));
            let (generics, supertraits) = (source.generics, source.supertraits);
            (source.ident, words(quote!(#generics #supertraits)))
        }
        _ => return None,
    };
    Some((item(name, signature, is_hidden), members))
}

fn all(names: impl Iterator<Item: ToString>, attributes: &[Attribute]) -> Option<(String, Item)> {
    let names = Vec::from_iter(names.map(|name| name.to_string()));
    (!has_attribute(attributes, "non_exhaustive")).then(|| member(ALL, names.join(" "), &[]))
}

fn fields(
    fields: &Fields,
    attributes: &[Attribute],
    is_public: fn(&Visibility) -> bool,
) -> Members {
    let mut members: Members = (fields.iter().zip(fields.members()))
        .filter(|(field, _)| is_public(&field.vis))
        .map(|(field, name)| member(words(name), words(&field.ty), &field.attrs))
        .collect();
    if members.len() == fields.len() && members.iter().all(|(_, field)| !field.is_hidden) {
        members.extend(all(fields.members().map(words), attributes));
    }
    members
}

/// Also returns whether the item has a default.
fn of_trait_item(item: &TraitItem) -> Option<((String, Item), bool)> {
    Some(match item {
        TraitItem::Const(item) => (
            member(&item.ident, words(&item.ty), &item.attrs),
            item.default.is_some(),
        ),
        TraitItem::Fn(item) => (
            member(&item.sig.ident, words(&item.sig), &item.attrs),
            item.default.is_some(),
        ),
        TraitItem::Type(item) => (member(&item.ident, words(&item.bounds), &item.attrs), false),
        _ => return None,
    })
}

fn implementation(name: impl ToTokens, attributes: &[Attribute]) -> (String, Item) {
    member(format!("impl {}", words(name)), String::new(), attributes)
}

fn derives(attributes: &[Attribute]) -> Members {
    let parser = Punctuated::<syn::Path, Token![,]>::parse_terminated;
    let lists = attributes
        .iter()
        .filter(|list| list.path().is_ident("derive"));
    let paths = lists
        .flat_map(|list| list.parse_args_with(parser))
        .flatten();
    let mut members =
        Members::from_iter(paths.map(|path| implementation(path.segments.last(), &[])));
    // thiserror derives both traits.
    if members.iter().any(|(name, _)| name == "impl Error") {
        members.push(implementation(quote!(Display), &[]));
    }
    members
}

/// Returns the members that an `impl` block adds to its type.
pub(super) fn of_impl(block: &ItemImpl) -> Members {
    let mut block = block.clone();
    Normalize.visit_item_impl_mut(&mut block);
    if let Some((name, _)) = &block.trait_ {
        return vec![implementation(name, &block.attrs)];
    }
    let of_item = |item: &ImplItem| match item {
        ImplItem::Const(item) if is_public(&item.vis) => {
            Some(member(&item.ident, words(&item.ty), &item.attrs))
        }
        ImplItem::Fn(item) if is_public(&item.vis) => {
            Some(member(&item.sig.ident, words(&item.sig), &item.attrs))
        }
        _ => None,
    };
    let mut members = Members::from_iter(block.items.iter().filter_map(of_item));
    for (_, member) in &mut members {
        member.is_hidden |= is_hidden(&block.attrs);
    }
    members
}

struct Normalize;

impl VisitMut for Normalize {
    fn visit_block_mut(&mut self, _: &mut syn::Block) {}

    fn visit_pat_mut(&mut self, pattern: &mut syn::Pat) {
        *pattern = syn::parse_quote!(_);
    }

    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        receiver.mutability = None;
    }

    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        path.leading_colon = None;
        path.segments = path.segments.last().cloned().into_iter().collect();
        visit_mut::visit_path_mut(self, path);
    }
}
