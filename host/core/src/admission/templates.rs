//! Settings that route rows by their key, such as `namespace = "docs-{tenant}"`.
//!
//! Applications that read the target apply the same template, so rows that were written with a
//! different template reach the wrong reader. Unlike other stored settings, a changed template is
//! therefore adopted only by a snapshot that an operator requests, not by an automatic snapshot,
//! such as after lost history. The host enforces this because the sink cannot distinguish the two.

use std::collections::BTreeMap;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::catalog::CatalogError;
use crate::checkpoint::{Annotations, Checkpoint, ViewIdentity};

/// The top-level string settings of `[sink]` that contain placeholders, except URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Templates(Vec<Template>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Template {
    setting: String,
    placeholders: Vec<String>,
    digest: String,
}

impl Template {
    fn parse(setting: &str, value: &Value) -> Option<Self> {
        // URLs are not treated as templates, because a server's address may change.
        let text = value.as_str().filter(|text| !text.contains("://"))?;
        let opened = text.split('{').skip(1);
        let placeholders: Vec<_> = opened
            .filter_map(|rest| Some(rest.split_once('}')?.0.to_owned()))
            .collect();
        (!placeholders.is_empty()).then(|| Self {
            setting: setting.into(),
            placeholders,
            digest: hex::encode(&Sha256::digest(text)[..8]),
        })
    }

    /// Returns whether this template routes the rows of `view`. It does if a placeholder refers to
    /// a key column, by name or by position in the key.
    fn routes(&self, view: &ViewIdentity) -> bool {
        self.placeholders.iter().any(|name| {
            let position = name.parse::<usize>();
            view.key.contains(name)
                || position.is_ok_and(|index| (1..=view.key.len()).contains(&index))
        })
    }
}

impl Templates {
    pub(crate) fn of(settings: &Value) -> Self {
        let settings = settings.as_object().into_iter().flatten();
        let templates = settings.filter_map(|(name, value)| Template::parse(name, value));
        Self(templates.collect())
    }

    fn digests(&self, views: &[ViewIdentity]) -> BTreeMap<String, String> {
        let templates = self.0.iter();
        templates
            .filter(|template| views.iter().any(|view| template.routes(view)))
            .map(|template| (template.setting.clone(), template.digest.clone()))
            .collect()
    }

    /// Records the template digests in `next`, the annotations of a worker's next checkpoint. If no
    /// templates are recorded yet, waits for a write that `advances` the frontier. A sink that has
    /// stored a different template refuses only such writes, so an earlier write could record a
    /// wrong template.
    pub(crate) fn record(&self, next: &mut Annotations, views: &[ViewIdentity], advances: bool) {
        if advances || next.templates.is_some() {
            next.templates = Some(self.digests(views));
        }
    }

    /// Fails if the configured templates differ from those in the checkpoint, unless an operator
    /// command has just requested a snapshot of `view`.
    pub(crate) fn check(
        &self,
        stored: &Checkpoint,
        view: &ViewIdentity,
    ) -> Result<(), CatalogError> {
        let is_requested = view.needs_snapshot && stored.is_released();
        let recorded = &stored.annotations().templates;
        if stored.frontier.is_none() || is_requested {
            return Ok(());
        }
        let Some(then) = recorded else {
            return Ok(());
        };
        let now = self.digests(&stored.views);
        let added = now.keys().filter(|name| !then.contains_key(*name));
        let changed: Vec<_> = (then.keys().chain(added))
            .filter(|name| then.get(*name) != now.get(*name))
            .map(|name| format!("sink.{name}"))
            .collect();
        if changed.is_empty() {
            return Ok(());
        }
        Err(CatalogError::SettingsChanged {
            view: view.name.clone(),
            settings: changed.join(", "),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checkpoint::Nonce;
    use crate::steer::{self, Operator};
    use crate::types::Envelope;

    const OPERATOR: Operator = Operator {
        command: 1,
        beyond: 9,
    };

    fn templates(namespace: &str) -> Templates {
        Templates::of(&json!({ "namespace": namespace }))
    }

    /// Returns the checkpoint that a worker would write with this `namespace` setting.
    fn written(namespace: &str, advances: bool) -> Checkpoint {
        let view = ViewIdentity {
            name: "docs".into(),
            object: "d.s.docs".into(),
            id: "u1".into(),
            shard: None,
            envelope: Envelope::Upsert,
            key: vec!["tenant".into(), "id".into()],
            columns: Vec::new(),
            needs_snapshot: false,
            joined: 0,
        };
        let mut annotations = Annotations::default();
        let views = vec![view];
        templates(namespace).record(&mut annotations, &views, advances);
        Checkpoint {
            nonce: Nonce::of_worker("0", 1, annotations),
            views,
            ..steer::reset(None, "s", "d", Vec::new(), OPERATOR)
        }
    }

    fn admits(namespace: &str, stored: &Checkpoint) -> bool {
        templates(namespace).check(stored, &stored.views[0]).is_ok()
    }

    #[test]
    fn only_a_requested_snapshot_picks_up_another_template() {
        for (then, now, is_same) in [
            ("t-{tenant}", "t-{tenant}", true),
            ("t-{tenant}", "t-{id}", false),
            ("t-{1}", "t-{2}", false),
            ("t-{tenant}", "t", false),
            ("t", "t-{tenant}", false),
            ("t", "u", true),
            ("{app}", "{other}-{3}", true),
            ("http://a/{id}", "http://b/{id}", true),
        ] {
            let mut stored = written(then, true);
            assert_eq!(admits(now, &stored), is_same, "{then} {now}");
            let requested = steer::ask_for_snapshot(&stored, &[], OPERATOR);
            assert!(
                requested.is_ok_and(|checkpoint| admits(now, &checkpoint)),
                "{then} {now}"
            );
            stored.views[0].needs_snapshot = true;
            assert_eq!(admits(now, &stored), is_same, "interrupted: {then} {now}");
        }
    }

    #[test]
    fn a_claim_does_not_adopt_a_template_that_the_sink_may_still_refuse() {
        assert!(admits("t-{tenant}", &written("t-{id}", false)));
    }
}
