//! Parses a template into a tree of tags.

use super::expression::{Cursor, Operand, Pipeline};
use super::{Result, deeper, is_space};

pub(crate) enum Node {
    Text(String),
    Output(Pipeline),
    Assign(String, Pipeline),
    /// The first branch whose condition has the given truth, or else the last block.
    If(Vec<(Pipeline, bool, Vec<Node>)>, Vec<Node>),
    /// Every branch with a matching value, or else the last block.
    Case(Pipeline, Vec<(Vec<Operand>, Vec<Node>)>, Vec<Node>),
    For(Box<Loop>),
    Break,
    Continue,
}

impl Node {
    /// Visits this node and all nodes in it, in the order of the source.
    pub(super) fn visit<'a>(&'a self, visitor: &mut impl FnMut(&'a Self)) {
        visitor(self);
        let blocks: Vec<_> = match self {
            Self::If(branches, last) => branches
                .iter()
                .map(|(.., body)| body)
                .chain([last])
                .collect(),
            Self::Case(_, branches, last) => branches
                .iter()
                .map(|(_, body)| body)
                .chain([last])
                .collect(),
            Self::For(tag) => vec![&tag.body, &tag.otherwise],
            _ => Vec::new(),
        };
        for node in blocks.into_iter().flatten() {
            node.visit(visitor);
        }
    }
}

pub(crate) struct Loop {
    pub(super) variable: String,
    /// Identifies the loop for `offset: continue`.
    pub(super) name: String,
    pub(super) collection: Operand,
    pub(super) offset: Option<Operand>,
    pub(super) limit: Option<Operand>,
    pub(super) reversed: bool,
    pub(super) body: Vec<Node>,
    pub(super) otherwise: Vec<Node>,
}

pub(crate) fn parse(source: &str) -> Result<Vec<Node>> {
    let mut parser = Parser {
        rest: source,
        token_start: source,
    };
    parser
        .block(&[], 0)
        .map(|(nodes, ..)| nodes)
        .map_err(|error| {
            let before = &source[..source.len() - parser.token_start.len()];
            format!("{error}, in line {}", before.matches('\n').count() + 1)
        })
}

enum Token<'a> {
    Text(&'a str),
    Output(Cursor<'a>),
    Tag(&'a str, Cursor<'a>),
}

struct Parser<'a> {
    rest: &'a str,
    token_start: &'a str,
}

impl<'a> Parser<'a> {
    fn token(&mut self) -> Result<Option<Token<'a>>> {
        let source = self.rest;
        if source.is_empty() {
            return Ok(None);
        }
        self.token_start = source;
        let mut braces = source.match_indices('{').map(|(at, _)| at);
        let start = braces.find(|at| source[at + 1..].starts_with(['{', '%']));
        if start != Some(0) {
            let (text, rest) = source.split_at(start.unwrap_or(source.len()));
            self.rest = rest;
            let trims = rest.get(2..3) == Some("-");
            return Ok(Some(Token::Text(if trims {
                text.trim_end_matches(is_space)
            } else {
                text
            })));
        }
        let is_output = source.starts_with("{{");
        let inner = &source[2..];
        let (kind, end) = if is_output {
            ("output", output_end(inner))
        } else {
            ("tag", inner.find("%}"))
        };
        let end = end.ok_or_else(|| format!("{kind} \"{}\" not closed", super::snippet(source)))?;
        let content = &inner[..end];
        let after = &inner[end + 2..];
        self.rest = if content.ends_with('-') {
            after.trim_start_matches(is_space)
        } else {
            after
        };
        let content = content.strip_prefix('-').unwrap_or(content);
        let mut cursor = Cursor(content.strip_suffix('-').unwrap_or(content));
        if is_output {
            return Ok(Some(Token::Output(cursor)));
        }
        let name = if cursor.eat("#") { "#" } else { cursor.word() };
        if name != "raw" {
            return Ok(Some(Token::Tag(name, cursor)));
        }
        let is_end = |at: &usize| {
            matches!(
                Cursor(after[at + 2..].trim_start_matches('-')).word(),
                "endraw" | "endraw-"
            )
        };
        let end = after.match_indices("{%").map(|(at, _)| at).find(is_end);
        let (text, rest) = after.split_at(end.ok_or("{% endraw %} is missing")?);
        self.rest = rest;
        self.token()?;
        Ok(Some(Token::Text(text)))
    }

    /// Parses up to one of the tags `ends`, and also returns that tag and its arguments.
    fn block(&mut self, ends: &[&str], depth: usize) -> Result<(Vec<Node>, &'a str, Cursor<'a>)> {
        let depth = deeper(depth)?;
        let mut nodes = Vec::new();
        while let Some(token) = self.token()? {
            match token {
                Token::Text(text) => nodes.push(Node::Text(text.into())),
                Token::Output(mut cursor) => nodes.push(Node::Output(cursor.pipeline()?)),
                Token::Tag(name, cursor) if ends.contains(&name) => {
                    return Ok((nodes, name, cursor));
                }
                Token::Tag("#", _) => {}
                Token::Tag("comment", _) => self.comment()?,
                Token::Tag(name, cursor) => nodes.push(self.tag(name, cursor, depth)?),
            }
        }
        match ends.first() {
            Some(end) => Err(format!("{{% {end} %}} is missing")),
            None => Ok((nodes, "", Cursor(""))),
        }
    }

    fn comment(&mut self) -> Result<()> {
        let mut open = 1_usize;
        while open > 0 {
            match self.token()?.ok_or("{% endcomment %} is missing")? {
                Token::Tag("comment", _) => open += 1,
                Token::Tag("endcomment", _) => open -= 1,
                _ => {}
            }
        }
        Ok(())
    }

    fn tag(&mut self, name: &str, mut cursor: Cursor<'a>, depth: usize) -> Result<Node> {
        match name {
            "assign" => {
                let variable = cursor.word();
                cursor.expect("=")?;
                Ok(Node::Assign(variable.into(), cursor.pipeline()?))
            }
            "if" | "unless" => self.conditional(name, cursor, depth),
            "case" => self.case(cursor, depth),
            "for" => self.for_loop(cursor, depth),
            "break" => Ok(Node::Break),
            "continue" => Ok(Node::Continue),
            _ => Err(format!("tag {name:?} not found")),
        }
    }

    /// The `else` block, if `tag` starts one.
    fn otherwise(
        &mut self,
        tag: &str,
        mut cursor: Cursor<'a>,
        end: &str,
        depth: usize,
    ) -> Result<Vec<Node>> {
        // `else if` would silently lose its condition.
        if matches!(end, "endif" | "endfor") && !cursor.rest().is_empty() {
            return Err(format!(
                "unexpected {:?} after {tag}",
                super::snippet(cursor.0)
            ));
        }
        if tag == "else" {
            Ok(self.block(&[end], depth)?.0)
        } else {
            Ok(Vec::new())
        }
    }

    fn conditional(&mut self, name: &str, mut cursor: Cursor<'a>, depth: usize) -> Result<Node> {
        let end = format!("end{name}");
        let mut branches = Vec::new();
        let mut tag = name;
        while tag == name || tag == "elsif" {
            let condition = cursor.pipeline()?;
            let truth = tag != "unless";
            let body;
            (body, tag, cursor) = self.block(&[&end, "elsif", "else"], depth)?;
            branches.push((condition, truth, body));
        }
        Ok(Node::If(
            branches,
            self.otherwise(tag, cursor, &end, depth)?,
        ))
    }

    fn case(&mut self, mut cursor: Cursor<'a>, depth: usize) -> Result<Node> {
        const ENDS: [&str; 3] = ["endcase", "when", "else"];
        let subject = cursor.pipeline()?;
        let mut branches = Vec::new();
        let (_, mut tag, mut cursor) = self.block(&ENDS, depth)?;
        while tag == "when" {
            let mut values = vec![cursor.required(0)?];
            while cursor.eat(",") || cursor.eat("or") {
                values.extend(cursor.operand(0)?);
            }
            let body;
            (body, tag, cursor) = self.block(&ENDS, depth)?;
            branches.push((values, body));
        }
        Ok(Node::Case(
            subject,
            branches,
            self.otherwise(tag, cursor, "endcase", depth)?,
        ))
    }

    fn for_loop(&mut self, mut cursor: Cursor<'a>, depth: usize) -> Result<Node> {
        let variable = cursor.word().to_owned();
        cursor.expect("in")?;
        let source = cursor.rest();
        let collection = cursor.required(0)?;
        let name = format!("{variable}-{}", &source[..source.len() - cursor.0.len()]);
        let mut offset = None;
        let mut limit = None;
        let mut reversed = false;
        loop {
            cursor.eat(",");
            let modifier = cursor.word();
            let value = if cursor.eat(":") {
                cursor.operand(0)?
            } else {
                None
            };
            match modifier {
                "" => break,
                "offset" => offset = value,
                "limit" => limit = value,
                "reversed" => reversed = true,
                _ => {}
            }
        }
        let (body, tag, cursor) = self.block(&["endfor", "else"], depth)?;
        let otherwise = self.otherwise(tag, cursor, "endfor", depth)?;
        Ok(Node::For(Box::new(Loop {
            variable,
            name,
            collection,
            offset,
            limit,
            reversed,
            body,
            otherwise,
        })))
    }
}

/// The position of the first `}}` outside of quotes.
fn output_end(text: &str) -> Option<usize> {
    let mut cursor = Cursor(text);
    while !cursor.0.starts_with("}}") {
        if cursor.string().is_none() {
            cursor.character()?;
        }
    }
    Some(text.len() - cursor.0.len())
}
