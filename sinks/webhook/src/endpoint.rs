//! Turns changes into events, and events into requests.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::rc::Rc;

use mz_sink_guest::event_format::EventFormat;
use mz_sink_guest::{Clock, Failure, Op, Request, Result, View};
use serde::de::IgnoredAny;

use crate::change::{Change, UNREADABLE_ROW, key_names, with_example_deletion};
use crate::config::{Config, DeleteOverrides, Format, Method, RequestPer, wrong_setting};
use crate::example::{example_row, row_of_types};
use crate::liquid::{Deletion, Object, Value, is_json};
use crate::template::{
    Escaping, Template, is_host_placeholder, missing_in_deletions, wrong_template,
};
use crate::url;

/// The headers that carry the idempotency key.
const KEY_HEADERS: [&str; 2] = ["idempotency-key", "webhook-id"];

/// The maximum size of the URL and headers together. Few servers accept more than 8 KiB.
const MAX_HEAD_BYTES: usize = 32 << 10;

/// A change and its rendered body.
pub(crate) struct Event<'a> {
    pub change: Change<'a>,
    pub endpoint: &'a Endpoint,
    pub text: String,
}

enum Header {
    /// A value with a placeholder that the host fills in.
    ForHost(String),
    Template(Template),
}

/// Where changes are sent: either all changes, or only deletions.
pub(crate) struct Endpoint {
    method: Method,
    url: Template,
    headers: Vec<(String, Header)>,
    content_type: String,
    body: Option<Template>,
    has_json_body: bool,
    event_format: EventFormat,
    /// `None` if each request has one event.
    batch_format: Option<Format>,
    max_bytes: usize,
    /// The URL and the headers, once they are rendered, if they are the same for all rows.
    constant_head: OnceCell<Request>,
}

impl Endpoint {
    pub fn new(
        section: &str,
        config: &Config,
        overrides: &DeleteOverrides,
        is_typed: bool,
    ) -> Result<Self> {
        let setting = |name: &str, is_overridden: bool| {
            format!("{}.{name}", if is_overridden { section } else { "sink" })
        };
        let mut headers = Vec::new();
        let mut content_type = None;
        for (name, text) in overrides.headers.as_ref().unwrap_or(&config.headers) {
            let name = name.to_lowercase();
            if KEY_HEADERS.contains(&name.as_str()) {
                return Err(
                    wrong_setting(format!("the sink itself sets the header {name}"))
                        .advise("remove it"),
                );
            } else if name == "content-type" {
                content_type.get_or_insert(text.as_str());
            } else if is_for_host(text) {
                headers.push((name, Header::ForHost(text.clone())));
            } else {
                let template = Template::parse(
                    setting(&format!("headers.{name}"), overrides.headers.is_some()),
                    text,
                    Escaping::Header,
                    is_typed,
                )?;
                headers.push((name, Header::Template(template)));
            }
        }
        let is_batch = config.request_per == RequestPer::Batch;
        let content_type = content_type.unwrap_or(config.event_format.content_type(is_batch));
        let escaping = body_escaping(section, content_type, is_batch)?;
        let url = overrides.url.as_ref().unwrap_or(&config.url);
        let body = overrides.body.as_ref().or(config.body.as_ref());
        if body.is_none() && escaping != Escaping::Json {
            return Err(wrong_setting(format!(
                "{section}.body is missing: only JSON has a default"
            )));
        }
        Ok(Self {
            method: overrides.method.unwrap_or(config.method),
            url: Template::parse(
                setting("url", overrides.url.is_some()),
                url,
                Escaping::Url,
                is_typed,
            )?,
            headers,
            content_type: match config.format {
                Some(Format::Ndjson) => "application/x-ndjson".into(),
                _ => content_type.into(),
            },
            body: body
                .map(|body| {
                    Template::parse(
                        setting("body", overrides.body.is_some()),
                        body,
                        escaping,
                        is_typed,
                    )
                })
                .transpose()?,
            has_json_body: escaping == Escaping::Json,
            event_format: config.event_format,
            batch_format: is_batch.then(|| config.format.unwrap_or(Format::Json)),
            max_bytes: config.max_bytes(),
            constant_head: OnceCell::new(),
        })
    }

    /// Renders the templates with an example, to report errors before the first row.
    pub fn check_templates(
        &self,
        view: &View,
        op: Op,
        key_only: bool,
        clock: &dyn Clock,
    ) -> Result {
        let row = example_row(view, key_only);
        // A branch on `resync` would otherwise first run after an outage.
        [false, true]
            .into_iter()
            .flat_map(|is_resync| Change::examples(view, op, is_resync, self.event_format))
            .try_for_each(|change| self.check_example(&change, &row, clock))
    }

    fn check_example(&self, change: &Change, row: &Rc<Object>, clock: &dyn Clock) -> Result {
        let head_row = change.with_text_key(row);
        let variables = self.head_variables(change, head_row.as_ref().unwrap_or(row));
        if !url::is_absolute(&self.url.render_example(&variables, clock)?) {
            return Err(wrong_template(format!(
                "{} does not produce an absolute URL",
                self.url.setting
            )));
        }
        for template in self.header_templates() {
            template.render_example(&variables, clock)?;
        }
        let Some(body) = &self.body else {
            return Ok(());
        };
        let text = body.render_example(&change.variables(row), clock)?;
        let setting = &body.setting;
        let length = text.chars().count();
        if length > self.max_bytes {
            return Err(wrong_template(format!(
                "{setting} produces {length} characters, more than sink.max_bytes"
            )));
        }
        if self.has_json_body
            && let Err(error) = serde_json::from_str::<IgnoredAny>(&text)
        {
            return Err(wrong_template(format!(
                "{setting} does not produce valid JSON: {error}"
            )));
        }
        Ok(())
    }

    /// Refuses comparisons in the templates that cannot match in any of the `views`.
    pub fn check_comparisons(&self, views: &[View], clock: &dyn Clock) -> Result {
        let of_head = |view| {
            let changes = Change::examples(view, Op::Put, false, self.event_format);
            self.head_variables(&changes[0], &row_of_types(view))
        };
        let examples: Vec<_> = views.iter().map(of_head).collect();
        for template in self.head_templates() {
            template.check_comparisons(&examples, clock)?;
        }
        let of_body = |view| Change::typed_variables(view, self.event_format);
        let examples: Vec<_> = views.iter().map(of_body).collect();
        (self.body.iter()).try_for_each(|body| body.check_comparisons(&examples, clock))
    }

    /// Refuses a URL or a header that needs more than the key, which is all that a deletion has.
    pub fn check_deletions(&self, view: &View, clock: &dyn Clock) -> Result {
        let Some((template, column)) = self.needed_column(view, clock) else {
            return Ok(());
        };
        let remedy = "give deletions a url and headers with only key columns in [sink.delete]";
        Err(missing_in_deletions(
            &template.setting,
            &column,
            view,
            remedy,
        ))
    }

    /// Returns a template of the URL or a header, and a column outside the key that it needs for a deletion.
    fn needed_column(&self, view: &View, clock: &dyn Clock) -> Option<(&Template, String)> {
        self.head_templates().find_map(|template| {
            let needed = |deletion: &Deletion| template.needed_column(deletion).map(String::from);
            Some((template, with_example_deletion(view, clock, needed)?))
        })
    }

    pub fn event_text(&self, change: &Change, clock: &dyn Clock) -> Result<String, Failure> {
        let text = match &self.body {
            None => change.default_event(),
            Some(body) => {
                let row = change.row().ok_or_else(|| body.rejection(UNREADABLE_ROW))?;
                let text = body.render(&change.variables(&row), clock)?;
                if self.has_json_body && !is_json(&text) {
                    let message =
                        format!("{} does not produce valid JSON for this row", body.setting);
                    return Err(Failure::new("template", message));
                }
                text
            }
        };
        if text.len() > self.max_bytes {
            let message = format!(
                "the event has {} bytes, more than sink.max_bytes",
                text.len()
            );
            return Err(Failure::new("too-large", message));
        }
        Ok(text)
    }

    /// The request for one or more events of a view. The same events and key give the same request.
    pub fn request(
        &self,
        events: &[Event],
        key: &str,
        clock: &dyn Clock,
    ) -> Result<Request, Failure> {
        let head = self.head(&events[0].change, clock)?;
        let key_headers = KEY_HEADERS
            .into_iter()
            .map(|name| (name.into(), key.into()));
        let texts = events.iter().map(|event| event.text.as_str());
        let body = match self.batch_format {
            None => events[0].text.clone(),
            Some(Format::Json) => format!("[{}]", texts.collect::<Vec<_>>().join(",")),
            Some(Format::Ndjson) => texts.map(json_line).collect(),
        };
        Ok(Request {
            method: head.method.clone(),
            url: head.url.clone(),
            headers: key_headers.chain(head.headers.iter().cloned()).collect(),
            body: body.into_bytes(),
            timeout_ms: None,
        })
    }

    /// Whether the URL and the headers are the same for all rows.
    pub fn is_constant(&self) -> bool {
        self.head_templates().all(|template| template.is_constant)
    }

    /// Whether the host may deny the URL because of this change's values.
    pub fn has_ambiguous_url(&self, change: &Change, clock: &dyn Clock) -> bool {
        !self.url.is_constant
            && self
                .head(change, clock)
                .is_ok_and(|head| url::is_ambiguous(&head.url))
    }

    fn head_templates(&self) -> impl Iterator<Item = &Template> {
        [&self.url].into_iter().chain(self.header_templates())
    }

    fn header_templates(&self) -> impl Iterator<Item = &Template> {
        self.headers.iter().filter_map(|(_, header)| match header {
            Header::Template(template) => Some(template),
            Header::ForHost(_) => None,
        })
    }

    fn head_uses_rows(&self) -> bool {
        self.batch_format.is_none() && !self.is_constant()
    }

    fn head_variables(&self, change: &Change, row: &Rc<Object>) -> Object {
        if self.head_uses_rows() {
            change.head_variables(row)
        } else {
            // These are the same for all events of a group.
            Object::new([
                ("view", change.view.name.as_str().into()),
                ("resync", Value::Bool(change.is_resync)),
            ])
        }
    }

    fn head(&self, change: &Change, clock: &dyn Clock) -> Result<Cow<'_, Request>, Failure> {
        if let Some(head) = self.constant_head.get() {
            return Ok(Cow::Borrowed(head));
        }
        if change.lacks_previous_row()
            && let Some((template, column)) = self.needed_column(change.view, clock)
        {
            return Err(template.rejection(&format!("the deleted row's {column} is not known")));
        }
        let row = if self.head_uses_rows() {
            let row = change.row().and_then(|row| change.with_text_key(&row));
            row.ok_or_else(|| self.url.rejection(UNREADABLE_ROW))?
        } else {
            Object::new::<&str>([]).into()
        };
        let identifying = match (self.method, change.op) {
            (Method::Delete, _) => row.iter().map(|(name, _)| name).collect(),
            (Method::Post, Op::Put) => Vec::new(),
            _ => key_names(change.view),
        };
        let url = self.safe_url(change, &row, &identifying, clock)?;
        let mut request =
            Request::new(self.method.as_str(), url).header("content-type", &self.content_type);
        let variables = self.head_variables(change, &row);
        for (name, header) in &self.headers {
            request = match header {
                Header::ForHost(text) => request.header(name, text),
                Header::Template(template) => {
                    request.header(name, template.render(&variables, clock)?)
                }
            };
        }
        let sizes = request
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len());
        if request.url.len() + sizes.sum::<usize>() > MAX_HEAD_BYTES {
            let message =
                format!("the URL and the headers have more than {MAX_HEAD_BYTES} characters");
            return Err(Failure::new("too-large", message));
        }
        if self.is_constant() {
            return Ok(Cow::Borrowed(self.constant_head.get_or_init(|| request)));
        }
        Ok(Cow::Owned(request))
    }

    /// The URL, unless the row's values make it name another resource. The `identifying` columns must
    /// not drop out of it.
    fn safe_url(
        &self,
        change: &Change,
        row: &Rc<Object>,
        identifying: &[&str],
        clock: &dyn Clock,
    ) -> Result<String, Failure> {
        let render = |row: &Rc<Object>| {
            self.url
                .render_url(&self.head_variables(change, row), clock)
        };
        let redirected = || {
            let message = format!(
                "{} would address a different resource for this row: a value is null, empty or a \
                 relative path",
                self.url.setting
            );
            Err(Failure::new("invalid-request", message))
        };
        row.take_reads();
        let actual = render(row)?;
        let read = row.take_reads();
        // A condition on the row has skipped every value, which leaves the URL of the collection.
        let is_skipped = !read.is_empty() && actual.values.is_empty() && self.url.has_outputs;
        if !actual.keeps_shape(self.method) || (self.method == Method::Delete && is_skipped) {
            return redirected();
        }
        let is_blank = |(name, value): &(&str, &Value)| {
            identifying.contains(name) && url::is_blank(&value.text())
        };
        let blank: Vec<_> = read
            .into_iter()
            .filter(is_blank)
            .map(|(name, _)| name)
            .collect();
        // Fill the blank columns one at a time, since a default for one says nothing about another.
        // Then fill all at once, for conditions such as `a and b`.
        for names in blank
            .chunks(1)
            .chain((blank.len() > 1).then_some(&blank[..]))
        {
            let example = example_row(change.view, false);
            let filled = Object::new(row.iter().map(|(name, value)| {
                let substitute = if names.contains(&name) {
                    example.get(name)
                } else {
                    None
                };
                (name, substitute.unwrap_or(value).clone())
            }));
            if actual.hides_blank(&render(&filled.into())?, self.method) {
                return redirected();
            }
        }
        Ok(actual.url)
    }
}

/// Whether a header is one placeholder of the host, perhaps with plain text around it, or a list of
/// signatures.
fn is_for_host(text: &str) -> bool {
    let is_signature = |word: &str| word.starts_with("{{sign:") && has_one_placeholder(word);
    has_one_placeholder(text) || text.split(' ').all(is_signature)
}

fn has_one_placeholder(text: &str) -> bool {
    let inner = text
        .split_once("{{")
        .and_then(|(_, rest)| rest.split_once("}}"));
    inner.is_some_and(|(inner, _)| is_host_placeholder(inner))
        && text.matches(['{', '}']).count() == 4
}

fn body_escaping(section: &str, content_type: &str, is_batch: bool) -> Result<Escaping> {
    let media_type = content_type
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_lowercase();
    match media_type.split_once('/') {
        Some(("application", subtype)) if subtype == "json" || subtype.ends_with("+json") => {
            Ok(Escaping::Json)
        }
        Some(("application", "x-www-form-urlencoded")) if !is_batch => Ok(Escaping::Form),
        Some(("text", "plain")) if !is_batch => Ok(Escaping::None),
        _ => {
            let others = if is_batch {
                ""
            } else {
                ", application/x-www-form-urlencoded, text/plain"
            };
            Err(wrong_setting(format!(
                "the content-type in {section}.headers must be one of application/json, \
                 application/*+json{others}"
            )))
        }
    }
}

/// Line breaks can only stand between JSON values, where each run of them equals a space.
fn json_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len() + 1);
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(['\r', '\n']) {
        line.extend([before, " "]);
        rest = after.trim_start_matches(['\r', '\n']);
    }
    line + rest + "\n"
}
