//! The *form* of a view's documents: the settings `routing` and `rename`, and the columns in `index` or
//! `alias`, that they were written with.
//!
//! With another form, a write would miss the index or shard of an existing document, or give it other fields. So the
//! control document records the form of each view, and only a new index gets the configured one.

use mz_sink_guest::{Error, View};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Document;
use crate::config::Config;

/// The form that new indices get.
pub(super) fn configured(config: &Config, routes: Map<String, Value>) -> Value {
    let mut form = json!({ "routing": config.routing, "rename": config.rename });
    if !routes.is_empty() {
        form["routes"] = routes.into();
    }
    form
}

/// The forms of all views, as the control document stores them.
pub(super) struct Forms {
    /// The form of the views that are not in `exceptions`.
    pub(super) shared: Value,
    /// The forms that differ from `shared`, by the name of their view.
    pub(super) exceptions: Map<String, Value>,
}

/// The part of a form that applies to one view. A form can also name the columns of other views.
#[derive(PartialEq)]
struct Effect<'a> {
    routing: Option<&'a str>,
    /// The entry in `rename` for each column.
    renames: Vec<Option<&'a Value>>,
}

impl<'a> Effect<'a> {
    fn of(form: &'a Value, view: &View) -> Self {
        let routing = form["routing"].as_str();
        let rename = |column| view.setting(column, |name| form["rename"].get(name));
        Self {
            routing: routing.filter(|column| view.has_setting(column)),
            renames: view.columns.iter().map(rename).collect(),
        }
    }
}

impl Document {
    /// The literal parts of each template that has given stored documents their aliases.
    pub(crate) fn stored_templates(&self) -> Vec<Vec<String>> {
        let views = self.stored("active").as_object().into_iter().flatten();
        let literals = |(view, _): (&String, _)| {
            Vec::deserialize(&self.stored_form(view)?["routes"][view][1]).ok()
        };
        views.filter_map(literals).collect()
    }

    /// Fails if the configured form does not fit the stored documents of a view.
    pub(crate) fn check_form(&self, view: usize) -> Result<(), Error> {
        let view = &self.views[view];
        let stored = self.stored_form(&view.name);
        let stored_route = &stored.unwrap_or(&Value::Null)["routes"][&view.name];
        if *stored_route != self.form["routes"][&view.name] {
            let message = format!(
                "the aliases of the values of view `{}` would change, because `index`, `alias` or the \
                 number of views has",
                view.name
            );
            return Err(Error::permanent("settings-changed", message)
                .advise("Change it back, or run `mz-wasm-sink resnapshot`"));
        }
        let Some(stored) = stored else {
            return Ok(());
        };
        if Effect::of(stored, view) == Effect::of(&self.form, view) {
            return Ok(());
        }
        let message = format!(
            "the documents were written with different `routing` or `rename` settings: {stored}"
        );
        Err(Error::permanent("schema-conflict", message)
            .advise("Change them back, or run `mz-wasm-sink resnapshot`"))
    }

    /// The forms to store together with `active`, which has the index of each view by the view's name.
    pub(super) fn next_forms(&self, active: &Map<String, Value>) -> Forms {
        let keeps_index = |view: &String| {
            let stored_index = &self.stored("active")[view];
            stored_index.is_string() && *stored_index == active[view]
        };
        let mut shared = self.stored("form");
        if shared.is_null() || !active.keys().any(keeps_index) {
            shared = &self.form;
        }
        let mut exceptions = Map::new();
        for view in active.keys() {
            let form = match self.stored_form(view) {
                Some(stored) if keeps_index(view) => stored,
                _ => &self.form,
            };
            if form != shared {
                exceptions.insert(view.clone(), form.clone());
            }
        }
        Forms {
            shared: shared.clone(),
            exceptions,
        }
    }

    /// The recorded form of a view. `None` if there is no control document, or an older one without forms.
    fn stored_form(&self, view: &str) -> Option<&Value> {
        let exception = self.stored("forms").get(view);
        let form = exception.unwrap_or(self.stored("form"));
        if form.is_null() { None } else { Some(form) }
    }
}
