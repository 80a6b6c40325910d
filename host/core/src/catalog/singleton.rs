//! Gives a view with at most one row a constant key, so that its row is one lasting record.
//!
//! Materialize proves the empty key for such a view, but `ENVELOPE UPSERT` and most targets need a
//! column. For a sink that declares `mz:singleton-key`, the host therefore selects a constant as one more
//! column. Any other sink gets one of the view's own columns as the key.
//!
//! A sink that has started keeps its key. Only an open sink can read the checkpoint that records it, so
//! the sink is opened with the inferred key first, and then again with the [`EarlierKey`].

use std::borrow::Cow;
use std::collections::VecDeque;
use std::iter::once;

use super::{Object, ResolvedObject};
use crate::session::SessionConfig;
use crate::statements::{by_id, identifier};
use crate::types::{Column, ColumnType, Envelope, View};
use crate::view_identity::ViewIdentity;

/// The name of the constant key column, whose value is 1.
pub const SINGLETON_KEY: &str = "mz_singleton";

/// Limits how often a sink is opened again for an error that has nothing to do with its keys.
const MAX_SINGLE_ALTERNATIVES: usize = 8;

impl ViewIdentity {
    /// Returns whether this view had the constant key, and `now` is another object with its own key.
    pub(crate) fn outgrew_constant_key(&self, now: &Self) -> bool {
        self.own_key() == [SINGLETON_KEY]
            && (&self.id, &self.shard) != (&now.id, &now.shard)
            && !now.key.is_empty()
            && now.columns.iter().all(|(name, _)| name != SINGLETON_KEY)
    }
}

impl Object {
    /// Returns whether `key` begins with the constant key, rather than a column of this object.
    fn lacks_constant(&self, key: &[String]) -> bool {
        key.first().is_some_and(|first| first == SINGLETON_KEY)
            && self.column_position(SINGLETON_KEY).is_none()
    }

    /// Returns this object with the columns that a sink with this `key` reads.
    pub fn with_key_column(&self, key: &[String]) -> Cow<'_, Self> {
        let mut object = Cow::Borrowed(self);
        if self.lacks_constant(key) {
            let column = Column {
                name: SINGLETON_KEY.into(),
                ty: ColumnType::Int32,
                nullable: false,
            };
            object.to_mut().columns.push((column, "integer".into()));
        }
        object
    }

    /// Returns the SQL of the relation that has the columns of [`Self::with_key_column`].
    pub fn relation(&self, key: &[String]) -> String {
        let relation = by_id(&self.id, &self.full_name);
        if !self.lacks_constant(key) {
            return relation;
        }
        let own = |(column, _): &(Column, String)| identifier(&column.name) + ", ";
        let own: String = self.columns.iter().map(own).collect();
        format!("(SELECT {own}1 AS {SINGLETON_KEY} FROM {relation})")
    }
}

/// What is known about the keys with which a sink has started.
#[derive(Clone, Copy, Debug)]
pub enum EarlierKey<'a> {
    /// The views of its checkpoint have the keys.
    Recorded(&'a [ViewIdentity]),
    /// The host has recorded these views when the sink was last claimed.
    Claimed(&'a [View]),
    /// The sink cannot be opened with the constant key, perhaps because its settings or its target
    /// have the column that an earlier release chose.
    Assumed,
}

impl EarlierKey<'_> {
    /// Returns what to open a sink with, in this order, if it refuses its configured `views`. `claimed`
    /// has the views of [`Self::Claimed`].
    pub fn alternatives(
        claimed: &[View],
        objects: &[ResolvedObject],
        config: &SessionConfig,
        views: &[View],
    ) -> VecDeque<Vec<View>> {
        let assumed = EarlierKey::Assumed.apply(objects, config, views);
        // The refused attempt may have created the other views' targets with the constant key.
        let differing = (0..views.len()).filter(|at| assumed[*at] != views[*at]);
        let singles = differing.take(MAX_SINGLE_ALTERNATIVES).map(|at| {
            let mut single = views.to_vec();
            single[at] = assumed[at].clone();
            single
        });
        let claimed = EarlierKey::Claimed(claimed).apply(objects, config, views);
        let mut alternatives = VecDeque::new();
        for other in once(claimed).chain(singles).chain([assumed.clone()]) {
            if other != views && !alternatives.contains(&other) {
                alternatives.push_back(other);
            }
        }
        alternatives
    }

    /// Returns the configured `views` of `objects`, with the earlier key in place of each key that
    /// was inferred for at most one row.
    pub fn apply(
        self,
        objects: &[ResolvedObject],
        config: &SessionConfig,
        views: &[View],
    ) -> Vec<View> {
        let mut views = views.to_vec();
        for ((view, found), configured) in views.iter_mut().zip(objects).zip(&config.views) {
            if configured.key.is_empty()
                && config.envelope == Envelope::Upsert
                && let Some(key) = self.of(found, &view.name)
                && let Ok(kept) = found.view(Some(&view.name), &key, config.envelope)
            {
                *view = kept;
            }
        }
        views
    }

    /// Returns the earlier key of the view `name`, if `found` has at most one row and still has the
    /// columns of that key.
    pub fn of(self, found: &ResolvedObject, name: &str) -> Option<Vec<String>> {
        if !found.has_at_most_one_row() {
            return None;
        }
        let key = match self {
            Self::Recorded(views) => views
                .iter()
                .find(|view| view.name == name)?
                .own_key()
                .to_vec(),
            Self::Claimed(views) => views.iter().find(|view| view.name == name)?.own_key_names(),
            Self::Assumed => found.proved_key()?,
        };
        let object = found.object.with_key_column(&key);
        let exists = |name: &String| object.column_position(name).is_some();
        (!key.is_empty() && key.iter().all(exists)).then_some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Table;
    use crate::session::ViewConfig;

    /// The view `total (sum, n)`, of which only `sum` can be NULL, with these proved `keys`.
    fn total(keys: &str) -> ResolvedObject {
        let name = ["db", "s", "total"].map(String::from);
        let mut found = ResolvedObject::named_only("u1".into(), name, "VIEW".into());
        for (name, nullable) in [("sum", true), ("n", false)] {
            let name = name.into();
            let ty = ColumnType::Int64;
            let column = Column { name, ty, nullable };
            found.object.columns.push((column, "bigint".into()));
        }
        let plan = format!("Explained Query:\n  Get // {{ arity: 2, keys: \"{keys}\" }}\n");
        let rows = vec![vec![Some(plan)]];
        found.set_keys(&Table { rows });
        found.takes_constant_key = true;
        found
    }

    #[test]
    fn a_view_with_at_most_one_row_is_read_with_a_constant_key() {
        let found = total("([])");
        let view = found.view(None, &[], Envelope::Upsert).unwrap();
        assert_eq!(view.key_names(), [SINGLETON_KEY]);
        assert_eq!((view.columns.len(), &view.key[..]), (3, &[2][..]));
        assert!(found.proves(&view.key_names()));
        assert_eq!(
            found.object.relation(&view.key_names()),
            r#"(SELECT "sum", "n", 1 AS mz_singleton FROM [u1 AS "db"."s"."total"])"#
        );
        assert_eq!(
            found.object.relation(&["n".into()]),
            r#"[u1 AS "db"."s"."total"]"#
        );
        assert!(!total("([1])").proves(&view.key_names()));
    }

    #[test]
    fn only_an_inferred_constant_key_yields_to_an_earlier_one() {
        for (proved, configured, recorded, expected) in [
            ("([])", None, Some("sum"), "sum"),
            ("([])", None, Some(SINGLETON_KEY), SINGLETON_KEY),
            ("([])", None, Some("dropped"), SINGLETON_KEY),
            ("([])", None, None, "n"),
            ("([])", Some(SINGLETON_KEY), Some("sum"), SINGLETON_KEY),
            ("([1])", None, Some("sum"), "n"),
        ] {
            let found = total(proved);
            let key = Vec::from_iter(configured.map(String::from));
            let view = found.view(None, &key, Envelope::Upsert).unwrap();
            let mut then = [found.object.identity(&view, Envelope::Upsert)];
            then[0].key = Vec::from_iter(recorded.map(String::from));
            let earlier = recorded.map_or(EarlierKey::Assumed, |_| EarlierKey::Recorded(&then));
            let object = "total".into();
            let name = None;
            let views = vec![ViewConfig { object, name, key }];
            let config = SessionConfig::new("s".into(), "d".into(), views, Envelope::Upsert);
            let views = earlier.apply(&[found], &config, &[view]);
            assert_eq!(views[0].key_names(), [expected], "{proved} {recorded:?}");
        }
    }

    #[test]
    fn a_refusing_sink_is_offered_the_constant_key_only_if_it_declares_or_had_it() {
        let keys =
            |views: &[View]| Vec::from_iter(views.iter().flat_map(View::key_names)).join(" ");
        for (is_declared, claimed, first, then) in [
            (false, None, "n n", &[][..]),
            (false, Some(SINGLETON_KEY), "n n", &["mz_singleton n"]),
            (
                true,
                None,
                "mz_singleton mz_singleton",
                &["n mz_singleton", "mz_singleton n", "n n"],
            ),
        ] {
            let mut found = total("([])");
            found.takes_constant_key = is_declared;
            let view = |name, key: Option<&str>| {
                let key = Vec::from_iter(key.map(String::from));
                found.view(Some(name), &key, Envelope::Upsert).unwrap()
            };
            let views = ["a", "b"].map(|name| view(name, None));
            let claimed = Vec::from_iter(claimed.map(|key| view("a", Some(key))));
            let configured = ViewConfig {
                object: "total".into(),
                name: None,
                key: Vec::new(),
            };
            let configured = vec![configured; 2];
            let config = SessionConfig::new("s".into(), "d".into(), configured, Envelope::Upsert);
            let objects = [found.clone(), found.clone()];
            let others = EarlierKey::alternatives(&claimed, &objects, &config, &views);
            assert_eq!(keys(&views), first);
            assert_eq!(Vec::from_iter(others.iter().map(|views| keys(views))), then);
        }
    }
}
