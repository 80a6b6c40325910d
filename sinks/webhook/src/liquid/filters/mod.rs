//! The filters, by name.

mod array;
mod date;
mod encoding;
mod math;
mod string;

use std::borrow::Cow;

use super::render::Context;
use super::{Meaning, Result, Value, is_json};

#[derive(Clone, Copy)]
pub(super) enum Filter {
    Text(fn(&str, Arguments) -> String),
    /// A filter that sets or removes the encoding of a string.
    Code(fn(&str) -> Result<Value>),
    Math(math::Math),
    Array(fn(&[Value], Arguments) -> Value),
    General(fn(&Value, Arguments, &mut Context) -> Result<Value>),
    Query(array::Query),
}

impl Filter {
    pub fn apply(self, input: &Value, arguments: &[Value], context: &mut Context) -> Result<Value> {
        let args = Arguments(arguments);
        let result = match self {
            Self::Code(filter) => return filter(&input.text()),
            Self::Text(filter) => filter(&input.text(), args).into(),
            Self::Math(filter) => filter.apply(input, args),
            Self::Array(filter) => filter(input.items(), args),
            Self::General(filter) => filter(input, args, context)?,
            Self::Query(query) => query.apply(input, args, context)?,
        };
        // An edit of percent-encoded text, such as `replace: '+', '%20'`, leaves it encoded.
        let encoding = [input]
            .into_iter()
            .chain(arguments)
            .find_map(|value| match value {
                Value::String(_, meaning @ (Meaning::FormEncoded | Meaning::UriEncoded)) => {
                    Some(*meaning)
                }
                _ => None,
            });
        Ok(match (result, encoding) {
            (Value::String(text, Meaning::Text), Some(encoding)) => Value::String(text, encoding),
            (result, _) => result,
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Arguments<'a>(&'a [Value]);

impl<'a> Arguments<'a> {
    fn get(self, index: usize) -> Value {
        self.0.get(index).cloned().unwrap_or_default()
    }

    fn text(self, index: usize) -> Cow<'a, str> {
        self.text_or(index, "")
    }

    fn text_or(self, index: usize, default: &'a str) -> Cow<'a, str> {
        self.0.get(index).map_or(default.into(), Value::text)
    }

    fn number(self, index: usize) -> f64 {
        self.number_or(index, f64::NAN)
    }

    fn number_or(self, index: usize, default: f64) -> f64 {
        self.0.get(index).map_or(default, Value::operand)
    }
}

pub(super) fn find(name: &str) -> Option<Filter> {
    let families = [
        general,
        string::find,
        math::find,
        array::find,
        date::find,
        encoding::find,
    ];
    families.iter().find_map(|find| find(name))
}

fn general(name: &str) -> Option<Filter> {
    Some(Filter::General(match name {
        "default" => |input, args, _| {
            let allows_false = |arg: &Value| matches!(arg.items(), [name, value] if name.text() == "allow_false" && value.is_set());
            let is_kept = match input {
                Value::Bool(false) => args.0.iter().skip(1).any(allows_false),
                Value::Empty | Value::Blank => false,
                _ => input.is_truthy() && !input.equals(&Value::Empty),
            };
            Ok(if is_kept { input.clone() } else { args.get(0) })
        },
        "json" | "jsonify" | "inspect" => |input, args, _| {
            let indent = match args.get(0) {
                width if width.is_number() => " ".repeat((width.number() as usize).min(10)),
                Value::String(text, _) => text.chars().take(10).collect(),
                _ => String::new(),
            };
            Ok(match input {
                Value::Undefined => Value::Undefined,
                _ => Value::String(input.json(&indent).into(), Meaning::Json),
            })
        },
        "to_integer" => |input, _, _| {
            let exact = input.is_exact().then(|| input.decimal()).flatten();
            Ok(exact.map_or_else(|| Value::Number(input.number()), Value::from))
        },
        "as_json" => |input, _, context| match input.joined(",") {
            _ if matches!(input, Value::Null) => Ok(Value::Null),
            // On a typed value, `as_json` would turn the `jsonb` string "123" into a number.
            _ if matches!(input, Value::Placeholder) => {
                Err("a typed value is already JSON: remove as_json".into())
            }
            text if input.is_exact() && is_json(&text) => Ok(Value::Exact(text.into())),
            // Pass typed values through, because the examples that `open` renders may miss this
            // branch.
            text if context.is_typed
                && !(matches!(input, Value::String(_, _)) && is_json(&text)) =>
            {
                Ok(input.clone())
            }
            text if is_json(&text) => Ok(Value::Json(text.into())),
            _ => Err("the input of as_json is not JSON".into()),
        },
        "raw" => |input, _, _| match input {
            Value::Null => Ok(Value::Null),
            _ => Ok(Value::Raw(input.text().into())),
        },
        _ => return None,
    }))
}
