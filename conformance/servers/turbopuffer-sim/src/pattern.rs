//! The filters `Regex` and `Fuzzy`, each of which needs an index of its own.

use regex_lite::Regex;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::error::{Refusal, Result};
use crate::schema::Attribute;

pub(crate) enum Pattern {
    Regex(Regex),
    /// Matches a text that has a substring within `distance` edits of `query`.
    Fuzzy {
        query: Vec<char>,
        /// `None` if the query is too short to match anything.
        distance: Option<usize>,
        is_case_sensitive: bool,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FuzzyParameters {
    max_edit_distance: Vec<Threshold>,
    case_sensitive: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Threshold {
    min_query_chars: u32,
    distance: u8,
}

impl Pattern {
    /// Compiles a `Fuzzy` filter if there are `parameters`, and otherwise a `Regex` filter.
    pub(crate) fn compile(
        attribute: &Attribute,
        query: &str,
        parameters: Option<&Json>,
    ) -> Result<Self> {
        let refusal = |problem: &dyn std::fmt::Display| {
            Refusal::bad(format_args!(
                "filter error in key `{}`: {problem}",
                attribute.name
            ))
        };
        let Some(parameters) = parameters else {
            if !attribute.regex {
                return Err(refusal(&"Regex requires `regex: true` in the schema"));
            }
            return Regex::new(query)
                .map(Self::Regex)
                .map_err(|error| refusal(&error));
        };
        if !attribute.fuzzy {
            return Err(refusal(&"Fuzzy requires `fuzzy: true` in the schema"));
        }
        let parameters = FuzzyParameters::deserialize(parameters)?;
        let thresholds = parameters.max_edit_distance.iter();
        if thresholds
            .clone()
            .any(|at| at.min_query_chars < 3 * (u32::from(at.distance) + 1))
        {
            return Err(refusal(
                &"min_query_chars must be at least 3 * (distance + 1)",
            ));
        }
        let is_case_sensitive = parameters.case_sensitive.unwrap_or(true);
        let query = characters(query, is_case_sensitive);
        let reached = thresholds.filter(|at| at.min_query_chars as usize <= query.len());
        Ok(Self::Fuzzy {
            distance: reached
                .max_by_key(|at| at.min_query_chars)
                .map(|at| at.distance.into()),
            query,
            is_case_sensitive,
        })
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        match self {
            Self::Regex(regex) => regex.is_match(text),
            Self::Fuzzy {
                query,
                distance,
                is_case_sensitive,
            } => distance.is_some_and(|max| {
                substring_distance(query, &characters(text, *is_case_sensitive)) <= max
            }),
        }
    }
}

fn characters(text: &str, is_case_sensitive: bool) -> Vec<char> {
    if is_case_sensitive {
        text.chars().collect()
    } else {
        text.to_lowercase().chars().collect()
    }
}

/// The least Levenshtein distance between `query` and any substring of `text`.
fn substring_distance(query: &[char], text: &[char]) -> usize {
    // The distance of the query's prefix from the best substring that ends at each position.
    let mut row = vec![0; text.len() + 1];
    for wanted in query {
        let mut diagonal = row[0];
        row[0] += 1;
        for (at, found) in text.iter().enumerate() {
            let best = (diagonal + usize::from(wanted != found)).min(row[at].min(row[at + 1]) + 1);
            diagonal = std::mem::replace(&mut row[at + 1], best);
        }
    }
    row.into_iter().min().unwrap_or_default()
}
