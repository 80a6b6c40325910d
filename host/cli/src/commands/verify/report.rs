//! What `verify` has found, for people and for scripts.

use indicatif::HumanCount;
use mz_sink_admin::recovery::{RowDifference, ViewReport};
use mz_sink_message::names::quoted;
use mz_sink_message::plural::counted;
use serde_json::json;

use crate::output::one_line;

/// One paragraph for each view, of which `percent` of the keys were compared.
pub(super) fn text(views: &[ViewReport], percent: f64) -> String {
    let mut text = String::new();
    for view in views {
        text += &summary(view);
        text.extend(view.differences.iter().map(line));
        if view.has_more && !view.differences.is_empty() {
            text += "  ... and more: see --show\n";
        }
    }
    if percent < 100.0 {
        text += &format!("only a sample of {percent}% of the keys was compared\n");
    }
    text
}

fn summary(view: &ViewReport) -> String {
    let verdict = match view.is_right {
        true if view.rejected > 0 => "matches except for dead letters",
        true => "matches",
        false => "DIFFERS",
    };
    let mut parts = vec![counted(
        HumanCount(view.equal),
        "row is equal",
        "rows are equal",
    )];
    for (count, one, many, what) in [
        (view.missing, "is", "are", "missing in the target"),
        (view.extra, "is", "are", "only in the target"),
        (view.different, "has", "have", "different values"),
        (
            view.rejected,
            "differs",
            "differ",
            "because of dead letters",
        ),
        (
            view.other_rows,
            "other row is",
            "other rows are",
            "not in the view",
        ),
    ] {
        if count > 0 {
            parts.push(format!("{} {what}", counted(HumanCount(count), one, many)));
        }
    }
    let mut text = format!(
        "{} {verdict} at frontier {}: {}\n",
        one_line(&quoted([&view.view])),
        one_line(&view.frontier),
        parts.join(", ")
    );
    if view.has_older_rows {
        text += "  not compared: older rows that the target keeps for dead letters; `dlq list` shows their keys\n";
    }
    if !view.triggers.is_empty() {
        text += &format!(
            "  triggers that can change or skip the rows that the sink writes: {}\n",
            one_line(&quoted(&view.triggers))
        );
    }
    if !view.not_compared.is_empty() {
        text += &format!(
            "  not compared, because the target does not return them exactly: {}\n",
            one_line(&quoted(&view.not_compared))
        );
    }
    text
}

fn line(difference: &RowDifference) -> String {
    let what = match (difference.kind.as_str(), difference.is_in_both) {
        ("missing", false) => "missing in the target:",
        ("missing", true) => "too few copies in the target:",
        ("extra", false) => "only in the target:",
        ("extra", true) => "too many copies in the target:",
        _ => "different:",
    };
    let mut line = format!("  {what}");
    if let Some(key) = &difference.key {
        line += &format!(" {}", one_line(&key.to_string()));
    }
    if !difference.columns.is_empty() {
        let names = quoted(&difference.columns);
        line += &format!(": different values in {}", one_line(&names));
    }
    line.push('\n');
    for (side, values) in [("view", &difference.view), ("target", &difference.target)] {
        if let Some(values) = values {
            line += &format!("    {side:6} {}\n", one_line(&values.to_string()));
        }
    }
    line
}

/// One object. It has the keys of differing rows, but not their other values.
pub(super) fn json(views: &[ViewReport]) -> String {
    let is_right = views.iter().all(|view| view.is_right);
    let views = views.iter().map(|view| {
        let differences = view.differences.iter().map(|difference| {
            let key = if view.has_key {
                difference.key.as_ref()
            } else {
                None
            };
            json!({
                "kind": difference.kind,
                "key": key,
                "columns": difference.columns,
            })
        });
        json!({
            "view": view.view,
            "frontier": view.frontier,
            "is_right": view.is_right,
            "equal": view.equal,
            "missing": view.missing,
            "extra": view.extra,
            "different": view.different,
            "rejected": view.rejected,
            "other_rows": view.other_rows,
            "not_compared": view.not_compared,
            "differences": differences.collect::<Vec<_>>(),
        })
    });
    let report = json!({ "is_right": is_right, "views": views.collect::<Vec<_>>() });
    format!("{report}\n")
}
