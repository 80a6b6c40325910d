//! Full-text ranking: `BM25`, and its combinations with `Sum`, `Max` and `Product`.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value as Json;

use crate::error::{Refusal, Result};
use crate::schema::Schema;
use crate::store::Namespace;
use crate::value::{Id, Value};

/// The values of `Language` and `Tokenizer` in the official clients.
const LANGUAGES: &str = "arabic danish dutch english finnish french german greek hungarian italian \
                         norwegian portuguese romanian russian spanish swedish tamil turkish";
const TOKENIZERS: &str = "pre_tokenized_array word_v0 word_v1 word_v2 word_v3 word_v4";

/// Refuses the values of `full_text_search` that the official clients' types or the documentation rule out.
pub(crate) fn check_options(setting: &Json, is_array: bool) -> Result<()> {
    let options = match setting {
        Json::Object(options) => options,
        Json::Null | Json::Bool(_) => return Ok(()),
        _ => {
            return Err(Refusal::shape(
                "full_text_search must be a boolean or a map",
            ));
        }
    };
    for (name, value) in options.iter().filter(|(_, value)| !value.is_null()) {
        let is_one_of = |all: &str| all.split(' ').any(|known| value == known);
        let is_valid = match name.as_str() {
            "language" => is_one_of(LANGUAGES),
            "tokenizer" => is_one_of(TOKENIZERS) && (is_array || value != "pre_tokenized_array"),
            "max_token_length" => matches!(value.as_u64(), Some(1..=254)),
            "k1" | "b" | "k3" => value.is_number(),
            "stemming" | "remove_stopwords" | "case_sensitive" | "ascii_folding" => {
                value.is_boolean()
            }
            _ => true,
        };
        if !is_valid {
            return Err(Refusal::shape(format_args!(
                "invalid value {value} for the full_text_search option `{name}`"
            )));
        }
    }
    Ok(())
}

/// The documents that match at least one word.
type Scores<'a> = HashMap<&'a Id, f64>;

pub(crate) enum TextQuery {
    Bm25 { attribute: usize, text: String },
    Sum(Vec<TextQuery>),
    Max(Vec<TextQuery>),
    Product(f64, Box<TextQuery>),
}

impl TextQuery {
    pub(crate) fn compile(json: &Json, schema: &Schema) -> Result<Self> {
        let all = |clauses: &[Json]| -> Result<Vec<Self>> {
            clauses
                .iter()
                .map(|clause| Self::compile(clause, schema))
                .collect()
        };
        match json.as_array().map_or(&[][..], Vec::as_slice) {
            [Json::String(name), operator, Json::String(text)] if operator == "BM25" => {
                let is_indexed =
                    |index: &usize| !schema.attributes[*index].full_text_search.is_null();
                let attribute = schema.find(name).filter(is_indexed).ok_or_else(|| {
                    Refusal::bad(format_args!(
                        "rank_by: attribute `{name}` does not have full_text_search"
                    ))
                })?;
                Ok(Self::Bm25 {
                    attribute,
                    text: text.clone(),
                })
            }
            [operator, Json::Array(clauses)] if operator == "Sum" => all(clauses).map(Self::Sum),
            [operator, Json::Array(clauses)] if operator == "Max" => all(clauses).map(Self::Max),
            [operator, Json::Number(weight), clause] | [operator, clause, Json::Number(weight)]
                if operator == "Product" =>
            {
                let weight = weight.as_f64().filter(|weight| *weight >= 0.0);
                let weight =
                    weight.ok_or_else(|| Refusal::bad("rank_by: a weight cannot be negative"))?;
                Ok(Self::Product(weight, Self::compile(clause, schema)?.into()))
            }
            [_, Json::String(operator), ..] | [Json::String(operator), ..] => Err(
                Refusal::unsupported(format_args!("this form of rank_by {operator}")),
            ),
            _ => Err(Refusal::bad(
                "rank_by: expected [attribute, \"BM25\", text]",
            )),
        }
    }

    pub(crate) fn scores<'a>(&self, namespace: &'a Namespace) -> Scores<'a> {
        let combined = |clauses: &[Self], combine: fn(f64, f64) -> f64| {
            let mut totals = Scores::new();
            for (id, score) in clauses.iter().flat_map(|clause| clause.scores(namespace)) {
                let total = totals.entry(id).or_default();
                *total = combine(*total, score);
            }
            totals
        };
        match self {
            Self::Bm25 { attribute, text } => bm25(namespace, *attribute, text),
            Self::Sum(clauses) => combined(clauses, |a, b| a + b),
            Self::Max(clauses) => combined(clauses, f64::max),
            Self::Product(weight, clause) => {
                let scores = clause.scores(namespace).into_iter();
                scores.map(|(id, score)| (id, score * weight)).collect()
            }
        }
    }
}

/// The statistics cover all documents with words in the attribute, whatever the query's filter is.
fn bm25<'a>(namespace: &'a Namespace, attribute: usize, text: &str) -> Scores<'a> {
    let options = &namespace.schema.attributes[attribute].full_text_search;
    let k1 = options["k1"].as_f64().unwrap_or(1.2);
    let b = options["b"].as_f64().unwrap_or(0.75);
    let keeps_case = options["case_sensitive"] == true;
    let documents: Vec<_> = namespace
        .matching(None)
        .filter_map(|(id, stored)| Some((id, words_of(stored.get(attribute)?, keeps_case))))
        .filter(|(_, words)| !words.is_empty())
        .collect();
    let count = documents.len() as f64;
    let mean_len = documents
        .iter()
        .map(|(_, words)| words.len() as f64)
        .sum::<f64>()
        / count;
    let mut scores = Scores::new();
    for term in BTreeSet::from_iter(tokenize(text, keeps_case)) {
        let matching: Vec<_> = documents
            .iter()
            .filter(|(_, words)| words.contains(&term))
            .collect();
        let idf = ((count + 1.0) / (matching.len() as f64 + 0.5)).ln();
        for (id, words) in matching {
            let frequency = words.iter().filter(|word| **word == term).count() as f64;
            let saturation = k1 * (1.0 - b + b * words.len() as f64 / mean_len);
            *scores.entry(*id).or_default() +=
                idf * frequency * (k1 + 1.0) / (frequency + saturation);
        }
    }
    scores
}

fn words_of(value: &Value, keeps_case: bool) -> Vec<String> {
    match value {
        Value::Text(text) => tokenize(text.as_str(), keeps_case),
        Value::Array(elements) => elements
            .iter()
            .flat_map(|element| words_of(element, keeps_case))
            .collect(),
        _ => Vec::new(),
    }
}

fn tokenize(text: &str, keeps_case: bool) -> Vec<String> {
    text.split(|c: char| !c.is_alphanumeric())
        .filter(|word| !word.is_empty())
        .map(|word| {
            if keeps_case {
                word.to_owned()
            } else {
                word.to_lowercase()
            }
        })
        .collect()
}
