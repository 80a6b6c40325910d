//! The stream of each view, or its streams if columns choose among several.

use mz_sink_guest::event_format::Change;
use mz_sink_guest::redis::{Command, Redis};
use mz_sink_guest::routing::RowTemplate;
use mz_sink_guest::text::Template;
use mz_sink_guest::wording::invalid;
use mz_sink_guest::{Error, Failure, Result, View};
use redis_fence::{FULL_SCAN_COUNT, KEY_PREFIX, Pattern, Shape, Store, first_cursor};

const LITERAL_BRACES: &str = "to keep the braces as a hash tag, write each brace twice";

/// Where the changes of one view go.
pub(crate) struct Streams {
    pub pattern: Pattern,
    /// `None` if the view has a single stream.
    template: Option<RowTemplate>,
    /// The pattern of a sink that takes the setting literally, braces included.
    verbatim: Pattern,
}

/// The streams that get one change.
pub(crate) struct Destinations {
    /// The stream of the changed row, or the reason for its dead letter.
    pub current: Result<String, Failure>,
    /// The stream of the previous row, if the row has left it.
    pub former: Option<String>,
}

impl Streams {
    /// `key` is the view's entry in the setting `streams`.
    pub fn new(view: &View, key: Option<&String>) -> Result<Self> {
        let name = &view.name;
        let setting = format!("sink.streams.{name}");
        let wrong = |problem| invalid(format!("{setting} {problem}"));
        let columns = Vec::from_iter(view.columns.iter().map(|column| column.name.as_str()));
        let parsed = match key {
            Some(key) => Template::parse_among(key, &columns).map_err(wrong)?,
            None => Template::literal(name),
        };
        if parsed.literals[0].starts_with(KEY_PREFIX) {
            return Err(invalid(format!(
                "keys that begin with {KEY_PREFIX} are reserved for checkpoints"
            ))
            .advise(format!("set {setting} to another key")));
        }
        let template = if parsed.columns.is_empty() {
            None
        } else {
            RowTemplate::new(&setting, &parsed, view)?
        };
        let pattern = match &template {
            Some(template) => {
                let shape = |column: usize| Shape::of(&view.columns[column].ty);
                let shapes = Vec::from_iter(template.columns().map(shape));
                let pattern = Pattern::streams(name, &parsed, &shapes);
                pattern.map_err(|problem| wrong(problem).advise(LITERAL_BRACES))?
            }
            None => Pattern::stream(name, &parsed.literals[0]),
        };
        Ok(Self {
            pattern,
            template,
            verbatim: Pattern::stream(name, key.unwrap_or(name)),
        })
    }

    /// Whether columns choose the stream.
    pub fn is_routed(&self) -> bool {
        self.template.is_some()
    }

    /// Fails if the view cannot continue without a snapshot. `recorded` are the sink's streams so far.
    ///
    /// The consumers of a routed stream need its rows before its changes. And a key with braces that was
    /// taken literally must not begin to mean other streams by itself.
    pub fn check_continues(&self, recorded: &[Pattern]) -> Result {
        let is_new = !recorded.contains(&self.pattern);
        let was_verbatim = recorded.contains(&self.verbatim);
        if !is_new || !(self.is_routed() || was_verbatim) {
            return Ok(());
        }
        let message = format!(
            "sink.streams.{} names a column in braces, but the view's changes have not gone to those \
             streams so far",
            self.pattern.view
        );
        let other_way = if was_verbatim {
            LITERAL_BRACES
        } else {
            "otherwise restore the previous setting"
        };
        Err(
            Error::permanent("settings-changed", message).advise(format!(
                "to send each stream its rows, run `mz-wasm-sink resnapshot`; {other_way}"
            )),
        )
    }

    /// `row` is the change's row as JSON.
    pub fn of_change(&self, change: &Change, row: &str) -> Destinations {
        let Some(template) = &self.template else {
            return Destinations {
                current: Ok(self.pattern.literal().unwrap_or_default().into()),
                former: None,
            };
        };
        let current = template.of_json(row);
        let before = change
            .transition
            .as_ref()
            .and_then(|transition| transition.before.as_deref());
        let former = before.and_then(|before| template.of_json(before).ok());
        Destinations {
            former: former.filter(|former| current.as_ref() != Ok(former)),
            current,
        }
    }

    /// Trims each stream to about `length` entries.
    pub fn trim(&self, store: &Store<impl Redis>, length: u32) -> Result {
        let trim = |keys: Vec<Vec<u8>>| {
            let command = |key| {
                Command::new("XTRIM")
                    .arg(key)
                    .args(["MAXLEN", "~", &length.to_string()])
            };
            let commands = keys.into_iter().map(command).collect();
            store.host.pipeline(&store.connection, commands).map(drop)
        };
        if let Some(key) = self.pattern.literal() {
            return Ok(trim(vec![key.into()])?);
        }
        let mut cursor = first_cursor();
        while let Some(keys) = store.scan(&self.pattern, &mut cursor, FULL_SCAN_COUNT)? {
            if !keys.is_empty() {
                trim(keys)?;
            }
        }
        Ok(())
    }
}
