//! Finds the comparisons that have the same result for every row, because their types cannot match.

use std::collections::BTreeSet;

use mz_sink_guest::Clock;

use super::expression::{Operand, Operator, Pipeline, Term, written};
use super::render::Context;
use super::{Meaning, Node, Object, Value};

const KINDS: [&str; 5] = ["insert", "update", "delete", "snapshot", "unknown"];

/// Integers with more digits can be strings in an event.
const MAX_NUMBER_DIGITS: usize = 15;

/// Why a condition or a template is refused.
pub(crate) enum Problem {
    /// A condition reads this variable, which does not exist.
    Undefined(String),
    /// A comparison can never match. Has the reason and the remedy.
    Mismatch(String, String),
}

/// Checks the conditions in `nodes`. `examples` has the variables of each view, with a value of the right
/// type in every column. A comparison passes if it can match in one view, or if none has its column.
pub(crate) fn check_comparisons(
    nodes: &[Node],
    examples: &[Object],
    clock: &dyn Clock,
) -> Result<(), Problem> {
    let mut all = Vec::new();
    for node in nodes {
        node.visit(&mut |node| all.push(node));
    }
    let mut checker = Checker::new(examples, clock);
    for node in &all {
        match node {
            Node::Assign(name, _) => checker.locals.extend([name.as_str()]),
            Node::For(tag) => checker.locals.extend([tag.variable.as_str(), "forloop"]),
            _ => {}
        }
    }
    all.into_iter().try_for_each(|node| checker.node(node))
}

pub(super) struct Checker<'a> {
    examples: &'a [Object],
    clock: &'a dyn Clock,
    /// The variables that the template defines, whose types are unknown.
    locals: BTreeSet<&'a str>,
}

impl<'a> Checker<'a> {
    pub fn new(examples: &'a [Object], clock: &'a dyn Clock) -> Self {
        Self {
            examples,
            clock,
            locals: BTreeSet::new(),
        }
    }

    fn node(&self, node: &Node) -> Result<(), Problem> {
        match node {
            Node::Output(pipeline) | Node::Assign(_, pipeline) => self.comparisons(pipeline),
            Node::If(branches, _) => branches.iter().try_for_each(|(condition, ..)| {
                self.variables(condition)?;
                self.comparisons(condition)
            }),
            Node::Case(subject, branches, _) => {
                self.variables(subject)?;
                let ([Term::Operand(subject)], []) = (&subject.terms[..], &subject.filters[..])
                else {
                    return Ok(());
                };
                let mut values = branches.iter().flat_map(|(values, _)| values);
                values.try_for_each(|value| self.comparison(subject, Operator::Equal, value))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a variable that does not exist, which a condition would take for null.
    fn variables(&self, condition: &Pipeline) -> Result<(), Problem> {
        for term in &condition.terms {
            if let Term::Operand(operand) = term
                && let Some((name, _)) = operand.variable()
                && !self.locals.contains(name)
                && self
                    .examples
                    .iter()
                    .all(|example| example.get(name).is_none())
            {
                return Err(Problem::Undefined(format!("undefined variable: {name}")));
            }
        }
        Ok(())
    }

    pub fn comparisons(&self, pipeline: &Pipeline) -> Result<(), Problem> {
        pipeline.terms.windows(3).try_for_each(|terms| match terms {
            [
                Term::Operand(left),
                Term::Operand(right),
                Term::Operator(operator),
            ] if !operator.is_logical() => self.comparison(left, *operator, right),
            _ => Ok(()),
        })
    }

    fn comparison(
        &self,
        left: &Operand,
        operator: Operator,
        right: &Operand,
    ) -> Result<(), Problem> {
        let mut mismatch = None;
        for example in self.examples {
            let Some((left, right)) = self.side(left, example).zip(self.side(right, example))
            else {
                continue;
            };
            let found = match (&left.name, &right.name) {
                (None, None) => None,
                _ if operator == Operator::Contains => containment_mismatch(&left, &right),
                (Some(_), _) => mismatch_of(&left, operator, &right),
                (None, Some(_)) => mismatch_of(&right, operator, &left),
            };
            if found.is_none() {
                return Ok(());
            }
            mismatch = mismatch.or(found);
        }
        mismatch.map_or(Ok(()), Err)
    }

    /// Returns `None` if the operand's type is unknown.
    fn side(&self, operand: &Operand, example: &Object) -> Option<Side> {
        let name = match operand {
            Operand::Literal(_) => None,
            Operand::Path(None, path) if !self.locals.contains(operand.variable()?.0) => {
                Some(written(path))
            }
            _ => return None,
        };
        let mut context = Context::new(example, self.clock, false);
        // The size of a list in the text form would be that of its text.
        if let Some(("row" | "before" | "after", [column, size])) = operand.variable()
            && size.name() == Some("size")
            && let value @ Value::String(_, Meaning::ListAsText) =
                example.get("row")?.field(column.name()?)
        {
            return Some(Side { name, value });
        }
        let value = context.operand(operand, false).ok()?;
        Some(Side { name, value })
    }
}

/// One side of a comparison: a literal, or a variable with an example of its values.
struct Side {
    /// The variable as it is written, or `None` for a literal.
    name: Option<String>,
    value: Value,
}

impl Side {
    fn literal_text(&self) -> Option<&str> {
        match (&self.name, &self.value) {
            (None, Value::String(text, _)) => Some(text),
            _ => None,
        }
    }

    /// Describes the side for an error.
    fn description(&self) -> String {
        let kind = match &self.value {
            Value::Bool(_) => "boolean",
            Value::String(_, Meaning::Instant) => "date or timestamp",
            Value::String(_, Meaning::TimeOfDay) => "time of day",
            Value::String(_, Meaning::Interval) => "interval",
            Value::String(..) => "string",
            Value::Array(_) => "list",
            Value::Object(_) => "object",
            Value::Placeholder => "nested value",
            Value::Nil => return "null".into(),
            Value::Empty => return "`empty`".into(),
            Value::Blank => return "`blank`".into(),
            _ => "number",
        };
        match &self.name {
            Some(name) => format!("the {kind} `{name}`"),
            None => format!("the {kind} {}", self.value.json("")),
        }
    }
}

fn list_as_text(name: &str) -> Problem {
    Problem::Mismatch(
        format!("`{name}` is a list in the text form, whose items cannot be told apart"),
        "set source.typed_values = true (an existing sink then needs `mz-wasm-sink resnapshot`), or \
         make the test a column of the view"
            .into(),
    )
}

fn is_uuid(text: &str) -> bool {
    let groups = text.split('-').map(str::len);
    groups.eq([8, 4, 4, 4, 12])
        && text
            .chars()
            .all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-'))
}

fn containment_mismatch(whole: &Side, part: &Side) -> Option<Problem> {
    let name = whole.name.as_ref()?;
    match &whole.value {
        Value::Array(items) => {
            let item = Side {
                name: Some(name.clone()),
                value: items.first()?.clone(),
            };
            mismatch_of(&item, Operator::Contains, part)
        }
        Value::String(_, Meaning::ListAsText) => Some(list_as_text(name)),
        Value::Bool(_) | Value::Number(_) | Value::Plain(_) | Value::Object(_) => {
            let reason = format!("{} contains nothing", whole.description());
            let remedy = "use `contains` with a string or a list, and `==` otherwise";
            Some(Problem::Mismatch(reason, remedy.into()))
        }
        _ => None,
    }
}

fn mismatch_of(variable: &Side, operator: Operator, other: &Side) -> Option<Problem> {
    let name = variable.name.as_deref()?;
    let possible = match name {
        "op" => &["put", "delete"][..],
        "kind" => &KINDS,
        _ => &[],
    };
    if let Some(text) = other.literal_text()
        && operator.is_equality()
        && !(possible.is_empty() || possible.contains(&text))
    {
        let remedy = format!("use one of {}", possible.join(", "));
        return Some(Problem::Mismatch(
            format!("`{name}` never has {text:?}"),
            remedy,
        ));
    }
    let is_list = matches!(variable.value, Value::String(_, Meaning::ListAsText));
    if is_list && (name.ends_with(".size") || matches!(other.value, Value::Empty | Value::Blank)) {
        return Some(list_as_text(name.trim_end_matches(".size")));
    }
    if can_match(&variable.value, operator, other) {
        return None;
    }
    let reason = format!(
        "{} cannot be compared with {}",
        variable.description(),
        other.description()
    );
    let test = if operator == Operator::Contains {
        format!("{name} contains")
    } else {
        format!("{name} ==")
    };
    let remedy = match &variable.value {
        _ if other.name.is_some() => "give both the same type in the view".into(),
        _ if matches!(other.value, Value::Nil | Value::Empty | Value::Blank) => {
            format!("to test for null, write `{name} == nil`")
        }
        Value::Bool(_) => format!("write `{test} true` or `{test} false`"),
        Value::String(_, Meaning::Instant) => format!(
            "write `{name} < 'now'`, or a time such as '2026-01-31' or '2026-01-31T12:00:00+01:00'"
        ),
        Value::String(_, Meaning::TimeOfDay) => format!("write it as in `{name} < '17:30'`"),
        Value::String(_, Meaning::Interval) => {
            format!("write it as in `{name} > '3 hours'` or `{name} > '1 day 12:00:00'`")
        }
        Value::String(_, Meaning::Uuid) => {
            "write a UUID in lower case, with its four hyphens".into()
        }
        Value::String(..) if other.literal_text().is_some() => {
            "make it a timestamp in the view".into()
        }
        Value::String(..) => format!("add quotes, as in `{test} '{}'`", other.value.text()),
        Value::Array(_) => format!("use `contains` for a list, or `{name}.size` for its length"),
        Value::Object(_) => "compare one of its members".into(),
        _ => format!("remove the quotes, and write a number as in `{test} 5`"),
    };
    Some(Problem::Mismatch(reason, remedy))
}

/// Returns whether a variable that has values like `example` can be compared with `other`.
fn can_match(example: &Value, operator: Operator, other: &Side) -> bool {
    use Value::{Array, Blank, Bool, Empty, Nil, Null, Object, Placeholder, Quoted, String};
    let is_order = operator.is_order();
    let text = other.literal_text();
    let is_now = matches!(text, Some("now" | "today"));
    if let Some(kind) = example.time_kind().or(other.value.time_kind()) {
        let is_such_a_time =
            |value: &Value| matches!(value, Placeholder | Null) || value.time_kind() == Some(kind);
        return match text {
            Some(text) => kind.micros(text).is_some() || (is_now && kind == Meaning::Instant),
            None if matches!(other.value, Nil | Blank) => !is_order,
            None => is_such_a_time(example) && is_such_a_time(&other.value),
        };
    }
    match (example, &other.value) {
        (String(..), _) if is_order && is_now => false,
        (String(_, Meaning::Uuid), _) if let Some(text) = text => is_order || is_uuid(text),
        (_, Nil | Empty | Blank) if is_order => false,
        (Null | Placeholder, _) | (_, Null | Placeholder | Nil | Blank) => true,
        (String(..) | Array(_) | Object(_), Empty) => true,
        (Array(_), Array(_)) | (Object(_), Object(_)) => !is_order,
        (Array(_) | Object(_), _) | (_, Array(_) | Object(_) | Empty) => false,
        (String(..), String(..)) | (Bool(_), Bool(_)) => true,
        (Bool(_), String(..)) | (String(..), Bool(_)) => false,
        (Bool(_), _) | (_, Bool(_)) => is_order,
        // An order comparison reads a string as a number. A `numeric` also equals its string.
        (_, String(..)) if let Some(text) = text => {
            let is_special = matches!(text, "NaN" | "Infinity" | "-Infinity");
            let is_quoted = matches!(example, Quoted(_)) || text.len() > MAX_NUMBER_DIGITS;
            is_special || ((is_order || is_quoted) && other.value.decimal().is_some())
        }
        (String(..), number) | (number, String(..)) => is_order || matches!(number, Quoted(_)),
        _ => true,
    }
}
