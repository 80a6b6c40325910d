//! Puts the columns that choose a row's destination into its key, as `mz:routing` asks.
//!
//! A delete has only its key, and must find the destination too. With those columns in the key, a row
//! that moves arrives as a delete for the old destination and a put for the new one.

use mz_sink_text::Template;
use serde_json::Value;

use super::{CatalogError, Object, ViewSetting};
use crate::checkpoint::ViewIdentity;
use crate::declaration::DeclaredRouting;
use crate::types::View;

/// The settings of a sink that choose the destination of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Routing {
    templates: ViewSetting,
    /// `Some` if only the views that are stored as members of sets are routed.
    members: Option<ViewSetting>,
}

impl Routing {
    /// Resolves a component's declaration with `settings`, its `[sink]` table.
    pub(crate) fn new(declared: Option<&DeclaredRouting>, settings: &Value) -> Self {
        let select = |path: &String| ViewSetting::select(settings, path);
        declared.map_or_else(Self::default, |declared| Self {
            templates: select(&declared.template),
            members: declared.member.as_ref().map(select),
        })
    }

    /// Returns the columns of `object` that the template of `view` names. The sink reports an invalid template.
    pub(super) fn columns(&self, view: &str, object: &Object) -> Vec<String> {
        let names = Vec::from_iter(object.columns.iter().map(|(column, _)| &*column.name));
        self.columns_among(view, &names)
    }

    fn columns_among(&self, view: &str, names: &[&str]) -> Vec<String> {
        let parse = |text: &String| Template::parse_among(text, names).ok();
        let template = self.templates.of(view).and_then(parse);
        template.map_or_else(Vec::new, |template| template.columns)
    }

    /// Refuses a template of `view` that names a column of `then` which `object` lacks. The sink could take
    /// those braces literally, and send the rows of all values to one place.
    pub(crate) fn check_keeps_columns(
        &self,
        view: &str,
        then: &ViewIdentity,
        object: &Object,
    ) -> Result<(), CatalogError> {
        let names = Vec::from_iter(then.columns.iter().map(|(name, _)| name.as_str()));
        let kept = self.columns(view, object);
        let mut named = self.columns_among(view, &names).into_iter();
        match named.find(|column| !kept.contains(column)) {
            Some(column) => Err(CatalogError::RoutingColumnLost {
                view: view.into(),
                column,
            }),
            None => Ok(()),
        }
    }

    /// Returns the key of a view whose rows are members of sets: the columns that name the set, and the
    /// member. It replaces the view's own key, because a set can hold each member only once.
    pub(super) fn member_key(&self, view: &str, object: &Object) -> Option<Vec<String>> {
        let member = self.members.as_ref()?.of(view)?;
        object.column_position(member)?;
        let mut key = self.columns(view, object);
        key.retain(|column| column != member);
        key.push(member.clone());
        Some(key)
    }

    /// Appends the columns that choose the destination to the key of `view`, unless it has them.
    pub(super) fn join(&self, view: &mut View, object: &Object) {
        if self.members.is_some() {
            return;
        }
        for name in self.columns(&view.name, object) {
            let position = view.columns.iter().position(|column| column.name == name);
            if let Some(position) = position.filter(|position| !view.key.contains(position)) {
                view.key.push(position);
                view.joined += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::catalog::{ResolvedObject, SINGLETON_KEY, check_identity};
    use crate::declaration::Declaration;
    use crate::types::{Column, ColumnType, Envelope};

    fn orders(declared: &Value, settings: &Value) -> ResolvedObject {
        let full_name = ["db", "s", "orders"].map(String::from);
        let mut found = ResolvedObject::named_only("u1".into(), full_name, "TABLE".into());
        for name in ["id", "tenant", "total"] {
            let column = Column {
                name: name.into(),
                ty: ColumnType::Int32,
                nullable: false,
            };
            found.object.columns.push((column, "integer".into()));
        }
        let declaration = Declaration::parse(&json!({ "mz:routing": declared }).to_string());
        found.routing = Arc::new(Routing::new(declaration.routing.as_ref(), settings));
        found
    }

    fn view(found: &ResolvedObject, key: &str, envelope: Envelope) -> View {
        let key = Vec::from_iter(key.split_whitespace().map(String::from));
        found.view(None, &key, envelope).unwrap()
    }

    #[test]
    fn a_column_that_names_the_destination_joins_the_key_of_upserts() {
        let declared = json!({ "template": "streams/{view}" });
        for (template, key, envelope, expected, joined) in [
            ("s:{tenant}", "id", Envelope::Upsert, "id tenant", 1),
            ("s:{tenant}", "TENANT id", Envelope::Upsert, "tenant id", 0),
            ("s:{tenant}", "id", Envelope::Diff, "id", 0),
            ("s:{{tenant}}", "id", Envelope::Upsert, "id", 0),
            ("{tag}:{Tenant}", "id", Envelope::Upsert, "id", 0),
        ] {
            let settings = json!({ "streams": { "orders": template, "other": "{total}" } });
            let view = view(&orders(&declared, &settings), key, envelope);
            assert_eq!(view.key_names().join(" "), expected, "{template}");
            assert_eq!(view.joined, joined, "{template}");
        }
    }

    #[test]
    fn the_constant_key_can_be_joined_too() {
        let found = orders(&json!({ "template": "to" }), &json!({ "to": "{tenant}" }));
        let key = view(&found, SINGLETON_KEY, Envelope::Upsert).key_names();
        assert_eq!(key, [SINGLETON_KEY, "tenant"]);
        assert!(found.object.relation(&key).contains("1 AS mz_singleton"));
    }

    #[test]
    fn a_set_and_its_member_replace_the_key() {
        let declared = json!({ "template": "views/{view}/key", "member": "views/{view}/member" });
        for (own, key, expected) in [
            (json!({ "key": "s:{tenant}" }), "id", "id"),
            (
                json!({ "key": "s:{tenant}", "member": "total" }),
                "id",
                "tenant total",
            ),
            (json!({ "key": "s:{id}", "member": "id" }), "", "id"),
            (json!({ "member": "total" }), "", "total"),
        ] {
            let found = orders(&declared, &json!({ "views": { "orders": own } }));
            let key = view(&found, key, Envelope::Upsert).key_names();
            assert_eq!(key.join(" "), expected);
        }
    }

    #[test]
    fn a_name_that_begins_to_route_is_not_mistaken_for_another_key() {
        let identity = |to: &str, key: &str| {
            let found = orders(&json!({ "template": "to" }), &json!({ "to": to }));
            let view = view(&found, key, Envelope::Upsert);
            found.object.identity(&view, Envelope::Upsert)
        };
        let routed = identity("s:{tenant}", "id");
        let error = check_identity(&identity("s", "id"), &routed).unwrap_err();
        assert!(error.to_string().contains("{{tenant}}"), "{error}");
        let error = check_identity(&identity("s:{tenant}", "id tenant"), &routed).unwrap_err();
        assert!(matches!(error, CatalogError::ConfigurationChanged { .. }));
    }
}
