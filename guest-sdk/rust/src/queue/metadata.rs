//! The attributes and the ordering group that a message takes from the columns of its row.

use std::collections::BTreeMap;

use crate::routing::RowTemplate;
use crate::text::Template;
use crate::wording::invalid;
use crate::{Failure, Result, View};

/// The settings that take a message's metadata from columns.
pub struct MetadataSettings<'a> {
    /// The template of each attribute, by the attribute's name.
    pub attributes: &'a BTreeMap<String, String>,
    /// The template of the ordering group.
    pub group: Option<&'a str>,
    /// Whether `source.envelope` is `diff`, so that a delete has its whole row.
    pub is_diff: bool,
}

/// What a service accepts as metadata.
pub struct MetadataRules {
    /// The name of the setting for the ordering group, such as `sink.ordering_key`.
    pub group_setting: &'static str,
    /// The names of the attributes that the sink sets itself.
    pub own_attributes: &'static [&'static str],
    /// The maximum number of attributes, including `own_attributes`.
    pub max_attributes: usize,
    /// The rule for an attribute's name.
    pub name: TextRule,
    /// The rule for an attribute's value.
    pub value: TextRule,
    /// The rule for an ordering group.
    pub group: TextRule,
}

/// A service's rule for a text.
pub struct TextRule {
    /// Returns whether the text keeps the rule.
    pub accepts: fn(&str) -> bool,
    /// The rule as a clause, for messages.
    pub wording: &'static str,
}

/// The metadata of one message, besides the sink's own attributes.
pub struct Metadata<'a> {
    /// The name and the value of each attribute.
    pub attributes: Vec<(&'a str, String)>,
    /// The ordering group, unless the sink derives it from the key.
    pub group: Option<String>,
}

/// The templates that apply to one view.
#[derive(Default)]
pub(super) struct ViewMetadata {
    attributes: Vec<(String, RowTemplate)>,
    group: Option<RowTemplate>,
}

impl ViewMetadata {
    /// Checks the settings, and returns the templates of each view. A template applies to the views that have
    /// its columns.
    pub fn of_views(
        settings: &MetadataSettings<'_>,
        rules: &MetadataRules,
        views: &[View],
        has_previous_rows: bool,
    ) -> Result<Vec<Self>> {
        let room = rules.max_attributes - rules.own_attributes.len();
        if settings.attributes.len() > room {
            let problem = format!("sink.attributes has more than {room} entries");
            return Err(invalid(problem).advise("remove some of them"));
        }
        let has_whole_deletes = has_previous_rows || settings.is_diff;
        let mut all = Vec::from_iter(views.iter().map(|_| Self::default()));
        for (name, text) in settings.attributes {
            check_name(name, rules)?;
            let setting = format!("sink.attributes.{name}");
            let templates = bind(&setting, text, &rules.value, views, has_whole_deletes)?;
            for (own, template) in all.iter_mut().zip(templates) {
                let attribute = template.map(|template| (name.clone(), template));
                own.attributes.extend(attribute);
            }
        }
        if let Some(text) = settings.group {
            let setting = rules.group_setting;
            let templates = bind(setting, text, &rules.group, views, has_whole_deletes)?;
            for (own, template) in all.iter_mut().zip(templates) {
                own.group = template;
            }
        }
        Ok(all)
    }

    /// Returns the metadata of a row, which is a JSON object, or the reason for its dead letter.
    pub fn of_row(&self, row: &str, rules: &MetadataRules) -> Result<Metadata<'_>, Failure> {
        let render = |template: &RowTemplate, rule: &TextRule| {
            let text = template.of_json(row)?;
            if (rule.accepts)(&text) {
                Ok(text)
            } else {
                Err(template.impossible(rule.wording))
            }
        };
        let mut attributes = Vec::new();
        for (name, template) in &self.attributes {
            attributes.push((name.as_str(), render(template, &rules.value)?));
        }
        let group = self.group.as_ref().map(|group| render(group, &rules.group));
        Ok(Metadata {
            attributes,
            group: group.transpose()?,
        })
    }
}

fn check_name(name: &str, rules: &MetadataRules) -> Result {
    let problem = if rules.own_attributes.contains(&name) {
        "the sink sets that attribute itself"
    } else if (rules.name.accepts)(name) {
        return Ok(());
    } else {
        rules.name.wording
    };
    let problem = format!("sink.attributes cannot have the name {name:?}: {problem}");
    Err(invalid(problem).advise("choose another name"))
}

/// Returns the template `text` for each view that has its columns.
fn bind(
    setting: &str,
    text: &str,
    rule: &TextRule,
    views: &[View],
    has_whole_deletes: bool,
) -> Result<Vec<Option<RowTemplate>>> {
    let template =
        Template::parse(text).map_err(|problem| invalid(format!("{setting} {problem}")))?;
    let shortest = template.literals.join("0");
    if !(rule.accepts)(&shortest) {
        return Err(invalid(format!("{setting} is invalid: {}", rule.wording)));
    }
    let mut templates = Vec::new();
    for view in views {
        let is_column = |name: &str| view.columns.iter().any(|column| column.name == name);
        if template.columns.is_empty() && is_column(text) {
            let problem = format!("{setting} has no braces, so it is the same for every row");
            return Err(invalid(problem).advise(format!("write \"{{{text}}}\" for the column")));
        }
        let bound = RowTemplate::new(setting, &template, view)?;
        if !has_whole_deletes && let Some(bound) = &bound {
            check_deletes(bound, view)?;
        }
        templates.push(bound);
    }
    if !views.is_empty() && templates.iter().all(Option::is_none) {
        let columns = template.columns.join("` and `");
        let problem = format!("{setting} names `{columns}`, which no view has");
        return Err(invalid(problem).advise("correct or remove it"));
    }
    Ok(templates)
}

fn check_deletes(template: &RowTemplate, view: &View) -> Result {
    let Some(column) = template.columns().find(|column| !view.key.contains(column)) else {
        return Ok(());
    };
    let column = &view.columns[column].name;
    let problem = format!(
        "{} names the column `{column}`, but a deletion has only the key of `{}`",
        template.setting(),
        view.name
    );
    Err(invalid(problem).advise(format!(
        "add {column} to source.key, or set sink.event_format = \"before-after\"; an existing sink \
         then needs `mz-wasm-sink resnapshot`, which sends every row"
    )))
}
