//! Describes what a sink reads and where it writes, using only its configuration.

use mz_sink_config::Config;
use mz_sink_config::parse_url;
use mz_sink_core::catalog::split_name;
use mz_sink_core::statements::identifier;
use mz_sink_message::{Message, assign};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::state::address;

/// The name of the built-in component that writes tables.
const POSTGRES: &str = "postgres";

const DEFAULT_SCHEMA: &str = "public";

/// The conventional names of the settings that select a sink's table, index or similar collection.
const COLLECTIONS: [&str; 7] = [
    "namespace",
    "index",
    "table",
    "topic",
    "stream",
    "store",
    "bucket",
];

/// The maximum number of names to list. A longer list ends with "and N more".
const MAX_LISTED: usize = 3;

/// A human-readable description of a sink's source and target. It contains no credentials or HTTP
/// paths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The names of the views that the sink reads.
    pub source: String,
    /// The tables or the collection that the sink writes to, and their server.
    pub target: String,
}

impl Route {
    /// Describes the route of `config`. `component` is the name that the component reports.
    pub fn of(config: &Config, component: &str) -> Self {
        let objects = config.source.objects();
        let servers = listed(servers(config));
        let collection = if component == POSTGRES {
            let tables = tables(config).into_iter();
            let tables: Vec<_> = tables.map(|(_, table)| full_name(config, &table)).collect();
            let noun = if tables.len() == 1 { "table" } else { "tables" };
            Some(format!("the {noun} {}", listed(tables)))
        } else {
            let named =
                |setting: &&str| Some(format!("the {setting} {}", config.sink[setting].as_str()?));
            COLLECTIONS.iter().find_map(named)
        };
        Self {
            source: listed(objects.iter().map(|object| object.label().into()).collect()),
            target: match collection {
                Some(collection) if servers.is_empty() => collection,
                Some(collection) => format!("{collection} at {servers}"),
                None if servers.is_empty() => format!("the component {component}"),
                None => servers,
            },
        }
    }
}

impl std::fmt::Display for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "from {} to {}", self.source, self.target)
    }
}

fn listed(mut items: Vec<String>) -> String {
    items.dedup();
    match items.len().saturating_sub(MAX_LISTED) {
        0 => items.join(", "),
        more => format!("{} and {more} more", items[..MAX_LISTED].join(", ")),
    }
}

fn servers(config: &Config) -> Vec<String> {
    let origin = |url: &str| {
        let url = parse_url(url)
            .ok()
            .filter(|url| url.scheme().starts_with("http"))?;
        Some(url.origin().ascii_serialization())
    };
    let settings = config.sink.as_object().into_iter().flatten();
    let urls = settings.filter(|(name, _)| name.ends_with("url") || *name == "endpoint");
    let named: Vec<_> = urls.filter_map(|(_, url)| origin(url.as_str()?)).collect();
    if !named.is_empty() {
        return named;
    }
    let mut addresses = config.target_addresses();
    if addresses.is_empty() && config.postgres_for_sink().next().is_none() {
        return config
            .grants
            .http
            .iter()
            .filter_map(|grant| origin(&grant.url))
            .collect();
    }
    let connection = connection(config);
    if addresses.len() > 1 {
        addresses.retain(|setting, _| setting.ends_with(&format!(".{connection}.url")));
    }
    // Under `serve`, show only the connection's name: its address belongs to the operator, not to
    // the tenant.
    if addresses.is_empty() || config.is_served() {
        return vec![format!("the connection {connection}")];
    }
    addresses.into_values().collect()
}

/// Returns the name of the connection that the sink uses.
fn connection(config: &Config) -> &str {
    config.sink["connection"].as_str().unwrap_or("main")
}

fn schema(config: &Config) -> &str {
    config.sink["schema"].as_str().unwrap_or(DEFAULT_SCHEMA)
}

fn is_plain(name: &str) -> bool {
    name.chars()
        .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}

fn full_name(config: &Config, table: &str) -> String {
    let quoted = |name: &str| {
        if is_plain(name) {
            name.into()
        } else {
            identifier(name)
        }
    };
    format!("{}.{}", quoted(schema(config)), quoted(table))
}

/// Returns each view's name, paired with the name of its target table.
fn tables(config: &Config) -> Vec<(String, String)> {
    let views = config.source.views().into_iter();
    let names = views.filter_map(|view| view.name_in_sink());
    let with_table = |view: String| {
        let table = config.sink["tables"][&view]["name"]
            .as_str()
            .unwrap_or(&view)
            .to_owned();
        (view, table)
    };
    names.map(with_table).collect()
}

/// Returns a warning for each setting that appears to select the PostgreSQL sink's target schema,
/// but does not.
pub(crate) fn schema_warnings(config: &Config, component: &str) -> Vec<Message> {
    let mut warnings = Vec::new();
    if component != POSTGRES {
        return warnings;
    }
    let set = |setting: &str, value: &str| assign(setting, &json!(value).to_string());
    for (view, table) in tables(config) {
        if let Some((schema, name)) = table.rsplit_once('.')
            && table != view
        {
            let key = if is_plain(&view) {
                view
            } else {
                json!(view).to_string()
            };
            let problem = format!(
                "a dot in a table's name selects no schema, so the sink writes to {}",
                full_name(config, &table)
            );
            let settings = [
                set("sink.schema", schema),
                set(&format!("sink.tables.{key}.name"), name),
            ];
            warnings.push(
                Message::new(problem).advise_with("for that schema, set {} and {}", settings),
            );
        }
    }
    let url = address::connection_url(config, connection(config));
    let intended = url.and_then(|url| first_of_search_path(&url));
    if let Some(intended) =
        intended.filter(|intended| schema(config) == DEFAULT_SCHEMA && intended != DEFAULT_SCHEMA)
    {
        let problem = "the search_path in the URL selects no schema, so the sink writes to public";
        warnings.push(
            Message::new(problem)
                .advise_with("for that schema, set {}", [set("sink.schema", &intended)]),
        );
    }
    warnings
}

fn first_of_search_path(url: &str) -> Option<String> {
    let mut parameters = url::form_urlencoded::parse(url.split_once('?')?.1.as_bytes());
    let (_, options) = parameters.find(|(name, _)| name == "options")?;
    let (_, path) = options
        .split_once("search_path=")
        .or(options.split_once("search-path="))?;
    let schemas = path.split(' ').next()?.split(',');
    schemas
        .filter_map(|name| split_name(name)?.pop())
        .find(|name| name != "$user")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &str) -> Config {
        let text = format!(
            "sink_id = 's'\nmaterialize.url = 'postgres://u@m'\nsource.object = 'db.s.t'\n{settings}"
        );
        let path = std::path::Path::new("s.toml");
        let document = mz_sink_config::Document::parse(&text, path).unwrap();
        document.config(path, |_| None).unwrap()
    }

    #[test]
    fn a_schema_in_the_wrong_place_gets_a_warning_and_the_real_name() {
        for (query, settings, table, warns) in [
            ("", "", "public.t", false),
            (
                "",
                "sink.tables.t.name = 'marts.t'",
                "public.\"marts.t\"",
                true,
            ),
            (
                "?options=-c%20search_path%3Dmarts,public",
                "",
                "public.t",
                true,
            ),
            (
                "?options=-csearch_path=marts",
                "sink.schema = 'marts'",
                "marts.t",
                false,
            ),
            (
                "?options=-csearch_path=public,extensions",
                "",
                "public.t",
                false,
            ),
        ] {
            let config = config(&format!(
                "postgres.main.url = 'postgres://u@h/d{query}'\n{settings}"
            ));
            let expected = format!("from db.s.t to the table {table} at postgres://h/d");
            assert_eq!(Route::of(&config, POSTGRES).to_string(), expected);
            let warnings = schema_warnings(&config, POSTGRES);
            assert_eq!(warnings.len(), usize::from(warns), "{query} {settings}");
            assert!(
                warnings
                    .iter()
                    .all(|warning| warning.to_string().contains("sink.schema = \"marts\""))
            );
        }
    }

    #[test]
    fn the_path_of_a_url_is_not_shown() {
        let config = config("sink.url = 'https://h/token?key=k'");
        assert_eq!(Route::of(&config, "webhook").target, "https://h");
    }
}
