//! Templates for URLs, headers and bodies. Each value is escaped for where it goes.

use std::borrow::Cow;
use std::cell::Cell;

use mz_sink_guest::text::needs_escapes;
use mz_sink_guest::{Clock, Error, Failure, Result, View};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::change::key_names;
use crate::liquid::{self, Deletion, Meaning, Node, Object, Problem, Rendered, Value, quoted};
use crate::url::{COMPONENT, RenderedUrl};

/// Braces are escaped so that no row can name a secret.
const NOT_IN_HEADER: &AsciiSet = &CONTROLS.add(b'%').add(b'{').add(b'}');

/// The most bytes that are reserved for an output in advance, so that a large one does not inflate the next.
const MAX_RESERVED_BYTES: usize = 2 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Escaping {
    /// One component of a URL.
    Url,
    /// One name or value of a form.
    Form,
    Header,
    /// A JSON value, or part of the string that it is in.
    Json,
    None,
}

pub(crate) struct Template {
    /// The name of its setting, for errors.
    pub setting: String,
    /// Whether it has no tags or outputs.
    pub is_constant: bool,
    pub has_outputs: bool,
    nodes: Vec<Node>,
    escaping: Escaping,
    is_typed: bool,
    /// The length of the last output, which predicts that of the next.
    last_bytes: Cell<usize>,
}

impl Template {
    pub fn parse(
        setting: String,
        source: &str,
        escaping: Escaping,
        is_typed: bool,
    ) -> Result<Self> {
        let after = |marker| source.split(marker).skip(1).map(str::trim_start);
        let has_placeholder = after("{{").any(is_host_placeholder);
        if has_placeholder && escaping == Escaping::Header {
            return Err(wrong_template(format!(
                "{setting} combines a secret or signature placeholder with a template or another \
                 placeholder"
            ))
            .advise(
                "use it alone, or as `Bearer {{secret:NAME}}`. Only signatures can be listed, as \
                 in `{{sign:OLD}} {{sign:NEW}}`",
            ));
        } else if has_placeholder {
            return Err(wrong_template(format!(
                "{setting} has a secret or signature placeholder, which only works in headers"
            ))
            .advise("add it to sink.headers, alone or as `Bearer {{secret:NAME}}`"));
        }
        let is_raw = |filter: &str| {
            filter
                .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .next()
                == Some("raw")
        };
        if matches!(escaping, Escaping::Header | Escaping::Json) && after("|").any(is_raw) {
            return Err(wrong_template(format!(
                "{setting} uses the filter raw, which only works in URLs and plain text"
            ))
            .advise("for a value that is JSON, use as_json"));
        }
        let nodes = liquid::parse(source).map_err(|reason| unusable(&setting, &reason))?;
        let has_outputs = source.contains("{{");
        Ok(Self {
            setting,
            is_constant: !has_outputs && !source.contains("{%"),
            has_outputs,
            nodes,
            escaping,
            is_typed,
            last_bytes: Cell::new(0),
        })
    }

    /// Renders example values, and fails with an error that stops the sink.
    pub fn render_example(&self, variables: &Object, clock: &dyn Clock) -> Result<String> {
        let rendered = liquid::render(&self.nodes, variables, clock, self.is_typed);
        let rendered = rendered.map_err(|reason| with_previous_rows_advice(reason, variables));
        Ok(self.join(&rendered.map_err(|reason| unusable(&self.setting, &reason))?))
    }

    /// Refuses comparisons that cannot match any of the `examples`, which have the variables of each view.
    pub fn check_comparisons(&self, examples: &[Object], clock: &dyn Clock) -> Result {
        liquid::check_comparisons(&self.nodes, examples, clock)
            .map_err(|problem| refusal(&self.setting, problem, &examples[0]))
    }

    /// Returns a column that `deletion` lacks, and on which the output can depend.
    pub fn needed_column<'a>(&self, deletion: &Deletion<'a>) -> Option<&'a str> {
        deletion.needed_by(&self.nodes)
    }

    pub fn render(&self, variables: &Object, clock: &dyn Clock) -> Result<String, Failure> {
        let rendered = liquid::render(&self.nodes, variables, clock, self.is_typed);
        Ok(self.join(&rendered.map_err(|reason| self.rejection(&reason))?))
    }

    pub fn render_url(
        &self,
        variables: &Object,
        clock: &dyn Clock,
    ) -> Result<RenderedUrl, Failure> {
        let rendered = liquid::render(&self.nodes, variables, clock, self.is_typed)
            .map_err(|reason| self.rejection(&reason))?;
        let mut url = RenderedUrl::default();
        let mut position = Position::default();
        for (text, value) in rendered.parts() {
            url.url.push_str(text);
            url.texts.push(text.into());
            if let Some(value) = value {
                position.pass(text, self.escaping);
                let start = url.url.len();
                self.push_escaped(value, position, &mut url.url);
                let escaped = (!value.is_nil()).then(|| url.url[start..].into());
                url.values.push(escaped);
            }
        }
        Ok(url)
    }

    /// The failure for a row that cannot be rendered. `reason` must not quote the row.
    pub fn rejection(&self, reason: &str) -> Failure {
        let message = format!("{} cannot be rendered for this row: {reason}", self.setting);
        Failure::new("template", message)
    }

    fn join(&self, rendered: &Rendered) -> String {
        let expected_bytes = self.last_bytes.get().min(MAX_RESERVED_BYTES);
        let mut output = String::with_capacity(expected_bytes + expected_bytes / 8);
        let mut position = Position::default();
        for (text, value) in rendered.parts() {
            output.push_str(text);
            if let Some(value) = value {
                position.pass(text, self.escaping);
                self.push_escaped(value, position, &mut output);
            }
        }
        self.last_bytes.set(output.len());
        output
    }

    fn push_escaped(&self, value: &Value, position: Position, out: &mut String) {
        use Escaping::{Form, Header, Url};
        match (self.escaping, value) {
            (Escaping::None, _) | (Url | Form, Value::Raw(_)) => out.push_str(&text_of(value)),
            (Url | Form, Value::String(text, Meaning::FormEncoded)) => {
                // Only a query or a form reads `+` as a space.
                let in_path = self.escaping == Url && !position.in_query;
                for (index, word) in text.split('+').enumerate() {
                    if index > 0 {
                        out.push_str(if in_path { "%20" } else { "+" });
                    }
                    push_encoded(word, COMPONENT, out);
                }
            }
            (Url | Form, Value::String(text, Meaning::UriEncoded)) => {
                push_encoded(text, COMPONENT, out);
            }
            (Url | Form, _) => out.extend(utf8_percent_encode(&text_of(value), COMPONENT)),
            (Header, Value::String(text, Meaning::FormEncoded | Meaning::UriEncoded)) => {
                push_encoded(text, NOT_IN_HEADER, out);
            }
            (Header, _) => out.extend(utf8_percent_encode(&text_of(value), NOT_IN_HEADER)),
            (Escaping::Json, _) if position.in_string => {
                let text = text_of(value);
                if needs_escapes(text.as_bytes()) {
                    let string = quoted(&text);
                    out.push_str(&string[1..string.len() - 1]);
                } else {
                    out.push_str(&text);
                }
            }
            (Escaping::Json, Value::String(text, Meaning::Json)) => out.push_str(text),
            (Escaping::Json, Value::Number(x) | Value::Plain(x))
                if *x == 0.0 && x.is_sign_negative() =>
            {
                out.push_str("-0.0");
            }
            (Escaping::Json, _) => value.push_json("", out),
        }
    }
}

/// Where a value stands among the literal texts of a template.
#[derive(Clone, Copy, Default)]
struct Position {
    in_string: bool,
    in_query: bool,
}

impl Position {
    fn pass(&mut self, text: &str, escaping: Escaping) {
        match escaping {
            Escaping::Json => self.in_string ^= has_odd_quotes(text),
            Escaping::Url => self.in_query |= text.contains('?'),
            _ => {}
        }
    }
}

/// Appends text that a filter has percent-encoded. Its escapes stay, and whatever else is in `set`, such
/// as a slash that was appended later, is escaped.
fn push_encoded(text: &str, set: &'static AsciiSet, out: &mut String) {
    for (index, part) in text.split('%').enumerate() {
        if index > 0 {
            let digits = part.as_bytes().get(..2);
            let is_escape = digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
            out.push_str(if is_escape { "%" } else { "%25" });
        }
        out.extend(utf8_percent_encode(part, set));
    }
}

fn text_of(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Array(_) | Value::Object(_) | Value::Nil | Value::Empty | Value::Blank => {
            value.json("").into()
        }
        _ => value.text(),
    }
}

/// Whether a JSON string begins in this text without ending there, or the reverse.
fn has_odd_quotes(text: &str) -> bool {
    let mut is_odd = false;
    let mut is_escaped = false;
    for byte in text.bytes() {
        is_odd ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
    }
    is_odd
}

/// Whether what follows `{{` is for the host to fill in.
pub(crate) fn is_host_placeholder(inner: &str) -> bool {
    inner.starts_with("secret:") || inner.starts_with("sign:")
}

/// Extends the error for an undefined variable if previous rows would define it among `variables`.
pub(crate) fn with_previous_rows_advice(reason: String, variables: &Object) -> String {
    let name = reason.strip_prefix("undefined variable: ");
    let is_plain = variables.get("row").is_some() && variables.get("kind").is_none();
    if is_plain && matches!(name, Some("before" | "after" | "changed" | "kind")) {
        return reason + ", which needs previous rows: set sink.event_format = \"before-after\"";
    }
    reason
}

/// The error for a `problem` of a condition that has `variables`.
pub(crate) fn refusal(setting: &str, problem: Problem, variables: &Object) -> Error {
    match problem {
        Problem::Undefined(reason) => {
            unusable(setting, &with_previous_rows_advice(reason, variables))
        }
        Problem::Mismatch(reason, remedy) => unusable(setting, &reason).advise(remedy),
    }
}

/// The error for a `setting` that needs a `column` which the deletions of `view` lack. `remedy` is the
/// way to change the setting itself.
pub(crate) fn missing_in_deletions(
    setting: &str,
    column: &str,
    view: &View,
    remedy: &str,
) -> Error {
    wrong_template(format!(
        "{setting} uses row.{column}, but a deletion has only the key of `{}` ({})",
        view.name,
        key_names(view).join(", ")
    ))
    .advise(format!(
        "{remedy}, or set sink.deletes = \"ignore\". To give deletions the column, add {column} to \
         source.key, or set sink.event_format = \"before-after\" and no request_per = \"key\"; an \
         existing sink then needs `mz-wasm-sink resnapshot`, which sends every row"
    ))
}

pub(crate) fn unusable(setting: &str, reason: &str) -> Error {
    wrong_template(format!("{setting} cannot be used: {reason}"))
}

pub(crate) fn wrong_template(message: String) -> Error {
    Error::permanent("wrong-template", message)
}
