//! Reads a scenario.
//!
//! ```text
//! # A row gets another key.                        the first comment says what it is about
//! rule deletes                                     the line of the contract that it tests
//! view items (id bigint not null, name text) key (id)
//!
//! batch                                            what is there when the sink starts
//! + items [1, "tea"]                               a row comes
//! + items [{n}, "item {n}"] for 2..500             many rows
//! batch
//! = items [2, "coffee"]                            the row with this key changes
//! then                                             the same batch, at a later time
//! - items [1]                                      the row with this key goes
//! - items [2, "coffee"]                            the same with all of its values
//! restart
//! ```
//!
//! Values are JSON, and texts are in Materialize's own form: `"2026-01-31"` for a date. `{x*1000}` in
//! a text stands for 1000 letters.

use serde_json::value::RawValue;

use super::{Scenario, Step, ViewSpec};
use crate::materialize::{Change, Column, Op, Row};
use crate::responses::ItemError;
use crate::rules::{FREE_CHOICE, rule};

/// An error in the text of a scenario.
#[derive(Debug, thiserror::Error)]
#[error("{name}, line {line}: {reason}")]
pub struct ScenarioError {
    /// The name of the scenario.
    pub name: String,
    /// Counted from 1.
    pub line: usize,
    /// What is wrong, and what would be right.
    pub reason: String,
}

/// The most rows that one line can generate.
const MOST_ROWS: u64 = 100_000;

/// The largest count in `{x*N}`.
const MOST_LETTERS: usize = 16 << 20;

type Parsed<T> = Result<T, String>;

impl Scenario {
    /// Reads the text of a scenario.
    ///
    /// # Errors
    /// For the first line that cannot be understood.
    pub fn parse(name: &str, text: &str) -> Result<Self, ScenarioError> {
        let mut scenario = Self {
            name: name.into(),
            about: String::new(),
            rule: &FREE_CHOICE,
            has_faults: false,
            may_reject: false,
            is_shared: false,
            quota: None,
            is_recorded: false,
            item_errors: Vec::new(),
            views: Vec::new(),
            steps: Vec::new(),
        };
        let wrong = |line, reason| ScenarioError {
            name: name.into(),
            line,
            reason,
        };
        for (line, number) in text.lines().zip(1..) {
            let read = scenario.line(line.trim());
            read.map_err(|reason| wrong(number, reason))?;
        }
        let last = text.lines().count();
        if scenario.views.is_empty() {
            return Err(wrong(last, "it has no `view`".into()));
        }
        if !matches!(scenario.steps.first(), Some(Step::Batch(_))) {
            let reason = "it must begin with a `batch`: the rows that are there at the start";
            return Err(wrong(last, reason.into()));
        }
        Ok(scenario)
    }

    fn line(&mut self, line: &str) -> Parsed<()> {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let rest = rest.trim();
        match word {
            "" => {}
            "#" if self.about.is_empty() => self.about = rest.into(),
            _ if word.starts_with('#') => {}
            "rule" => {
                let known = || crate::RULES.iter().map(|rule| rule.id).collect::<Vec<_>>();
                let found = rule(rest);
                self.rule = found.ok_or_else(|| {
                    format!(
                        "there is no rule {rest}; the rules are {}",
                        known().join(", ")
                    )
                })?;
            }
            "faults" => self.has_faults = true,
            "shared" => self.is_shared = true,
            "may-reject" => self.may_reject = true,
            "quota" => {
                let requests = rest.parse().ok().filter(|requests| *requests > 0);
                self.quota = Some(requests.ok_or("expected quota REQUESTS, such as quota 10")?);
            }
            "item-error" => {
                let (path, body) = rest
                    .split_once(' ')
                    .ok_or("expected item-error PATH BODY")?;
                let path = path.into();
                let body = body.trim().into();
                self.item_errors.push(ItemError { path, body });
            }
            "view" => {
                let view = view(rest)?;
                if self.view(&view.name).is_ok() {
                    return Err(format!("there are two views {:?}", view.name));
                }
                self.views.push(view);
            }
            "batch" => self.steps.push(Step::Batch(vec![Vec::new()])),
            "then" => self.times()?.push(Vec::new()),
            "+" | "=" | "-" => {
                let changes = self.changes(word, rest)?;
                if let Some(last) = self.times()?.last_mut() {
                    last.extend(changes);
                }
            }
            "restart" => self.steps.push(Step::Restart),
            "reread" => self.steps.push(Step::Reread(self.view(rest)?.name.clone())),
            "gap" => self.steps.push(Step::Gap(self.view(rest)?.name.clone())),
            "replace" => self
                .steps
                .push(Step::Replace(self.view(rest)?.name.clone())),
            "add-column" => {
                let (view, text) = rest.split_once(' ').unwrap_or((rest, ""));
                let name = self.view(view)?.name.clone();
                self.steps.push(Step::AddColumn(name, column(text)?));
            }
            "swap" => {
                let view = view(rest)?;
                self.view(&view.name)?;
                self.steps.push(Step::Swap(view));
            }
            "add-view" => {
                let view = view(rest)?;
                if self.view(&view.name).is_ok() {
                    return Err(format!("there are two views {:?}", view.name));
                }
                self.steps.push(Step::AddView(view));
            }
            "remove-view" => {
                let name = self.view(rest)?.name.clone();
                if self.current_views().len() == 1 {
                    return Err("the last view cannot be removed".into());
                }
                self.steps.push(Step::RemoveView(name));
            }
            "replay" => self.steps.push(Step::Replay),
            "bystander" => self.steps.push(Step::Bystander),
            "intrude" => self.steps.push(Step::Intrude),
            "maintain" => self.steps.push(Step::Maintain),
            _ => {
                return Err(format!(
                    "{word:?} is not one of rule, faults, may-reject, shared, quota, item-error, view, \
                     batch, then, +, =, -, restart, reread, gap, replace, add-column, replay, bystander, \
                     intrude, maintain, swap, add-view, remove-view"
                ));
            }
        }
        Ok(())
    }

    fn times(&mut self) -> Parsed<&mut Vec<Vec<Change>>> {
        match self.steps.last_mut() {
            Some(Step::Batch(times)) => Ok(times),
            _ => Err("there is no `batch` before this".into()),
        }
    }

    /// The views after the steps so far.
    fn current_views(&self) -> Vec<&ViewSpec> {
        let mut views: Vec<_> = self.views.iter().collect();
        for step in &self.steps {
            match step {
                Step::Swap(new) | Step::AddView(new) => {
                    views.retain(|view| view.name != new.name);
                    views.push(new);
                }
                Step::RemoveView(name) => views.retain(|view| view.name != *name),
                _ => {}
            }
        }
        views
    }

    fn view(&self, name: &str) -> Parsed<&ViewSpec> {
        let found = self
            .current_views()
            .into_iter()
            .find(|view| view.name == name);
        found.ok_or_else(|| format!("there is no view {name:?} above"))
    }

    /// The changes of a line such as `+ items [1, "tea"]`.
    fn changes(&self, word: &str, rest: &str) -> Parsed<Vec<Change>> {
        let (name, values) = rest.split_at(rest.find('[').unwrap_or(rest.len()));
        let view = self.view(name.trim())?;
        let op = match word {
            "+" => Op::Insert,
            "=" => Op::Replace,
            _ => Op::Delete,
        };
        let widths = match op {
            Op::Delete => [view.key.len(), view.columns.len()],
            _ => [view.columns.len(); 2],
        };
        let (values, numbers) = match values.rsplit_once("] for ") {
            None => (values.to_owned(), 0..=0),
            Some((values, numbers)) => {
                let range = numbers.split_once("..");
                let range =
                    range.and_then(|(a, b)| Some(a.trim().parse().ok()?..=b.trim().parse().ok()?));
                let range = range.filter(|range: &std::ops::RangeInclusive<u64>| {
                    range.end().saturating_sub(*range.start()) < MOST_ROWS
                });
                let wrong = || {
                    format!(
                        "`for` needs two numbers, such as `1..500`, and at most {MOST_ROWS} rows"
                    )
                };
                (format!("{values}]"), range.ok_or_else(wrong)?)
            }
        };
        let change = |number: u64| {
            let row = row(&values.replace("{n}", &number.to_string()))?;
            if !widths.contains(&row.len()) {
                return Err(format!(
                    "found {} values, expected {}",
                    row.len(),
                    widths[0]
                ));
            }
            view.check(&row)?;
            Ok(view.change(op, row))
        };
        numbers.map(change).collect()
    }
}

/// `NAME (COLUMN TYPE [not null], ...) key (COLUMN, ...)`.
fn view(text: &str) -> Parsed<ViewSpec> {
    let form = || "expected: view NAME (COLUMN TYPE [not null], ...) key (COLUMN, ...)".to_owned();
    let (head, key) = text.rsplit_once(" key (").ok_or_else(form)?;
    let (name, columns) = head.split_once(" (").ok_or_else(form)?;
    let columns = columns.trim_end().strip_suffix(')').ok_or_else(form)?;
    let key = key.strip_suffix(')').ok_or_else(form)?;
    let columns = parts(columns).into_iter().map(column);
    let columns = columns.collect::<Parsed<Vec<_>>>()?;
    for (at, column) in columns.iter().enumerate() {
        if columns[..at].iter().any(|other| other.name == column.name) {
            return Err(format!("there are two columns {:?}", column.name));
        }
    }
    let place = |name: &str| {
        let place = columns
            .iter()
            .position(|column| column.name == unquoted(name.trim()));
        place.ok_or_else(|| format!("the key has {name:?}, which is not a column"))
    };
    let key = parts(key)
        .into_iter()
        .filter(|name| !name.trim().is_empty());
    Ok(ViewSpec {
        name: name.trim().into(),
        key: key.map(place).collect::<Parsed<_>>()?,
        columns,
    })
}

/// The parts between commas, except for those in parentheses or quotes.
fn parts(text: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut from = 0;
    let mut parts = Vec::new();
    let mut is_quoted = false;
    for (at, letter) in text.char_indices() {
        match letter {
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&text[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[from..]);
    parts
}

/// The name of a column, which may be quoted as in SQL.
fn unquoted(name: &str) -> String {
    let inner = name
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| name.into(), |inner| inner.replace("\"\"", "\""))
}

/// `NAME TYPE [not null]`. The type is as the catalog of Materialize has it.
fn column(text: &str) -> Parsed<Column> {
    let text = text.trim();
    let (text, nullable) = match text.strip_suffix(" not null") {
        Some(text) => (text, false),
        None => (text, true),
    };
    let mut is_quoted = false;
    let named = text.split_once(|letter| {
        is_quoted ^= letter == '"';
        letter == ' ' && !is_quoted
    });
    let (name, ty) = named.ok_or_else(|| format!("{text:?} has no type"))?;
    let ty = ty.trim();
    // The scale is in the type modifier, as in PostgreSQL.
    let scale = ty.strip_prefix("numeric(39,");
    let scale = scale.and_then(|scale| scale.strip_suffix(')')?.trim().parse::<i64>().ok());
    let column = Column {
        name: unquoted(name),
        ty: if scale.is_some() { "numeric" } else { ty }.into(),
        type_mod: scale.map_or(-1, |scale| (39 << 16) + scale + 4),
        nullable,
    };
    column.check_type()?;
    Ok(column)
}

/// A JSON array of values.
fn row(text: &str) -> Parsed<Row> {
    let wrong = |error: serde_json::Error| format!("the row is not a JSON array: {error}");
    let values: Vec<&RawValue> = serde_json::from_str(text).map_err(wrong)?;
    let value = |value: &&RawValue| match value.get() {
        "null" => Ok(None),
        "true" => Ok(Some("t".into())),
        "false" => Ok(Some("f".into())),
        text if text.starts_with('"') => {
            let text: String = serde_json::from_str(text).map_err(wrong)?;
            long(&text).map(Some)
        }
        text if text.starts_with(['[', '{']) => Err("write a nested value as a string".into()),
        number => Ok(Some(number.into())),
    };
    values.iter().map(value).collect()
}

/// Expands `{x*N}` in `text` to N letters.
fn long(text: &str) -> Parsed<String> {
    let Some((before, rest)) = text.split_once("{x*") else {
        return Ok(text.into());
    };
    let (count, after) = rest.split_once('}').unwrap_or((rest, ""));
    let count = count.parse().ok().filter(|count| *count <= MOST_LETTERS);
    let count =
        count.ok_or_else(|| format!("write {{x*N}} for N letters, at most {MOST_LETTERS}"))?;
    Ok(format!("{before}{}{after}", "x".repeat(count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "# About it.\nview v (id bigint not null, n numeric(39,2)) key (id)\n";

    #[test]
    fn a_scenario_is_read() {
        let text = format!(
            "{HEAD}rule deletes\nfaults\nbatch\n+ v [{{n}}, null] for 1..3\nthen\n- v [2]\nrestart"
        );
        let read = Scenario::parse("s", &text).expect("a scenario");
        assert_eq!(
            (read.about.as_str(), read.rule.id),
            ("About it.", "deletes")
        );
        assert_eq!(read.views[0].columns[1].type_mod, (39 << 16) + 6);
        let Step::Batch(times) = &read.steps[0] else {
            panic!("{:?}", read.steps);
        };
        assert_eq!((times[0].len(), times[1].len()), (3, 1));
        assert_eq!(*times[0][2].row, [Some("3".into()), None]);
        assert_eq!(read.steps[1], Step::Restart);
    }

    #[test]
    fn a_mistake_is_told_with_its_line() {
        for (line, says) in [
            ("+ v [1, 2]", "no `batch`"),
            ("batch\n+ w [1, 2]", "no view \"w\""),
            ("batch\n+ v [1]", "found 1 values, expected 2"),
            ("batch\n+ v [1, 2", "not a JSON array"),
            ("batch\n+ v [{n}, 2] for 1..9999999", "`for` needs"),
            ("rule nice", "there is no rule nice"),
            ("view w (id bigint) key (x)", "not a column"),
            ("view v (id bigint) key (id)", "two views"),
            ("view w (a text, a text) key (a)", "two columns"),
            ("view w (id int) key (id)", "use integer instead of int"),
            (
                "batch\n+ v [9223372036854775808, 2]",
                "\"9223372036854775808\" is not a valid bigint for the column \"id\"",
            ),
            ("batch\n+ v [1, \"2,5\"]", "is not a valid numeric"),
            (
                "batch\n+ v [null, 2]",
                "the column \"id\" is declared not null",
            ),
            ("batch\n- v [\"x\"]", "is not a valid bigint"),
            ("sometimes", "is not one of"),
            ("restart", "must begin with a `batch`"),
        ] {
            let told = Scenario::parse("s", &format!("{HEAD}{line}")).expect_err(line);
            assert!(told.to_string().contains(says), "{line}: {told}");
            assert_eq!(told.line, 2 + line.lines().count(), "{line}");
        }
    }
}
