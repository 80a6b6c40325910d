//! Materialize's text form of arrays, lists and maps: `{a,"b,c",NULL}` and `{a=>1,"b c"=>NULL}`.
//!
//! This module guesses the structure, because the text form has no element types. With
//! [`View::value_type`](crate::View::value_type), use
//! [`Type::write_json`](crate::text::Type::write_json).

use std::borrow::Cow;

use serde_json::Value;

use crate::text::{for_each_item, split_key, token};

/// A parsed array, list or map, or one of its elements.
#[derive(Debug, Clone, PartialEq)]
pub enum Node<'a> {
    /// `NULL`.
    Null,
    /// A value of any other type, in its text form.
    Text(Cow<'a, str>),
    /// An array or a list.
    List(Vec<Node<'a>>),
    /// A map, with its entries in key order.
    Map(Vec<(Cow<'a, str>, Node<'a>)>),
}

/// The kind of container that a string is expected to hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// An array of any number of dimensions.
    Array,
    /// A list, perhaps of lists or maps.
    List,
    /// A map, perhaps with lists or maps as values.
    Map,
}

/// Parses the text form of a container. Returns `None` if `text` is not a valid value of `shape`.
///
/// Inside a list or map, `{a=>1}` could be a map or a list with the string `a=>1`. It is parsed as
/// a map whenever it is a valid one. [`write`] produces the same text for both.
#[must_use]
pub fn parse(text: &str, shape: Shape) -> Option<Node<'_>> {
    let (node, rest) = match shape {
        Shape::Map => map(text)?,
        Shape::Array | Shape::List => list(text, shape)?,
    };
    rest.is_empty().then_some(node)
}

/// Writes a node in Materialize's text form. Set `in_map` for a key or value of a map, where more
/// characters need quoting.
pub fn write(node: &Node<'_>, in_map: bool, out: &mut String) {
    match node {
        Node::Null => out.push_str("NULL"),
        Node::Text(text) => crate::text::write_element(text, in_map, out),
        Node::List(nodes) => {
            out.push('{');
            for (at, node) in nodes.iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                write(node, false, out);
            }
            out.push('}');
        }
        Node::Map(entries) => {
            out.push('{');
            for (at, (key, node)) in entries.iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                write(&Node::Text(Cow::Borrowed(key)), true, out);
                out.push_str("=>");
                write(node, true, out);
            }
            out.push('}');
        }
    }
}

/// Writes an array as a PostgreSQL array literal. Every string is quoted, so that the string `null`
/// is not read as NULL.
pub fn write_array(node: &Node<'_>, out: &mut String) {
    match node {
        Node::Text(text) => write_quoted(text, out),
        Node::List(nodes) => {
            out.push('{');
            for (at, node) in nodes.iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                write_array(node, out);
            }
            out.push('}');
        }
        Node::Null | Node::Map(_) => out.push_str("NULL"),
    }
}

impl From<Node<'_>> for Value {
    fn from(node: Node<'_>) -> Self {
        match node {
            Node::Null => Value::Null,
            Node::Text(text) => Value::String(text.into_owned()),
            Node::List(nodes) => nodes.into_iter().map(Value::from).collect(),
            Node::Map(entries) => entries
                .into_iter()
                .map(|(key, node)| (key.into_owned(), Value::from(node)))
                .collect(),
        }
    }
}

impl<'a> From<&'a Value> for Node<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Node::Null,
            Value::String(text) => Node::Text(text.into()),
            Value::Bool(_) | Value::Number(_) => Node::Text(value.to_string().into()),
            Value::Array(values) => Node::List(values.iter().map(Node::from).collect()),
            Value::Object(entries) => {
                let entries = entries.iter().map(|(k, v)| (k.into(), Node::from(v)));
                let mut entries: Vec<(Cow<'a, str>, Node<'a>)> = entries.collect();
                entries.sort_by(|a, b| a.0.cmp(&b.0));
                Node::Map(entries)
            }
        }
    }
}

/// A parsed node and the remaining input, or `None` for a syntax error.
type Parsed<'a> = Option<(Node<'a>, &'a str)>;

fn list(text: &str, shape: Shape) -> Parsed<'_> {
    let mut nodes = Vec::new();
    let rest = for_each_item(text, |text| {
        let (node, rest) = element(text, shape)?;
        nodes.push(node);
        Some(rest)
    })?;
    Some((Node::List(nodes), rest))
}

/// Parses a map. Returns `None` if an entry is unquoted where Materialize would have quoted it in a
/// map, because the input must then be a list of strings.
fn map(text: &str) -> Parsed<'_> {
    let is_bare = |text: &str| !text.is_empty() && !text.contains(['=', '>', '{', '}', '"']);
    let mut entries = Vec::new();
    let rest = for_each_item(text, |text| {
        let (key, value) = split_key(text)?;
        let is_quoted = text.starts_with('"');
        (is_quoted || (is_bare(&key) && key != "NULL")).then_some(())?;
        let (node, rest) = element(value, Shape::Map)?;
        entries.push((key, node));
        let value = &value[..value.len() - rest.len()];
        (is_quoted || value.starts_with(['"', '{']) || is_bare(value)).then_some(rest)
    })?;
    Some((Node::Map(entries), rest))
}

fn element(text: &str, within: Shape) -> Parsed<'_> {
    if text.starts_with('{') {
        // Materialize sorts the keys of a map, so entries with unsorted keys must be strings in a
        // list.
        if within != Shape::Array
            && let Some((Node::Map(entries), rest)) = map(text)
            && !entries.is_empty()
            && entries.is_sorted_by(|a, b| a.0 < b.0)
        {
            return Some((Node::Map(entries), rest));
        }
        return list(text, within);
    }
    let (value, rest) = token(text, b'}')?;
    match (text.starts_with('"'), &*value) {
        (false, "NULL") => Some((Node::Null, rest)),
        (false, bare) if bare.contains(['{', '"']) => None,
        _ => Some((Node::Text(value), rest)),
    }
}

fn write_quoted(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        if matches!(character, '"' | '\\') {
            out.push('\\');
        }
        out.push(character);
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates short strings of the characters and words that are special in the text form.
    fn texts() -> impl Strategy<Value = String> {
        prop_oneof![
            "[a=>{}, \"\\\\é]{0,4}",
            Just("NULL".to_owned()),
            Just("a=>1".to_owned())
        ]
    }

    fn nodes() -> impl Strategy<Value = Node<'static>> {
        let text = texts().prop_map(|text| Node::Text(text.into()));
        prop_oneof![Just(Node::Null), text].prop_recursive(3, 16, 4, |node| {
            let map = prop::collection::btree_map(texts(), node.clone(), 0..4);
            let entries = |map: std::collections::BTreeMap<String, Node<'static>>| {
                Node::Map(
                    map.into_iter()
                        .map(|(key, node)| (key.into(), node))
                        .collect(),
                )
            };
            let list = prop::collection::vec(node, 0..4).prop_map(Node::List);
            prop_oneof![list, map.prop_map(entries)]
        })
    }

    proptest! {
        #[test]
        fn every_list_and_map_has_the_same_text_after_it_was_json(node in nodes()) {
            let shape = match &node {
                Node::List(_) => Shape::List,
                Node::Map(_) => Shape::Map,
                _ => return Ok(()),
            };
            let mut text = String::new();
            write(&node, false, &mut text);
            json(&text, shape);
        }
    }

    fn json(text: &str, shape: Shape) -> String {
        let node = parse(text, shape).unwrap_or_else(|| panic!("{text} was not read"));
        let json = Value::from(node);
        let mut again = String::new();
        write(&Node::from(&json), false, &mut again);
        assert_eq!(again, text, "{json}");
        json.to_string()
    }

    #[test]
    fn lists_and_maps_survive_as_json() {
        for (text, expected) in [
            ("{}", "[]"),
            ("{1,NULL,3}", r#"["1",null,"3"]"#),
            ("{{a,b},{NULL}}", r#"[["a","b"],[null]]"#),
            (r#"{"",null,"NULL","a b"}"#, r#"["","null","NULL","a b"]"#),
            (r#"{"a\"b\\c","é{"}"#, r#"["a\"b\\c","é{"]"#),
            ("{{a=>1,b=>NULL},{}}", r#"[{"a":"1","b":null},[]]"#),
        ] {
            assert_eq!(json(text, Shape::List), expected);
        }
        for (text, expected) in [
            (r#"{a=>1,"b c"=>NULL}"#, r#"{"a":"1","b c":null}"#),
            (
                r#"{a=>{1,2},b=>{c=>"="}}"#,
                r#"{"a":["1","2"],"b":{"c":"="}}"#,
            ),
        ] {
            assert_eq!(json(text, Shape::Map), expected);
        }
    }

    #[test]
    fn texts_that_look_like_a_map_stay_texts_where_a_map_would_have_another_text() {
        for text in [
            "{{b=>1,a=>2}}",
            "{{a=>1,a=>1}}",
            "{{a=>b=>c}}",
            "{{a=b=>c}}",
            "{{a=>}}",
            "{{a=>1,b}}",
            "{{NULL=>1}}",
            "{a=>1}",
        ] {
            json(text, Shape::List);
        }
    }

    #[test]
    fn malformed_input_is_refused() {
        for text in [
            "",
            "a",
            "{",
            "{a",
            "{a}}",
            "{\"a}",
            "{a}x",
            "{a{b}}",
            "[0:0]={a}",
            "{[0:0]={a}}",
            "{\"b\"=>1,a}",
        ] {
            assert_eq!(parse(text, Shape::List), None, "{text}");
        }
        assert_eq!(parse("{a}", Shape::Map), None);
    }
}
