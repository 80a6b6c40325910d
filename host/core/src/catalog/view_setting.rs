//! Reads a setting that a sink can have for each of its views.

use std::collections::BTreeMap;

use serde_json::Value;

/// The values of a string setting, by the name of their view. A value for all views has no name.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct ViewSetting(BTreeMap<Option<String>, String>);

impl ViewSetting {
    /// Selects the values at `path`, in which the segment `{view}` stands for the name of any view.
    pub(crate) fn select(settings: &Value, path: &str) -> Self {
        let pointer = format!("/{path}");
        let text = |parent: &Value, pointer: &str| Some(parent.pointer(pointer)?.as_str()?.into());
        let Some((before, after)) = pointer.split_once("/{view}") else {
            let value = text(settings, &pointer);
            return Self(value.map(|value| (None, value)).into_iter().collect());
        };
        let views = settings.pointer(before).and_then(Value::as_object);
        let entry = |(view, own): (&String, &Value)| Some((Some(view.clone()), text(own, after)?));
        Self(views.into_iter().flatten().filter_map(entry).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn of(&self, view: &str) -> Option<&String> {
        self.0.get(&Some(view.into())).or(self.0.get(&None))
    }
}

/// Omits the values.
impl std::fmt::Debug for ViewSetting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ViewSetting").finish_non_exhaustive()
    }
}
