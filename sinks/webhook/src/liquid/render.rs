//! Evaluates a parsed template within limits.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use mz_sink_guest::Clock;

use super::expression::{Operand, Operator, Pipeline, Term, written};
use super::parse::Loop;
use super::time::compare_spelled_times;
use super::{Meaning, Node, Object, Result, Value, deeper};

/// Roughly how many bytes one render may allocate.
const MAX_BYTES: usize = 64 << 20;

/// Counting steps instead of time gives a row the same outcome on a busy machine.
const MAX_STEPS: usize = 2_000_000;

pub(super) const TOO_LARGE: &str = "it needs more than 64 MiB";

pub(super) const TOO_LONG: &str =
    "it takes more than two million steps, as a loop over a long list can";

const NOT_A_TIME: &str =
    "a time is compared with a value that is not such a time, so cast that value in the view";

/// Literal texts, and the values between them, which are not escaped yet.
#[derive(Default)]
pub(crate) struct Rendered {
    /// All literal texts, one after another.
    literals: String,
    /// The values, each with its offset in `literals`.
    values: Vec<(usize, Value)>,
}

impl Rendered {
    /// Returns each value with the text before it, and then the final text without a value.
    pub fn parts(&self) -> impl Iterator<Item = (&str, Option<&Value>)> {
        let mut start = 0;
        (0..=self.values.len()).map(move |index| {
            let value = self.values.get(index);
            let end = value.map_or(self.literals.len(), |(offset, _)| *offset);
            let text = &self.literals[std::mem::replace(&mut start, end)..end];
            (text, value.map(|(_, value)| value))
        })
    }
}

pub(crate) fn render(
    nodes: &[Node],
    globals: &Object,
    clock: &dyn Clock,
    is_typed: bool,
) -> Result<Rendered> {
    let mut context = Context::new(globals, clock, is_typed);
    // This is enough room unless the template has tags.
    let literal_bytes = nodes.iter().map(|node| match node {
        Node::Text(text) => text.len(),
        _ => 0,
    });
    context.output.literals.reserve(literal_bytes.sum());
    context.output.values.reserve(nodes.len());
    context.block(nodes)?;
    Ok(context.output)
}

pub(super) struct Context<'a> {
    globals: &'a Object,
    pub clock: &'a dyn Clock,
    /// Whether rows have typed values.
    pub is_typed: bool,
    assigned: BTreeMap<String, Value>,
    /// The variables of loops, innermost last.
    locals: Vec<Object>,
    loop_ends: BTreeMap<String, usize>,
    bytes: usize,
    steps: usize,
    output: Rendered,
}

#[derive(PartialEq)]
enum Flow {
    Next,
    Break,
    Continue,
}

impl<'a> Context<'a> {
    pub fn new(globals: &'a Object, clock: &'a dyn Clock, is_typed: bool) -> Self {
        Self {
            globals,
            clock,
            is_typed,
            assigned: BTreeMap::new(),
            locals: Vec::new(),
            loop_ends: BTreeMap::new(),
            bytes: 0,
            steps: 0,
            output: Rendered::default(),
        }
    }

    /// Fails if allocating `bytes` more would exceed the limit.
    pub fn check_space(&self, bytes: usize) -> Result<()> {
        if bytes > MAX_BYTES - self.bytes {
            return Err(TOO_LARGE.into());
        }
        Ok(())
    }

    pub fn allocate(&mut self, bytes: usize) -> Result<()> {
        self.check_space(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    fn step(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps > MAX_STEPS {
            return Err(TOO_LONG.into());
        }
        Ok(())
    }

    pub fn with<T>(
        &mut self,
        locals: Object,
        run: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.step(1)?;
        deeper(self.locals.len())?;
        self.locals.push(locals);
        let result = run(self);
        self.locals.pop();
        result
    }

    fn block(&mut self, nodes: &[Node]) -> Result<Flow> {
        for node in nodes {
            self.step(1)?;
            match self.node(node)? {
                Flow::Next => {}
                flow => return Ok(flow),
            }
        }
        Ok(Flow::Next)
    }

    fn node(&mut self, node: &Node) -> Result<Flow> {
        match node {
            Node::Text(text) => {
                self.allocate(text.len())?;
                self.output.literals.push_str(text);
            }
            Node::Output(pipeline) => {
                let value = self.pipeline(pipeline, false)?;
                self.allocate(size_of::<(String, Value)>() + value.weight(0)?)?;
                let offset = self.output.literals.len();
                self.output.values.push((offset, value));
            }
            Node::Assign(name, pipeline) => {
                let value = self.pipeline(pipeline, true)?;
                self.assigned.insert(name.clone(), value);
            }
            Node::If(branches, otherwise) => {
                for (condition, truth, body) in branches {
                    if self.pipeline(condition, true)?.is_truthy() == *truth {
                        return self.block(body);
                    }
                }
                return self.block(otherwise);
            }
            Node::Case(subject, branches, otherwise) => {
                let subject = self.pipeline(subject, true)?;
                let mut flow = None;
                for (values, body) in branches {
                    let values = self.operands(values, true)?.into_iter();
                    let mut values =
                        values.map(|value| self.beside(&subject, Operator::Equal, value));
                    let matches = values.any(|value| subject.equals(&value));
                    if matches && matches!(flow, None | Some(Flow::Next)) {
                        flow = Some(self.block(body)?);
                    }
                }
                return flow.map_or_else(|| self.block(otherwise), Ok);
            }
            Node::For(tag) => return self.for_loop(tag),
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    fn for_loop(&mut self, tag: &Loop) -> Result<Flow> {
        let items = self.operand(&tag.collection, false)?.entries();
        let resume = self.loop_ends.get(&tag.name).copied().unwrap_or(0);
        let mut modifier = |operand: &Option<Operand>, default: f64| {
            let Some(operand) = operand else {
                return Ok(default);
            };
            let locals = Object::new([("continue", resume.into())]);
            let value = self.with(locals, |context| context.operand(operand, false));
            value.map(|value| value.operand())
        };
        let offset = modifier(&tag.offset, 0.0)?;
        let end = ((offset + modifier(&tag.limit, f64::INFINITY)?) as usize).min(items.len());
        let items = items.get(offset as usize..end).unwrap_or_default();
        self.loop_ends.insert(tag.name.clone(), end);
        if items.is_empty() {
            return self.block(&tag.otherwise);
        }
        let parent = self.locals.last().and_then(|locals| locals.get("forloop"));
        let parent = parent.cloned().unwrap_or(Value::Null);
        for index in 0..items.len() {
            let remaining = items.len() - index - 1;
            let forloop = Value::object([
                ("index", (index + 1).into()),
                ("index0", index.into()),
                ("rindex", (remaining + 1).into()),
                ("rindex0", remaining.into()),
                ("first", Value::Bool(index == 0)),
                ("last", Value::Bool(remaining == 0)),
                ("length", items.len().into()),
                ("name", tag.name.as_str().into()),
                ("parentloop", parent.clone()),
            ]);
            let item = items[if tag.reversed { remaining } else { index }].clone();
            let locals = Object::new([(tag.variable.as_str(), item), ("forloop", forloop)]);
            if self.with(locals, |context| context.block(&tag.body))? == Flow::Break {
                break;
            }
        }
        Ok(Flow::Next)
    }

    /// With `lenient`, an undefined variable is null instead of an error.
    pub fn pipeline(&mut self, pipeline: &Pipeline, lenient: bool) -> Result<Value> {
        let mut value = self.expression(&pipeline.terms, lenient || pipeline.has_default)?;
        for (filter, arguments) in &pipeline.filters {
            let arguments = self.operands(arguments, false)?;
            value = filter.apply(&value, &arguments, self)?;
            self.allocate(value.weight(0)?)?;
        }
        Ok(value)
    }

    fn expression(&mut self, terms: &[Term], lenient: bool) -> Result<Value> {
        if let [Term::Operand(operand)] = terms {
            return self.operand(operand, lenient);
        }
        let mut stack: Vec<Value> = Vec::new();
        for term in terms {
            let value = match term {
                Term::Operand(operand) => self.operand(operand, lenient)?,
                Term::Operator(operator) => Value::Bool(self.apply(*operator, &mut stack)?),
            };
            stack.push(value);
        }
        Ok(stack.into_iter().next().unwrap_or_default())
    }

    fn operands(&mut self, operands: &[Operand], lenient: bool) -> Result<Vec<Value>> {
        operands
            .iter()
            .map(|operand| self.operand(operand, lenient))
            .collect()
    }

    pub fn operand(&mut self, operand: &Operand, lenient: bool) -> Result<Value> {
        match operand {
            Operand::Literal(value) => Ok(value.clone()),
            Operand::Named(name, value) => Ok(Value::from_iter([
                name.clone(),
                self.operand(value, false)?,
            ])),
            Operand::Range(bounds) => {
                let low = self.operand(&bounds[0], false)?.number().trunc();
                let high = self.operand(&bounds[1], false)?.number().trunc();
                let count = (high - low + 1.0) as usize;
                self.allocate(count)?;
                self.step(count)?;
                Ok((0..count)
                    .map(|index| Value::Number(low + index as f64))
                    .collect())
            }
            Operand::Path(base, path) => {
                if base.is_none()
                    && let Some(value) = self.find_static(path)
                {
                    return Ok(value);
                }
                let keys = self.operands(path, false)?;
                let mut value = base
                    .as_ref()
                    .map(|base| self.operand(base, lenient))
                    .transpose()?;
                for (index, key) in keys.iter().enumerate() {
                    value = match value.map_or_else(
                        || self.variable(&key.text()).cloned().unwrap_or_default(),
                        |value| value.property(key),
                    ) {
                        Value::Undefined if lenient => return Ok(Value::Null),
                        Value::Undefined => {
                            return Err(format!(
                                "undefined variable: {}",
                                written(&path[..=index])
                            ));
                        }
                        found => Some(found),
                    };
                }
                Ok(value.unwrap_or_default())
            }
        }
    }

    /// Follows a path of names through objects, such as `row.id`, without copying anything on the way.
    /// Returns `None` if the path has any other form, or leads to no value.
    fn find_static(&self, path: &[Operand]) -> Option<Value> {
        let mut found: Option<&Value> = None;
        for key in path {
            let Operand::Literal(Value::String(name, _)) = key else {
                return None;
            };
            found = Some(match found {
                None => self.variable(name)?,
                Some(Value::Object(object)) => object.get(name)?,
                Some(_) => return None,
            });
        }
        found
            .filter(|value| !matches!(value, Value::Undefined))
            .cloned()
    }

    fn variable(&self, name: &str) -> Option<&Value> {
        let local = self.locals.iter().rev().find_map(|locals| locals.get(name));
        local
            .or_else(|| self.assigned.get(name))
            .or_else(|| self.globals.get(name))
    }

    /// Returns what `value` stands for in a comparison with `other`. In an order, or beside a timestamp,
    /// `'now'` is the event's own time, so that a repeated event has the same result.
    fn beside(&self, other: &Value, operator: Operator, value: Value) -> Value {
        if matches!(value, Value::String(_, Meaning::Now))
            && (operator.is_order() || other.is_instant())
            && let Some(event_time) = self.globals.get("timestamp")
        {
            return value.resolve_now(event_time);
        }
        value
    }

    /// Applies `operator` to the values that it takes from the top of `stack`.
    pub fn apply(&self, operator: Operator, stack: &mut Vec<Value>) -> Result<bool> {
        let right = stack.pop().unwrap_or_default();
        if operator == Operator::Not {
            return Ok(!right.is_truthy());
        }
        let left = self.beside(&right, operator, stack.pop().unwrap_or_default());
        let right = self.beside(&left, operator, right);
        let is_absent = |value: &Value| value.is_nil() || matches!(value, Value::Placeholder);
        let compare = || compare_spelled_times(&left, &right).or_else(|| left.compare(&right));
        let order = |is_wanted: fn(Ordering) -> bool| match compare() {
            Some(ordering) => Ok(is_wanted(ordering)),
            None if is_absent(&left) || is_absent(&right) => Ok(false),
            None if left.time_kind().or(right.time_kind()).is_some() => Err(NOT_A_TIME.to_owned()),
            None => Ok(false),
        };
        Ok(match operator {
            Operator::Equal => left.equals(&right),
            Operator::NotEqual => !left.equals(&right),
            Operator::AtLeast => order(Ordering::is_ge)?,
            Operator::AtMost => order(Ordering::is_le)?,
            Operator::Greater => order(Ordering::is_gt)?,
            Operator::Less => order(Ordering::is_lt)?,
            Operator::Contains => contains(&left, &right),
            Operator::And => left.is_truthy() && right.is_truthy(),
            Operator::Or | Operator::Not => left.is_truthy() || right.is_truthy(),
        })
    }
}

fn contains(whole: &Value, part: &Value) -> bool {
    match whole {
        Value::Array(items) => items.iter().any(|item| item.equals(part)),
        Value::String(text, _) | Value::Quoted(text) => {
            !part.is_nil() && text.contains(&*part.joined(","))
        }
        _ => false,
    }
}
