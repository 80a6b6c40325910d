//! The settings `index` and `alias` with columns in braces, which give each value an alias of its own.
//!
//! | setting | behind the alias of a value |
//! | --- | --- |
//! | `index = "orders-{month}"` | a [partition](crate::partitions): an index with only the rows of that value |
//! | `alias = "orders-{tenant}"` | the view's one index, with a filter |

use mz_sink_guest::convergent::Names;
use mz_sink_guest::routing::RowTemplate;
use mz_sink_guest::text::Template;
use mz_sink_guest::{Chunk, Clock, Error, Failure, Http, Log, View};
use serde_json::{Map, Value, json};

use crate::config::{self, Config, MAX_NAME_LEN, check_name, invalid, is_forbidden};
use crate::fields::Table;
use crate::partitions;
use crate::readers::definition;
use crate::requests::is_control_index;
use crate::sink::OpenSearch;
use crate::strays::exact_name;
use crate::value_aliases;

const SEPARATORS: [char; 3] = ['-', '_', '.'];

/// The field types in which a term matches only one value of a column that can be in a name.
const EXACT_TYPES: [&str; 8] = [
    "keyword",
    "byte",
    "short",
    "integer",
    "long",
    "unsigned_long",
    "boolean",
    "date",
];

/// How the rows of a view get their aliases.
#[derive(Debug)]
pub(crate) struct Route {
    template: RowTemplate,
    /// The field to filter by for each column of the template. `None` if each value has a partition.
    filtered: Option<Vec<String>>,
    max_alias_len: usize,
}

/// The setting `index` as it was written.
pub(crate) struct IndexSetting {
    pub(crate) verbatim: String,
    /// `Some` if the setting names a column.
    template: Option<Template>,
}

impl IndexSetting {
    /// Parses `config.index`, and replaces it by the alias that covers all rows.
    pub(crate) fn take(config: &mut Config, views: &[View]) -> Result<Self, Error> {
        let columns = views.iter().flat_map(|view| &view.columns);
        let columns = Vec::from_iter(columns.map(|column| column.name.as_str()));
        let template = Template::parse_among(&config.index, &columns);
        let template = template.map_err(|problem| invalid(format!("`index` {problem}")))?;
        let covering = match template.literals.as_slice() {
            [_, .., suffix] => format!("{}{suffix}", head("index", &template)?),
            literals => literals.concat(),
        };
        Ok(Self {
            verbatim: std::mem::replace(&mut config.index, covering),
            template: (!template.columns.is_empty()).then_some(template),
        })
    }
}

/// Gives each table its route, if `index` or `alias` names a column. `aliases` cover the rows of each view.
pub(crate) fn assign(
    config: &Config,
    index: &IndexSetting,
    views: &[View],
    aliases: &[String],
    tables: &mut [Table],
) -> Result<(), Error> {
    let (setting, template) = match (&index.template, &config.alias) {
        (None, None) => return Ok(()),
        (Some(template), None) => ("index", template.clone()),
        (None, Some(alias)) => ("alias", parse_alias(alias)?),
        (Some(_), Some(_)) => {
            return Err(
                invalid("`alias` cannot be combined with a column in `index`")
                    .advise("name all columns in one of the two settings"),
            );
        }
    };
    let head = head(setting, &template)?;
    check_name(setting, &template.literals.join("0"))?;
    let mut prefixes: Vec<String> = Vec::new();
    for ((view, covering), table) in views.iter().zip(aliases).zip(tables) {
        let mut own = template.clone();
        own.literals[0].replace_range(..head.len(), &config::alias(head, &view.name, views.len()));
        let prefix = &own.literals[0];
        if prefixes
            .iter()
            .any(|other| other.starts_with(prefix) || prefix.starts_with(other))
        {
            let problem = format!("two views could get the same alias, such as `{prefix}0`");
            return Err(invalid(problem).advise(format!("rename view `{}`", view.name)));
        }
        prefixes.push(prefix.clone());
        table.route = Some(Route::new(setting, &own, view, covering, table)?);
    }
    Ok(())
}

/// Returns the text before the first column of `template`, without separators at its end.
fn head<'a>(setting: &str, template: &'a Template) -> Result<&'a str, Error> {
    let head = template.literals[0].trim_end_matches(SEPARATORS);
    if head.is_empty() {
        return Err(invalid(format!("`{setting}` must not begin with a column"))
            .advise("put a prefix before it, as in `orders-{month}`"));
    }
    Ok(head)
}

fn parse_alias(alias: &str) -> Result<Template, Error> {
    let template =
        Template::parse(alias).map_err(|problem| invalid(format!("`alias` {problem}")))?;
    if template.columns.is_empty() {
        return Err(invalid("`alias` names no column").advise(
            "put the column in braces, as in `products-{tenant}`, or remove the setting: readers \
             find all rows under `index`",
        ));
    }
    Ok(template)
}

/// The routes by the names of their views, as the control document records them.
pub(crate) fn recorded(tables: &[Table]) -> Map<String, Value> {
    let entry = |table: &Table| {
        let bound = &table.route.as_ref()?.template;
        let Template { literals, columns } = bound.template();
        Some((
            table.view.clone(),
            json!([bound.setting(), literals, columns]),
        ))
    };
    tables.iter().filter_map(entry).collect()
}

impl Route {
    fn new(
        setting: &str,
        template: &Template,
        view: &View,
        covering: &str,
        table: &Table,
    ) -> Result<Self, Error> {
        let name = format!("sink.{setting}");
        let bound = RowTemplate::new(&name, template, view)?.ok_or_else(|| {
            let columns = template.columns.join("` and `");
            invalid(format!(
                "{name} names `{columns}`, but view `{}` lacks such a column",
                view.name
            ))
            .advise("correct the setting, or add the column to the view")
        })?;
        let suffixes =
            Names::MAX_SUFFIX_LEN + partitions::MAX_SUFFIX_LEN + value_aliases::INFIX.len();
        let max_alias_len = MAX_NAME_LEN.saturating_sub(covering.len() + suffixes);
        if template.literals.join("0").len() > max_alias_len {
            return Err(invalid(format!("{name} leaves no room for values")).advise("shorten it"));
        }
        let fields = bound.columns().map(|column| filter_field(table, column));
        let filtered = (setting == "alias").then(|| fields.collect::<Result<Vec<_>, _>>());
        Ok(Self {
            filtered: filtered.transpose()?,
            template: bound,
            max_alias_len,
        })
    }

    /// Whether each value has an index of its own.
    pub(crate) fn has_partitions(&self) -> bool {
        self.filtered.is_none()
    }

    /// The text with which all aliases begin.
    pub(crate) fn prefix(&self) -> &str {
        &self.template.template().literals[0]
    }

    /// The alias of a row, or the reason for its dead letter. See also [`OpenSearch::check_alias`].
    pub(crate) fn alias(&self, chunk: &Chunk, row: usize) -> Result<String, Failure> {
        self.template.of_chunk(chunk, row)
    }

    /// The filter of a row's alias.
    pub(crate) fn filter(&self, chunk: &Chunk, row: usize) -> Value {
        let term = |(at, field): (usize, &String)| {
            let mut value = Vec::new();
            self.template.push_value(at, chunk, row, &mut value);
            json!({ "term": { field: String::from_utf8_lossy(&value) } })
        };
        let mut filter = definition()["filter"].take();
        if let Some(fields) = &self.filtered {
            filter["bool"]["filter"] = fields.iter().enumerate().map(term).collect();
        }
        filter
    }
}

/// Whether a template with these `literals` can give `name`, judging by its first and last.
fn can_give(literals: &[String], name: &str) -> bool {
    let [first, .., last] = literals else {
        return false;
    };
    let values = name
        .strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last));
    values.is_some_and(|values| !values.is_empty())
}

/// Whether a field in `mapping` has `copy_to` with the field `name`.
fn is_copied_to(mapping: &Value, name: &str) -> bool {
    let targets = &mapping["copy_to"];
    let mut members = mapping.as_object().into_iter().flatten();
    targets == name
        || targets
            .as_array()
            .is_some_and(|all| all.iter().any(|target| target == name))
        || members.any(|(_, member)| is_copied_to(member, name))
}

/// The field in which a term finds exactly the rows with one value of `column`.
fn filter_field(table: &Table, column: usize) -> Result<String, Error> {
    let field = table.fields.iter().find(|field| field.column == column);
    let is_exact = |name: &String| {
        let path = format!("/properties/{}", name.replace('~', "~0").replace('/', "~1"));
        let definition = table.mapping.pointer(&path.replace('.', "/fields/"));
        definition.is_some_and(|definition| {
            let ignores_values = definition["ignore_above"]
                .as_u64()
                .is_some_and(|max| max < MAX_NAME_LEN as u64);
            EXACT_TYPES.iter().any(|kind| definition["type"] == *kind)
                && definition["normalizer"].is_null()
                && !ignores_values
        })
    };
    let name = field.and_then(|field| exact_name(table, field));
    if let Some(field) = field.filter(|field| is_copied_to(&table.mapping, &field.name)) {
        let problem = format!(
            "sink.alias filters by `{}`, but another field is copied to it",
            field.name
        );
        return Err(invalid(problem).advise("copy to another field"));
    }
    name.filter(is_exact).ok_or_else(|| {
        let column = &table.columns[column].name;
        invalid(format!(
            "sink.alias names the column `{column}` of `{}`, but its field cannot tell all values apart",
            table.view
        ))
        .advise(format!(r#"set `fields = {{ {} = {{ type = "keyword" }} }}`"#, json!(column)))
    })
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Returns the reason for a dead letter if no row can have `alias`, which `route` has given.
    pub(crate) fn check_alias(&self, route: &Route, alias: &str) -> Result<(), Failure> {
        let control = &self.owner.control;
        let is_reserved = alias == control
            || is_control_index(alias.trim_end_matches("-document"), control)
            || self.aliases.iter().any(|covering| covering == alias)
            || self
                .names
                .iter()
                .any(|names| alias.starts_with(names.prefix()));
        let rule = if alias.contains(|c: char| is_forbidden(c) || c.is_control()) {
            "an alias has no space, no control character, and none of \" * \\ < | , > / ? # :"
                .into()
        } else if alias.len() > route.max_alias_len {
            format!(
                "an alias of this sink has at most {} bytes",
                route.max_alias_len
            )
        } else if is_reserved {
            "the sink needs that name itself".into()
        } else {
            return Ok(());
        };
        Err(route.template.impossible(&rule))
    }

    /// Fails if readers could take an alias that has all rows of a view for that of a value. The names of
    /// both depend on whether the sink has one view or several.
    pub(crate) fn check_covering_aliases(&self) -> Result<(), Error> {
        let routes = self.tables.iter().filter_map(|table| table.route.as_ref());
        let configured =
            Vec::from_iter(routes.map(|route| route.template.template().literals.clone()));
        let find = |aliases: &[String], templates: &[Vec<String>]| {
            let is_taken =
                |alias: &&String| templates.iter().any(|literals| can_give(literals, alias));
            let alias = aliases.iter().find(is_taken)?;
            Some(format!(
                "the alias `{alias}` has the rows of all values, but is named like that of one value"
            ))
        };
        if let Some(problem) = find(&self.aliases, &configured) {
            return Err(
                invalid(problem).advise("give `alias` a prefix that `index` does not begin with")
            );
        }
        let former = Vec::from_iter(self.document.former_aliases().into_keys());
        let problem = find(&former, &configured)
            .or_else(|| find(&self.aliases, &self.document.stored_templates()));
        problem.map_or(Ok(()), |problem| {
            Err(Error::permanent("settings-changed", problem).advise(
                "restore the sink's views and settings. To make this change, run `mz-wasm-sink retire` with \
                 them and start again, or start another sink with another `index`",
            ))
        })
    }

    /// Fails if `index` names a column, and the sink has indices from when it took the braces literally.
    pub(crate) fn check_not_verbatim(&self, index: &IndexSetting) -> Result<(), Error> {
        let verbatim = &index.verbatim;
        if *verbatim == self.config.index {
            return Ok(());
        }
        let control = self.config.control_index.clone();
        let control = control.unwrap_or_else(|| format!("{verbatim}-control"));
        for table in &self.tables {
            let alias = config::alias(verbatim, &table.view, self.tables.len());
            let names = Names::new(&alias, &control, &self.owner.sink_id);
            if !self
                .client
                .indices(&format!("{}*", names.prefix()))?
                .is_empty()
            {
                let doubled = verbatim.replace('{', "{{").replace('}', "}}");
                let problem = format!(
                    "`index` names a column in braces, but the sink has used `{verbatim}` as a single alias"
                );
                return Err(Error::permanent("settings-changed", problem).advise(format!(
                    "to keep that alias, set `index` to \"{doubled}\". To get an index for each value, \
                     run `mz-wasm-sink retire` with that setting, and then start the sink with the present one"
                )));
            }
        }
        Ok(())
    }
}
