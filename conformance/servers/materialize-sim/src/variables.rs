//! Session variables.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::SqlError;
use crate::parser::duration;

/// `(name, default, whether the client gets it after the login)`.
const VARIABLES: &[(&str, &str, bool)] = &[
    ("application_name", "", true),
    ("client_encoding", "UTF8", true),
    ("DateStyle", "ISO, MDY", true),
    ("integer_datetimes", "on", true),
    ("server_version", "9.5.0", true),
    ("standard_conforming_strings", "on", true),
    ("TimeZone", "UTC", true),
    ("IntervalStyle", "postgres", true),
    ("cluster", "quickstart", true),
    ("cluster_replica", "", true),
    ("default_cluster_replication_factor", "1", true),
    ("database", "materialize", true),
    ("search_path", "public", true),
    ("mz_version", "", true),
    ("idle_in_transaction_session_timeout", "2 min", false),
    ("statement_timeout", "1 min", false),
    ("transaction_isolation", "strict serializable", false),
    ("max_result_size", "1GB", false),
    ("max_query_result_size", "1GB", false),
    ("max_connections", "5000", false),
    ("client_min_messages", "notice", false),
    ("extra_float_digits", "3", false),
    ("auto_route_catalog_queries", "on", false),
    ("current_object_missing_warnings", "on", false),
    ("welcome_message", "on", false),
    ("enable_index_options", "on", false),
];

/// The name of the system user, and of its default cluster.
pub(crate) const SYSTEM: &str = "mz_system";

/// Variables that only ALTER SYSTEM can set, in addition to [`VARIABLES`].
const SYSTEM_VARIABLES: &[&str] = &[
    "enable_alter_table_add_column",
    "enable_rbac_checks",
    "enable_refresh_every_mvs",
    "enable_replacement_materialized_views",
    "enable_logical_compaction_window",
];

/// Whether ALTER SYSTEM can set it.
pub(crate) fn is_known_to_the_system(name: &str) -> bool {
    let variables = VARIABLES.iter().map(|(name, _, _)| name);
    variables
        .chain(SYSTEM_VARIABLES)
        .any(|known| known.eq_ignore_ascii_case(name))
}

/// The variables of one session.
pub(crate) struct Variables {
    values: BTreeMap<&'static str, String>,
    defaults: BTreeMap<&'static str, String>,
}

impl Variables {
    /// The defaults of the server and the role, and the values of the client's startup message.
    pub(crate) fn new(
        version: &str,
        role_defaults: &BTreeMap<String, String>,
        parameters: &BTreeMap<String, String>,
    ) -> Self {
        let mut values: BTreeMap<_, _> = VARIABLES
            .iter()
            .map(|(name, value, _)| (*name, (*value).to_owned()))
            .collect();
        values.insert("mz_version", version.to_owned());
        if parameters.get("user").is_some_and(|user| user == SYSTEM) {
            values.insert("cluster", SYSTEM.to_owned());
        }
        let mut variables = Self {
            defaults: values.clone(),
            values,
        };
        for (name, value) in role_defaults.iter().chain(parameters) {
            if name == "options" {
                for (name, value) in startup_options(value) {
                    // For an unknown startup option, a real server only sends a notice.
                    let _ = variables.set(name, value);
                }
            } else {
                let _ = variables.set(name, value);
            }
        }
        variables.defaults = variables.values.clone();
        variables
    }

    fn known(name: &str) -> Result<&'static str, SqlError> {
        let mut names = VARIABLES.iter().map(|(known, _, _)| *known);
        names
            .find(|known| known.eq_ignore_ascii_case(name))
            .ok_or_else(|| {
                SqlError::new(
                    "42704",
                    format!("unrecognized configuration parameter \"{name}\""),
                )
            })
    }

    /// # Errors
    /// 42704 for an unknown name, 22023 if a time span is required and the value is not one.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        let name = Self::known(name)?;
        let value = if name.ends_with("_timeout") {
            span(name, value)?
        } else if name == "search_path" {
            value
                .split(',')
                .map(str::trim)
                .collect::<Vec<_>>()
                .join(", ")
        } else {
            value.to_owned()
        };
        self.values.insert(name, value);
        Ok(())
    }

    /// # Errors
    /// 42704 for an unknown name.
    pub(crate) fn reset(&mut self, name: &str) -> Result<(), SqlError> {
        let name = Self::known(name)?;
        self.values
            .insert(name, self.defaults.get(name).cloned().unwrap_or_default());
        Ok(())
    }

    /// # Errors
    /// 42704 for an unknown name.
    pub(crate) fn show(&self, name: &str) -> Result<&str, SqlError> {
        Ok(self.get(Self::known(name)?))
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    /// The schemas for unqualified names, whether they exist or not.
    pub(crate) fn search_path(&self) -> impl Iterator<Item = &str> {
        self.get("search_path")
            .split(", ")
            .map(|schema| schema.trim_matches('"'))
    }

    /// The schema for new objects.
    pub(crate) fn schema(&self) -> &str {
        self.search_path().next().unwrap_or_default()
    }

    /// `extra_float_digits`, if it makes the server round floats.
    pub(crate) fn lossy_float_digits(&self) -> Option<i32> {
        self.get("extra_float_digits")
            .parse()
            .ok()
            .filter(|digits| *digits <= 0)
    }

    /// How long a transaction may be idle; `None` for no limit.
    pub(crate) fn idle_in_transaction(&self) -> Option<Duration> {
        let text = self.get("idle_in_transaction_session_timeout");
        duration(text, Duration::from_millis(1)).filter(|limit| !limit.is_zero())
    }

    /// The variables that the client gets after the login.
    pub(crate) fn reported(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let reported = VARIABLES.iter().filter(|(_, _, reported)| *reported);
        reported.map(|(name, _, _)| (*name, self.get(name)))
    }
}

/// Formats a size as the server does, in the largest unit that divides it.
pub(crate) fn byte_size(bytes: u64) -> String {
    let power = (bytes.trailing_zeros() as usize / 10).min(4);
    format!(
        "{}{}",
        bytes >> (10 * power),
        ["B", "kB", "MB", "GB", "TB"][power]
    )
}

/// Formats a time span as the server does, in the largest unit that divides it.
fn span(name: &str, value: &str) -> Result<String, SqlError> {
    let parsed = duration(value, Duration::from_millis(1)).ok_or_else(|| {
        SqlError::new(
            "22023",
            format!("parameter \"{name}\" requires a \"duration\" value"),
        )
    })?;
    let ms = parsed.as_millis();
    let units = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "min"),
        (1000, "s"),
        (1, "ms"),
    ];
    let (size, unit) = units
        .into_iter()
        .find(|(size, _)| ms > 0 && ms % size == 0)
        .unwrap_or((1, "ms"));
    Ok(if ms == 0 {
        "0".to_owned()
    } else {
        format!("{} {unit}", ms / size)
    })
}

/// Parses `-c name=value` and `--name=value` in a startup message.
fn startup_options(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split_whitespace().filter_map(|word| {
        let word = word.trim_start_matches("--").trim_start_matches("-c");
        word.split_once('=')
    })
}
