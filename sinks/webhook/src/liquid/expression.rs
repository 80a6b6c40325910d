//! Parses what stands inside of `{{ }}` and `{% %}`.

use super::filters::{self, Filter};
use super::{Meaning, Result, Value, deeper, is_space};

pub(crate) enum Operand {
    Literal(Value),
    Range(Box<[Operand; 2]>),
    /// Properties of a value. Without one, the first property names a variable.
    Path(Option<Box<Operand>>, Vec<Operand>),
    /// The filter argument `name: value`.
    Named(Value, Box<Operand>),
}

impl Operand {
    /// Returns the name, if this is a literal string, as the parts of `row.id` are.
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Literal(Value::String(name, _)) => Some(name),
            _ => None,
        }
    }

    /// Returns the variable and its properties, if this reads a variable.
    pub(super) fn variable(&self) -> Option<(&str, &[Operand])> {
        let Self::Path(None, path) = self else {
            return None;
        };
        let (variable, properties) = path.split_first()?;
        Some((variable.name()?, properties))
    }
}

/// Spells a path as the template does, without the values of computed properties.
pub(super) fn written(path: &[Operand]) -> String {
    let names = path.iter().map(|key| match key {
        Operand::Literal(name) => name.text(),
        _ => "[…]".into(),
    });
    Vec::from_iter(names).join(".")
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    AtLeast,
    AtMost,
    Greater,
    Less,
    Contains,
    Not,
    And,
    Or,
}

impl Operator {
    pub fn is_logical(self) -> bool {
        matches!(self, Self::Not | Self::And | Self::Or)
    }

    pub fn is_order(self) -> bool {
        matches!(
            self,
            Self::AtLeast | Self::AtMost | Self::Greater | Self::Less
        )
    }

    pub fn is_equality(self) -> bool {
        matches!(self, Self::Equal | Self::NotEqual)
    }
}

/// The operators with their precedence. Those of equal precedence associate to the right.
const OPERATORS: [(&str, Operator, u8); 10] = [
    ("==", Operator::Equal, 2),
    ("!=", Operator::NotEqual, 2),
    (">=", Operator::AtLeast, 2),
    ("<=", Operator::AtMost, 2),
    (">", Operator::Greater, 2),
    ("<", Operator::Less, 2),
    ("contains", Operator::Contains, 2),
    ("not", Operator::Not, 1),
    ("and", Operator::And, 0),
    ("or", Operator::Or, 0),
];

pub(super) enum Term {
    Operand(Operand),
    Operator(Operator),
}

/// An expression in postfix order, and the filters that its value passes.
pub(crate) struct Pipeline {
    pub(super) terms: Vec<Term>,
    pub(super) filters: Vec<(Filter, Vec<Operand>)>,
    /// An undefined variable is no error if the first filter is `default`.
    pub(super) has_default: bool,
}

/// The text that is still to be parsed.
pub(super) struct Cursor<'a>(pub &'a str);

fn is_word(character: char) -> bool {
    match character {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-' | '?' => true,
        '\0'..='\x7f' | '“' | '”' => false,
        _ => !is_space(character),
    }
}

impl<'a> Cursor<'a> {
    pub fn rest(&mut self) -> &'a str {
        self.0 = self.0.trim_start_matches(is_space);
        self.0
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken
    }

    /// Consumes a symbol or a whole word, if it comes next.
    pub fn eat(&mut self, token: &str) -> bool {
        let rest = self.rest().strip_prefix(token);
        let rest = rest.filter(|rest| !(token.ends_with(is_word) && rest.starts_with(is_word)));
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    pub fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) {
            return Ok(());
        }
        Err(format!(
            "expected {token:?} before {:?}",
            super::snippet(self.0)
        ))
    }

    pub fn word(&mut self) -> &'a str {
        let rest = self.rest();
        self.take(rest.find(|c| !is_word(c)).unwrap_or(rest.len()))
    }

    pub fn pipeline(&mut self) -> Result<Pipeline> {
        let mut pipeline = Pipeline {
            terms: self.terms()?,
            filters: Vec::new(),
            has_default: false,
        };
        while !self.rest().is_empty() && !self.0.starts_with([')', ',']) {
            self.expect("|")?;
            if self.rest().is_empty() {
                break;
            }
            let name = self.word();
            let filter = filters::find(name).ok_or_else(|| format!("undefined filter: {name}"))?;
            pipeline.has_default |= pipeline.filters.is_empty() && name == "default";
            pipeline.filters.push((filter, self.arguments()?));
        }
        Ok(pipeline)
    }

    fn terms(&mut self) -> Result<Vec<Term>> {
        let mut terms = Vec::new();
        let mut pending: Vec<(Operator, u8)> = Vec::new();
        loop {
            if let Some(&(_, operator, rank)) = OPERATORS.iter().find(|(text, ..)| self.eat(text)) {
                while let Some((tighter, _)) = pending.pop_if(|(_, other)| *other > rank) {
                    terms.push(Term::Operator(tighter));
                }
                pending.push((operator, rank));
            } else if let Some(operand) = self.operand(0)? {
                terms.push(Term::Operand(operand));
            } else if terms.is_empty() {
                return Err(format!(
                    "expected a value before {:?}",
                    super::snippet(self.0)
                ));
            } else {
                terms.extend(
                    pending
                        .iter()
                        .rev()
                        .map(|&(operator, _)| Term::Operator(operator)),
                );
                return Ok(terms);
            }
        }
    }

    fn arguments(&mut self) -> Result<Vec<Operand>> {
        let mut arguments = Vec::new();
        let mut separator = ":";
        while self.eat(separator) {
            separator = ",";
            let name = Cursor(self.0).word();
            let Some(operand) = self.operand(0)? else {
                continue;
            };
            arguments.push(if self.eat(":") {
                Operand::Named(name.into(), self.required(0)?.into())
            } else {
                operand
            });
        }
        Ok(arguments)
    }

    pub fn required(&mut self, depth: usize) -> Result<Operand> {
        self.operand(depth)?
            .ok_or_else(|| format!("expected a value before {:?}", super::snippet(self.0)))
    }

    pub fn operand(&mut self, depth: usize) -> Result<Option<Operand>> {
        let depth = deeper(depth)?;
        let mut base = self.literal().map(Operand::Literal);
        if base.is_none() && self.eat("(") {
            let low = self.required(depth)?;
            self.expect("..")?;
            base = Some(Operand::Range([low, self.required(depth)?].into()));
            self.expect(")")?;
        }
        let mut path = Vec::new();
        loop {
            if self.0.starts_with('[') {
                self.take(1);
                path.push(self.required(depth)?);
                self.expect("]")?;
                continue;
            }
            if self.0.starts_with('.') && !self.0.starts_with("..") {
                self.take(1);
            } else if base.is_some() || !path.is_empty() {
                break;
            }
            match self.word() {
                "" => break,
                name => path.push(Operand::Literal(name.into())),
            }
        }
        Ok(if path.is_empty() {
            base
        } else {
            Some(Operand::Path(base.map(Box::new), path))
        })
    }

    fn literal(&mut self) -> Option<Value> {
        let keywords = [
            ("true", Value::Bool(true)),
            ("false", Value::Bool(false)),
            ("nil", Value::Nil),
            ("null", Value::Nil),
            ("empty", Value::Empty),
            ("blank", Value::Blank),
        ];
        let keyword = keywords.into_iter().find(|(word, _)| self.eat(word));
        keyword
            .map(|(_, value)| value)
            .or_else(|| self.string())
            .or_else(|| self.number())
    }

    fn number(&mut self) -> Option<Value> {
        let is_digit = |c: char| c.is_ascii_digit();
        let unsigned = self.0.strip_prefix(['+', '-']).unwrap_or(self.0);
        let mut rest = unsigned
            .strip_prefix(is_digit)?
            .trim_start_matches(is_digit);
        if rest.starts_with('.') && !rest.starts_with("..") {
            rest = rest[1..].trim_start_matches(is_digit);
        }
        if rest.starts_with(is_word) {
            return None;
        }
        Some(
            match Value::number_of(self.take(self.0.len() - rest.len()))? {
                Value::Number(number) => Value::Plain(number),
                exact => exact,
            },
        )
    }

    /// A string in quotes, with JavaScript's escapes.
    pub fn string(&mut self) -> Option<Value> {
        let quote = self.0.chars().next().filter(|c| matches!(c, '"' | '\''))?;
        self.take(1);
        let mut units = Vec::new();
        while let Some(mut character) = self.character().filter(|&c| c != quote) {
            if character == '\\' {
                if self.0.starts_with(|c: char| c.is_digit(8)) {
                    units.push(self.code_unit(8, 3));
                    continue;
                }
                character = match self.character()? {
                    'b' => '\x08',
                    'f' => '\x0c',
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'v' => '\x0b',
                    'u' => {
                        units.push(self.code_unit(16, 4));
                        continue;
                    }
                    other => other,
                };
            }
            units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
        }
        let text = String::from_utf16_lossy(&units);
        let meaning = match &*text {
            "now" | "today" => Meaning::Now,
            _ => Meaning::Text,
        };
        Some(Value::String(text.into(), meaning))
    }

    pub fn character(&mut self) -> Option<char> {
        let character = self.0.chars().next()?;
        self.take(character.len_utf8());
        Some(character)
    }

    fn code_unit(&mut self, radix: u32, max_digits: usize) -> u16 {
        let digits = self
            .0
            .chars()
            .take(max_digits)
            .take_while(|c| c.is_digit(radix));
        u16::from_str_radix(self.take(digits.count()), radix).unwrap_or(0)
    }
}
