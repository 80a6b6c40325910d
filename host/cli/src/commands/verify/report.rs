//! What `verify` has found, for people and for scripts.

use indicatif::HumanCount;
use mz_sink_core::plural::counted;
use mz_sink_core::verify::{Difference, Fault, Form};
use mz_sink_driver::Verified;
use serde_json::{Map, Value, json};

use crate::output::one_line;

/// Named values, or `None` for NULL.
type Values<'a> = Vec<(&'a str, Option<&'a str>)>;

/// One paragraph for each view.
pub(super) fn text(verified: &[Verified], most: usize, with_values: bool) -> String {
    let mut text = String::new();
    for view in verified {
        text += &summary(view);
        for difference in view.differences.iter().take(most) {
            text += &line(&view.form, difference, with_values);
        }
        if view.differences.len() > most && most > 0 {
            text += "  ... and more: see --show\n";
        }
    }
    text
}

fn summary(view: &Verified) -> String {
    let counts = &view.counts;
    let verdict = match counts.is_right() {
        true if counts.rejected > 0 => "matches except for dead letters",
        true => "matches",
        false => "DIFFERS",
    };
    let mut parts = vec![counted(
        HumanCount(counts.equal),
        "row is equal",
        "rows are equal",
    )];
    for (count, one, many, what) in [
        (counts.missing, "is", "are", "missing in the target"),
        (counts.extra, "is", "are", "only in the target"),
        (counts.different, "has", "have", "different values"),
        (
            counts.rejected,
            "differs",
            "differ",
            "because of dead letters",
        ),
    ] {
        if count > 0 {
            parts.push(format!("{} {what}", counted(HumanCount(count), one, many)));
        }
    }
    let mut text = format!(
        "{} {verdict} at frontier {}: {}\n",
        one_line(&view.view.name),
        view.frontier,
        parts.join(", ")
    );
    if !view.form.left_out().is_empty() {
        let names = view.form.left_out().join(", ");
        text += &format!(
            "  not compared, because the target does not return them exactly: {}\n",
            one_line(&names)
        );
    }
    text
}

fn line(form: &Form, difference: &Difference, with_values: bool) -> String {
    let (what, _) = kind(difference);
    let mut line = format!("  {what}");
    if form.has_key() || with_values {
        line += &format!(
            " {}",
            one_line(&object(&form.key(&difference.key)).to_string())
        );
    }
    let names = differing(form, difference);
    if !names.is_empty() {
        line += &format!(": different values in {}", one_line(&names.join(", ")));
    }
    line.push('\n');
    if with_values && form.has_key() {
        for (side, values) in [("view", &difference.view), ("target", &difference.target)] {
            if let Some(values) = values {
                let values = object(&form.rest(values)).to_string();
                line += &format!("    {side:6} {}\n", one_line(&values));
            }
        }
    }
    line
}

/// What is wrong, for people and for scripts.
fn kind(difference: &Difference) -> (&'static str, &'static str) {
    match (difference.fault, &difference.target) {
        (Fault::Missing, None) => ("missing in the target:", "missing"),
        (Fault::Missing, Some(_)) => ("too few copies in the target:", "missing"),
        (Fault::Extra, _) if difference.view.is_none() => ("only in the target:", "extra"),
        (Fault::Extra, _) => ("too many copies in the target:", "extra"),
        (Fault::Different, _) => ("different:", "different"),
    }
}

/// The columns with other values.
fn differing<'a>(form: &'a Form, difference: &'a Difference) -> Vec<&'a str> {
    let (Some(view), Some(target)) = (&difference.view, &difference.target) else {
        return Vec::new();
    };
    let both = form.rest(view).into_iter().zip(form.rest(target));
    both.filter(|(view, target)| view != target)
        .map(|((name, _), _)| name)
        .collect()
}

fn object(values: &Values<'_>) -> Value {
    let values = values.iter();
    let values = values.map(|(name, text)| ((*name).to_owned(), json!(text)));
    Value::Object(values.collect::<Map<_, _>>())
}

/// One object. It has the keys, and the values beside them only if they are asked for.
pub(super) fn json(verified: &[Verified], most: usize) -> String {
    let views = verified.iter().map(|view| {
        let differences = view.differences.iter().take(most).map(|difference| {
            json!({
                "kind": kind(difference).1,
                "key": view.form.has_key().then(|| object(&view.form.key(&difference.key))),
                "columns": differing(&view.form, difference),
            })
        });
        let counts = &view.counts;
        json!({
            "view": view.view.name,
            "frontier": view.frontier.to_string(),
            "is_right": counts.is_right(),
            "equal": counts.equal,
            "missing": counts.missing,
            "extra": counts.extra,
            "different": counts.different,
            "rejected": counts.rejected,
            "not_compared": view.form.left_out(),
            "differences": differences.collect::<Vec<_>>(),
        })
    });
    let is_right = verified.iter().all(|view| view.counts.is_right());
    let report = json!({ "is_right": is_right, "views": views.collect::<Vec<_>>() });
    format!("{report}\n")
}
