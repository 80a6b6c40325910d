//! Templates for URLs, headers and bodies. Each value is escaped for where it goes.

use std::borrow::Cow;
use std::cell::Cell;

use mz_sink_guest::text::needs_escapes;
use mz_sink_guest::{Clock, Error, Failure, Result};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::liquid::{self, Node, Object, Rendered, Value, quoted};
use crate::url::{COMPONENT, RenderedUrl};

/// Braces are escaped so that no row can name a secret.
const NOT_IN_HEADER: &AsciiSet = &CONTROLS.add(b'%').add(b'{').add(b'}');

/// The most bytes that are reserved for an output in advance, so that a large one does not inflate the next.
const MAX_RESERVED_BYTES: usize = 2 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Escaping {
    /// One component of a URL or a form.
    Url,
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

    /// Renders example values, so the error may give its reason.
    pub fn render_example(&self, variables: &Object, clock: &dyn Clock) -> Result<String> {
        let rendered = liquid::render(&self.nodes, variables, clock, self.is_typed);
        let rendered = rendered.map_err(|reason| with_previous_rows_advice(reason, variables));
        Ok(self.join(&rendered.map_err(|reason| unusable(&self.setting, &reason))?))
    }

    /// Warns of the filter `json` in the place of a JSON value, whose result is encoded a second time.
    pub fn double_encoding_warning(&self) -> Option<String> {
        let mut in_string = false;
        let mut is_found = false;
        for node in &self.nodes {
            node.visit(&mut |node| match node {
                Node::Text(text) => in_string ^= has_odd_quotes(text),
                Node::Output(output) => is_found |= output.ends_in_json && !in_string,
                _ => {}
            });
        }
        (is_found && self.escaping == Escaping::Json).then(|| {
            format!(
                "{} uses the filter json, so the receiver gets a string that contains JSON. Values \
                 are already written as JSON: remove the filter, as in `{{{{ row }}}}`. If you \
                 want the string, put the output in double quotes",
                self.setting
            )
        })
    }

    pub fn render(&self, variables: &Object, clock: &dyn Clock) -> Result<String, Failure> {
        let rendered = liquid::render(&self.nodes, variables, clock, self.is_typed);
        Ok(self.join(&rendered.map_err(|_| self.rejection())?))
    }

    pub fn render_url(
        &self,
        variables: &Object,
        clock: &dyn Clock,
    ) -> Result<RenderedUrl, Failure> {
        let rendered = liquid::render(&self.nodes, variables, clock, self.is_typed)
            .map_err(|_| self.rejection())?;
        let escape = |value: &Value| {
            (!value.is_nil()).then(|| {
                let mut escaped = String::new();
                self.push_escaped(value, false, &mut escaped);
                escaped
            })
        };
        let values = rendered.parts().filter_map(|(_, value)| value);
        Ok(RenderedUrl {
            url: self.join(&rendered),
            values: values.map(escape).collect(),
            texts: rendered.parts().map(|(text, _)| text.into()).collect(),
        })
    }

    /// The failure for a row that cannot be rendered. It omits the reason, which could quote the
    /// row.
    pub fn rejection(&self) -> Failure {
        Failure::new(
            "template",
            format!("{} cannot be rendered for this row", self.setting),
        )
    }

    fn join(&self, rendered: &Rendered) -> String {
        let expected_bytes = self.last_bytes.get().min(MAX_RESERVED_BYTES);
        let mut output = String::with_capacity(expected_bytes + expected_bytes / 8);
        let mut in_string = false;
        for (text, value) in rendered.parts() {
            output.push_str(text);
            if let Some(value) = value {
                in_string ^= has_odd_quotes(text);
                self.push_escaped(value, in_string, &mut output);
            }
        }
        self.last_bytes.set(output.len());
        output
    }

    fn push_escaped(&self, value: &Value, in_string: bool, out: &mut String) {
        match (self.escaping, value) {
            (Escaping::None, _) | (Escaping::Url, Value::Raw(_)) => out.push_str(&text_of(value)),
            (Escaping::Url, _) => out.extend(utf8_percent_encode(&text_of(value), COMPONENT)),
            (Escaping::Header, _) => {
                out.extend(utf8_percent_encode(&text_of(value), NOT_IN_HEADER))
            }
            (Escaping::Json, _) if in_string => {
                let text = text_of(value);
                if needs_escapes(text.as_bytes()) {
                    let string = quoted(&text);
                    out.push_str(&string[1..string.len() - 1]);
                } else {
                    out.push_str(&text);
                }
            }
            (Escaping::Json, Value::Json(text)) => out.push_str(text),
            (Escaping::Json, Value::Number(x) | Value::Plain(x))
                if *x == 0.0 && x.is_sign_negative() =>
            {
                out.push_str("-0.0");
            }
            (Escaping::Json, _) => value.push_json("", out),
        }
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

pub(crate) fn unusable(setting: &str, reason: &str) -> Error {
    wrong_template(format!("{setting} cannot be used: {reason}"))
}

pub(crate) fn wrong_template(message: String) -> Error {
    Error::permanent("wrong-template", message)
}
