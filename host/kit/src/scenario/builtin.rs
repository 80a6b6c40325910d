//! The built-in scenarios, in the order in which they run: the simplest come first.

use super::Scenario;

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_str!(concat!("../../scenarios/", $name, ".txt")))),*]
    };
}

pub(super) fn all() -> Vec<Scenario> {
    let files = files![
        "snapshot",
        "empty-batches",
        "inserts",
        "updates",
        "deletes",
        "many-rows",
        "full-call",
        "quota",
        "restart",
        "key-change",
        "key-swap",
        "order",
        "null-values",
        "texts",
        "whole-key",
        "long-keys",
        "null-key",
        "numbers",
        "word-keys",
        "all-types",
        "nested-types",
        "large-values",
        "many-columns",
        "odd-names",
        "several-views",
        "key-violation",
        "new-column",
        "reread",
        "replaced-view",
        "schema-change",
        "view-set",
        "maintenance",
        "conflict",
        "changes",
        "new-snapshot",
        "shared-snapshot",
        "resync",
        "resync-swap",
    ];
    let read = |(name, text)| Scenario::parse(name, text).expect("a test reads each of them");
    files.into_iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_can_be_read_and_says_what_it_is_about() {
        for scenario in all() {
            assert!(scenario.about.ends_with('.'), "{}", scenario.name);
        }
    }
}
