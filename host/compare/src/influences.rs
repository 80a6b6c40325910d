//! A sink's declaration of the triggers, cascades and partitions through which its target changes rows.

use serde::Deserialize;

/// The mechanisms of a target that make its rows differ from a view without anything being wrong.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Influences {
    /// The columns of the view that the target's triggers set.
    pub trigger_columns: Vec<String>,
    /// Whether a change of another table can delete or change rows, perhaps before their view does.
    pub cascades: bool,
    /// Whether rows can expire with their partition. The sink can then tell which missing rows have.
    pub partitions: bool,
}
