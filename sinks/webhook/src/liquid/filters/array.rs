//! Filters on arrays. Any other value counts as an array of one item, and nil as an empty one.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use super::Filter::{self, Array, General};
use super::{Arguments, Context, math};
use crate::liquid::expression::Cursor;
use crate::liquid::render::{TOO_LARGE, TOO_LONG};
use crate::liquid::{Object, Result, TOO_DEEP, Value};

pub(super) fn find(name: &str) -> Option<Filter> {
    Some(match name {
        "size" => General(|input, _, _| Ok(Value::Plain(input.field("size").operand()))),
        "first" => General(|input, _, _| Ok(end(input, false))),
        "last" => General(|input, _, _| Ok(end(input, true))),
        "slice" => General(|input, args, _| Ok(slice(input, args))),
        "join" => General(|input, args, context| {
            let separator = if args.get(0).is_nil() {
                " ".into()
            } else {
                args.text(0)
            };
            context.check_space(separator.len().saturating_mul(input.items().len()))?;
            Ok(join(input.items(), &separator).into())
        }),
        "array_to_sentence_string" => Array(|items, args| match items {
            [] => "".into(),
            [only] => only.clone(),
            [others @ .., last] => {
                let comma = if others.len() > 1 { "," } else { "" };
                format!(
                    "{}{comma} {} {}",
                    join(others, ", "),
                    args.text_or(0, "and"),
                    last.joined(",")
                )
                .into()
            }
        }),
        "reverse" => Array(|items, _| items.iter().rev().cloned().collect()),
        "sort" => Array(|items, args| sort(items, |item| select(item, args))),
        "sort_natural" => Array(|items, args| {
            sort(items, |item| match select(item, args) {
                key if key.is_nil() || key.is_exact() || key.time_kind().is_some() => key,
                key => key.joined(",").to_lowercase().into(),
            })
        }),
        "map" => Array(|items, args| items.iter().map(|item| select(item, args)).collect()),
        "sum" => Array(|items, args| math::sum(items.iter().map(|item| select(item, args)))),
        "compact" => Array(|items, args| {
            items
                .iter()
                .filter(|item| !select(item, args).is_nil())
                .cloned()
                .collect()
        }),
        "uniq" => Array(|items, args| {
            let mut seen = BTreeSet::new();
            items
                .iter()
                .filter(|item| seen.insert(select(item, args).identity()))
                .cloned()
                .collect()
        }),
        "concat" => Array(|items, args| items.iter().chain(args.get(0).items()).cloned().collect()),
        "push" => Array(|items, args| items.iter().cloned().chain([args.get(0)]).collect()),
        "unshift" => Array(|items, args| [args.get(0)].iter().chain(items).cloned().collect()),
        "pop" => Array(|items, _| Value::Array(items[..items.len().saturating_sub(1)].into())),
        "shift" => Array(|items, _| items.iter().skip(1).cloned().collect()),
        _ => Filter::Query(Query::find(name)?),
    })
}

fn join(items: &[Value], separator: &str) -> String {
    items
        .iter()
        .map(|item| item.joined(","))
        .collect::<Vec<_>>()
        .join(separator)
}

fn end(input: &Value, is_last: bool) -> Value {
    match input {
        Value::Array(_) => input.field(if is_last { "last" } else { "first" }),
        Value::String(text, _) | Value::Quoted(text) => {
            let character = if is_last {
                text.chars().next_back()
            } else {
                text.chars().next()
            };
            String::from_iter(character).into()
        }
        _ => "".into(),
    }
}

fn slice(input: &Value, args: Arguments) -> Value {
    let window = |size: usize| {
        let start = args.number_or(0, 0.0);
        let start = if start < 0.0 {
            start + size as f64
        } else {
            start
        };
        (
            start,
            if start < 0.0 {
                0.0
            } else {
                args.number_or(1, 1.0)
            },
        )
    };
    if input.is_nil() || matches!(input, Value::Array(_)) {
        let (start, length) = window(input.items().len());
        return input
            .items()
            .iter()
            .skip(start as usize)
            .take(length as usize)
            .cloned()
            .collect();
    }
    let text = input.text();
    let (start, length) = window(text.chars().count());
    String::from_iter(
        text.chars()
            .skip(start.ceil() as usize)
            .take(length.ceil() as usize),
    )
    .into()
}

/// The property that the first argument names, or else the item itself.
fn select(item: &Value, args: Arguments) -> Value {
    args.text(0)
        .split_terminator('.')
        .fold(item.clone(), |value, name| value.field(name))
}

fn sort(items: &[Value], key: impl Fn(&Value) -> Value) -> Value {
    let mut keyed: Vec<_> = items.iter().map(|item| (key(item), item)).collect();
    // Comparing some pairs as numbers and others as strings is no total order, and sorting may panic.
    let is_numeric = keyed.iter().any(|(key, _)| {
        key.is_number() || matches!(key, Value::Bool(_) | Value::Empty | Value::Blank)
    });
    let time_kind = keyed.iter().find_map(|(key, _)| key.time_kind());
    keyed.sort_by(|(a, _), (b, _)| {
        if a.is_nil() || b.is_nil() {
            a.is_nil().cmp(&b.is_nil())
        } else if is_numeric {
            let rounded = a.number().total_cmp(&b.number());
            rounded.then_with(|| a.exact_operand().cmp(&b.exact_operand()))
        } else if let Some(kind) = time_kind {
            kind.micros(&a.text()).cmp(&kind.micros(&b.text()))
        } else {
            a.compare(b).unwrap_or(Ordering::Equal)
        }
    });
    keyed.into_iter().map(|(_, item)| item.clone()).collect()
}

/// A filter that evaluates a property of each item, or an expression if its name ends in `_exp`.
#[derive(Clone, Copy)]
pub(in crate::liquid) struct Query {
    kind: QueryKind,
    has_expression: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum QueryKind {
    Where,
    Reject,
    GroupBy,
    Has,
    Find,
    FindIndex,
}

impl Query {
    fn find(name: &str) -> Option<Self> {
        let stem = name.strip_suffix("_exp");
        let kind = match stem.unwrap_or(name) {
            "where" => QueryKind::Where,
            "reject" => QueryKind::Reject,
            "group_by" => QueryKind::GroupBy,
            "has" => QueryKind::Has,
            "find" => QueryKind::Find,
            "find_index" => QueryKind::FindIndex,
            _ => return None,
        };
        Some(Self {
            kind,
            has_expression: stem.is_some(),
        })
    }

    pub(super) fn apply(
        self,
        input: &Value,
        args: Arguments,
        context: &mut Context,
    ) -> Result<Value> {
        let items = if self.kind == QueryKind::GroupBy {
            input.entries()
        } else {
            input.items().into()
        };
        let results = self.evaluate(&items, args, context)?;
        let first = results.iter().position(Value::is_set);
        let pairs = results.into_iter().zip(items.iter().cloned());
        Ok(match self.kind {
            QueryKind::Where | QueryKind::Reject => {
                let wanted = Value::Bool(self.kind == QueryKind::Where);
                pairs
                    .filter_map(|(result, item)| result.equals(&wanted).then_some(item))
                    .collect()
            }
            QueryKind::GroupBy => group(pairs),
            QueryKind::Has => Value::Bool(first.is_some()),
            QueryKind::Find => first.map(|index| items[index].clone()).unwrap_or_default(),
            QueryKind::FindIndex => first.map(Value::from).unwrap_or_default(),
        })
    }

    fn evaluate(
        self,
        items: &[Value],
        args: Arguments,
        context: &mut Context,
    ) -> Result<Vec<Value>> {
        let (variable, source) = match args.text(0) {
            variable if self.has_expression => (variable, args.text(1)),
            path if path.starts_with('[') => ("item".into(), format!("item{path}").into()),
            path => ("item".into(), format!("item.{path}").into()),
        };
        // The source can be a value of the row, which an error must not quote.
        let pipeline = Cursor(&source).pipeline();
        let pipeline = pipeline.map_err(|_| "a filter has an invalid property or expression")?;
        let evaluate = |item: &Value| {
            let locals = Object::new([(&*variable, item.clone())]);
            let value = context.with(locals, |context| context.pipeline(&pipeline, false));
            let value = value.map_err(|reason| match &*reason {
                TOO_DEEP | TOO_LARGE | TOO_LONG => reason,
                _ => "an item lacks the property that a filter reads, or has the wrong type".into(),
            })?;
            if self.has_expression || self.kind == QueryKind::GroupBy {
                context.allocate(value.weight(0)?)?;
                return Ok(value);
            }
            Ok(Value::Bool(
                args.0
                    .get(1)
                    .map_or(value.is_truthy(), |expected| value.equals(expected)),
            ))
        };
        items.iter().map(evaluate).collect()
    }
}

fn group(pairs: impl Iterator<Item = (Value, Value)>) -> Value {
    let mut indexes = BTreeMap::new();
    let mut groups = Vec::new();
    for (name, item) in pairs {
        let index = *indexes.entry(name.identity()).or_insert_with(|| {
            groups.push((name, Vec::new()));
            groups.len() - 1
        });
        groups[index].1.push(item);
    }
    let object =
        |(name, items)| Value::object([("name", name), ("items", Value::from_iter(items))]);
    groups.into_iter().map(object).collect()
}
