//! What the answer to a bulk request means. Its status is 200 even if items have failed.

use mz_sink_guest::{Failure, Level, Log, Response};
use serde::Deserialize;

use crate::client::{Quotable, ServerError, Trouble, is_name, trouble, unexpected};
use crate::fields::Table;

/// What the server did with a row.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The row is stored, or the server has a newer version.
    Done,
    /// The row failed with a transient error, and can be sent again.
    Again(Failure),
    /// The row can never be stored, because of its values. Only `server_message` may quote them.
    Refused {
        message: String,
        server_message: String,
    },
}

/// Why no row of the request can be stored.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The index or its alias does not exist.
    Missing,
    Trouble(Trouble),
}

#[derive(Deserialize)]
struct Summary {
    errors: bool,
}

#[derive(Deserialize)]
struct Answer {
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    index: Written,
}

#[derive(Deserialize)]
struct Written {
    status: u16,
    error: Option<ServerError>,
}

/// The outcome of each row, in the order of the request; `None` when all rows are stored.
/// `tombstones` says for each row whether it is one.
pub(crate) fn outcomes(
    response: &Response,
    tombstones: impl ExactSizeIterator<Item = bool>,
    skips_pipeline: bool,
    table: &Table,
    host: &impl Log,
) -> Result<Option<Vec<Outcome>>, Stop> {
    let cut_off = |_| Stop::Trouble(unexpected());
    let summary: Summary = serde_json::from_slice(&response.body).map_err(cut_off)?;
    if !summary.errors {
        return Ok(None);
    }
    let answer: Answer = serde_json::from_slice(&response.body).map_err(cut_off)?;
    if answer.items.len() != tombstones.len() {
        return Err(Stop::Trouble(unexpected()));
    }
    // A tombstone that has skipped the pipeline does not prove that the pipeline works.
    let items = Vec::from_iter(answer.items.into_iter().zip(tombstones));
    let any_stored =
        (items.iter()).any(|(item, hides)| item.index.is_stored() && !(*hides && skips_pipeline));
    let outcome = |(item, hides): (Item, bool)| outcome(item.index, table, hides, any_stored, host);
    Result::from_iter(items.into_iter().map(outcome)).map(Some)
}

/// Whether the server has stored the first document of a request.
pub(crate) fn is_stored(response: &Response) -> bool {
    let answer = serde_json::from_slice::<Answer>(&response.body);
    answer.is_ok_and(|answer| (answer.items.first()).is_some_and(|item| item.index.is_stored()))
}

impl Written {
    /// 409: the stored version is not older, so this write was late or sent twice.
    fn is_stored(&self) -> bool {
        (200..300).contains(&self.status) || self.status == 409
    }
}

/// Keeps the server's message for `status --failure`. The host never logs a line with this field.
pub(crate) fn keep_for_failure(host: &impl Log, server_message: &str) {
    let text = format!("The search server's error for a document: {server_message}");
    host.log(Level::Trace, &text, &[("mz:traceback", "")]);
}

/// `any_stored` tells whether the server has accepted another item of the same request.
fn outcome(
    written: Written,
    table: &Table,
    is_tombstone: bool,
    any_stored: bool,
    host: &impl Log,
) -> Result<Outcome, Stop> {
    if written.is_stored() {
        return Ok(Outcome::Done);
    }
    let Written { status, error } = written;
    let error = error.unwrap_or_default();
    let trouble = trouble(status, &error, Quotable::HoldsRows, None);
    // An unknown error, such as that of an ingest pipeline, is about this row if another was accepted.
    let is_unknown = matches!(&trouble, Trouble::Refused(it) if it.failure.code == "refused")
        && error.kind != NOT_MAPPED;
    if error.kind == "index_not_found_exception" {
        return Err(Stop::Missing);
    }
    if status == 400 && (is_about_values(&error) || (any_stored && !is_tombstone && is_unknown)) {
        return Ok(Outcome::Refused {
            message: refusal(&error, table),
            server_message: error.message(),
        });
    }
    if status != 429 {
        keep_for_failure(host, &error.message());
    }
    match trouble {
        // A block stays for a while, so there is no point in trying the other items.
        Trouble::NotProcessed(failure) if failure.code != "rate-limited" => {
            Err(Stop::Trouble(Trouble::NotProcessed(failure)))
        }
        Trouble::NotProcessed(failure) | Trouble::MaybeProcessed(failure) => {
            Ok(Outcome::Again(failure))
        }
        Trouble::Refused(mut refusal) => {
            if error.kind == NOT_MAPPED {
                refusal.failure = not_mapped(table);
            } else if is_unknown && is_tombstone {
                let hint = "If the index has an ingest pipeline, that must accept the tombstones \
                            of deleted rows, which have no columns; `check` says if it gets them";
                refusal.failure = refusal.failure.advise(hint);
            }
            Err(Stop::Trouble(Trouble::Refused(refusal)))
        }
    }
}

/// Whether the error is specific to this row's values. Many other errors also have status 400.
fn is_about_values(error: &ServerError) -> bool {
    match error.kind.as_str() {
        "mapper_parsing_exception" | "document_parsing_exception" => true,
        "illegal_argument_exception" => error.reason.contains(TOO_LONG),
        // Below the top level, the unmapped field is a key inside the row's JSON value.
        NOT_MAPPED => !error.reason.contains("within [_doc]"),
        _ => false,
    }
}

/// The type of the error for a field that is not in a strict mapping.
const NOT_MAPPED: &str = "strict_dynamic_mapping_exception";

/// The server's phrase for text that is too long for a keyword.
const TOO_LONG: &str = "immense term";

/// The setting that limits how deeply arrays can be nested.
const DEPTH_LIMIT: &str = "index.mapping.depth.limit";

/// The delimiters around a field's name in the server's messages. The name may be a subfield's.
const NAMED: [(&str, char); 4] = [
    ("failed to parse field [", ']'),
    ("in field=\"", '"'),
    ("object mapping for [", ']'),
    ("within [", ']'),
];

/// The text for a rejected row. The server's own text quotes the value, so only the name of the field
/// is taken from it.
fn refusal(error: &ServerError, table: &Table) -> String {
    let cause = error.caused_by.as_ref();
    let kind = if is_name(&error.kind) {
        &error.kind
    } else {
        "unknown"
    };
    if cause.is_some_and(|cause| cause.reason.contains(DEPTH_LIMIT)) {
        return format!(
            "the server rejected the row ({kind}): it has arrays that are nested deeper than \
             `{DEPTH_LIMIT}` allows"
        );
    }
    let named = NAMED.iter().find_map(|(before, after)| {
        let (_, rest) = error.reason.split_once(before)?;
        let name = rest.split([*after, '.']).next()?;
        table.fields.iter().find(|field| field.name == name)
    });
    let why = match error.reason.contains(TOO_LONG) {
        true => ": it is too long for a keyword",
        false => "",
    };
    match named {
        Some(field) => format!(
            "the server rejected the value of field `{}` ({kind}){why}: you can change its \
             type in `fields`",
            field.name
        ),
        None => format!("the server rejected the row ({kind}){why}"),
    }
}

fn not_mapped(table: &Table) -> Failure {
    let message = format!(
        "the index of view `{}` has no mapping for a field that was written: the mapping was \
         changed, or an ingest pipeline or a template's `copy_to` adds the field",
        table.view
    );
    Failure::new("schema-conflict", message)
        .advise("Remove that, or restart the sink to add missing columns")
}

#[cfg(test)]
mod tests {
    use mz_sink_guest::{Column, ColumnType, Response, View};
    use serde_json::{Value, json};

    use super::*;
    use crate::config::Config;
    use crate::fields::tables;

    struct NoLog;

    impl Log for NoLog {
        fn log(&self, _: Level, _: &str, _: &[(&str, &str)]) {}
    }

    /// What follows from the only item of a response with this error. The texts are those of OpenSearch 2.19.
    fn outcome_of(error: &Value) -> Result<Outcome, Stop> {
        outcome_after(0, error)
    }

    /// The same for an item that follows `stored` successful ones.
    fn outcome_after(stored: usize, error: &Value) -> Result<Outcome, Stop> {
        let config = json!({ "url": "http://search", "index": "docs" });
        let config: Config = serde_json::from_value(config).expect("a configuration");
        let column = |name: &str| Column {
            name: name.into(),
            ty: ColumnType::Text,
            nullable: true,
        };
        let view = View {
            name: "v".into(),
            columns: vec![column("k"), column("o")],
            key: vec![0],
        };
        let tables = tables(&config, &[], &[view], &mut Default::default());
        let mut items = vec![json!({ "index": { "status": 201 } }); stored];
        items.push(json!({ "index": { "status": 400, "error": error } }));
        let response = Response {
            status: 200,
            headers: Vec::new(),
            body: json!({ "errors": true, "items": items })
                .to_string()
                .into_bytes(),
        };
        let outcomes = outcomes(
            &response,
            std::iter::repeat_n(false, stored + 1),
            false,
            &tables[0],
            &NoLog,
        )?;
        Ok(outcomes.expect("an outcome").remove(stored))
    }

    #[test]
    fn a_refused_row_is_told_with_its_field_and_without_its_value() {
        const PARSING: &str = "mapper_parsing_exception";
        for (kind, reason, says) in [
            (
                PARSING,
                "failed to parse field [o.a] of type [long] in document with id '1'. Preview of field's \
                 value: 'secret'",
                "field `o`",
            ),
            (
                PARSING,
                "object mapping for [o] tried to parse field [secret] as object, but found a concrete \
                 value",
                "field `o`",
            ),
            (
                "strict_dynamic_mapping_exception",
                "mapping set to strict, dynamic introduction of [secret] within [o] is not allowed",
                "field `o`",
            ),
            (
                "illegal_argument_exception",
                "Document contains at least one immense term in field=\"o._value\" (whose UTF8 encoding \
                 is longer than the max length 32766), all of which were skipped. secret",
                "field `o` (illegal_argument_exception): it is too long for a keyword",
            ),
            (
                PARSING,
                "failed to parse field [secret] of type [long]",
                "rejected the row",
            ),
        ] {
            let outcome = outcome_of(&json!({ "type": kind, "reason": reason }));
            let Ok(Outcome::Refused {
                message: text,
                server_message,
            }) = outcome
            else {
                panic!("{reason}: {outcome:?}");
            };
            assert!(text.contains(says), "{text}");
            assert!(!text.contains("secret"), "{text}");
            assert_eq!(server_message, reason);
        }
        let cause = "The depth of the nested array field has exceeded the allowed limit of [20]. This \
                     limit can be set by changing the [index.mapping.depth.limit] index level setting.";
        let error = json!({ "type": PARSING, "reason": "failed to parse", "caused_by": { "reason": cause } });
        let outcome = outcome_of(&error);
        assert!(
            matches!(&outcome, Ok(Outcome::Refused { message: text, .. }) if text.contains("`index.mapping.depth.limit`")),
            "{outcome:?}"
        );
    }

    #[test]
    fn an_unknown_error_is_blamed_on_a_row_only_if_another_was_stored() {
        let error = json!({ "type": "script_exception", "reason": "secret" });
        assert!(matches!(outcome_of(&error), Err(Stop::Trouble(_))));
        assert!(matches!(
            outcome_after(1, &error),
            Ok(Outcome::Refused { .. })
        ));
    }

    #[test]
    fn a_field_that_the_index_does_not_have_stops_the_sink() {
        let reason =
            "mapping set to strict, dynamic introduction of [x] within [_doc] is not allowed";
        let error = json!({ "type": NOT_MAPPED, "reason": reason });
        let Err(Stop::Trouble(Trouble::Refused(refusal))) = outcome_of(&error) else {
            panic!("another row would be refused, too");
        };
        assert_eq!(refusal.failure.code, "schema-conflict");
        assert!(refusal.failure.text().contains("an ingest pipeline"));
    }
}
