//! Selects tests by their ids.

use std::str::FromStr;

use mz_sink_message::Message;

use crate::error::Unusable;
use crate::fault::{Fault, Point};
use crate::random;
use crate::scenario::Scenario;

/// Selects tests by the beginning of an id: `changes`, `changes/lost` or `changes/lost@7`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    scenario: String,
    fault: Option<Fault>,
    points: Vec<Point>,
}

impl FromStr for Selection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scenario, rest) = text.split_once('/').unwrap_or((text, ""));
        let points = rest
            .contains('@')
            .then(|| rest.split('+').map(str::parse).collect());
        let points: Vec<Point> = points.transpose()?.unwrap_or_default();
        let fault = match rest {
            "" => None,
            _ if !points.is_empty() => None,
            // Parse it as a point, whose error lists the valid faults.
            name => Some(format!("{name}@1").parse::<Point>()?.fault),
        };
        Ok(Self {
            scenario: scenario.into(),
            fault,
            points,
        })
    }
}

/// What of a scenario is selected.
#[derive(Debug, Default)]
pub(crate) struct Chosen {
    pub(crate) is_whole: bool,
    pub(crate) faults: Vec<Fault>,
    pub(crate) points: Vec<Vec<Point>>,
}

impl Chosen {
    pub(crate) fn of(only: &[Selection], scenario: &str) -> Self {
        let mut chosen = Self {
            is_whole: only.is_empty(),
            ..Self::default()
        };
        for selection in only.iter().filter(|only| only.scenario == scenario) {
            match selection.fault {
                Some(fault) => chosen.faults.push(fault),
                None if selection.points.is_empty() => chosen.is_whole = true,
                None => chosen.points.push(selection.points.clone()),
            }
        }
        chosen
    }

    pub(crate) fn is_any(&self) -> bool {
        self.is_whole || !self.faults.is_empty() || !self.points.is_empty()
    }
}

/// The random scenarios that are selected.
pub(crate) fn seeds(only: &[Selection]) -> Vec<u64> {
    let seeds = only.iter().filter_map(|only| random::seed(&only.scenario));
    let mut seeds: Vec<_> = seeds.collect();
    seeds.sort_unstable();
    seeds.dedup();
    seeds
}

/// Checks that each selection can select something.
///
/// # Errors
/// What there is instead.
pub(crate) fn check(
    only: &[Selection],
    scenarios: &[Scenario],
    is_for_events: bool,
) -> Result<(), Unusable> {
    for Selection {
        scenario: name,
        fault,
        points,
    } in only
    {
        if random::seed(name).is_some() {
            continue;
        }
        if name == random::ALL {
            if fault.is_some() || !points.is_empty() {
                return Err(Unusable::Selection(
                    Message::new(format!("{name} has random faults")).advise(format!(
                        "to inject other faults, choose one of its scenarios, such as {name}-7"
                    )),
                ));
            }
            continue;
        }
        match scenarios.iter().find(|scenario| scenario.name == *name) {
            Some(scenario) if is_for_events && scenario.is_for_states() => {
                return Err(Unusable::Selection(format!(
                    "{name} is for sinks that store the checkpoint in their target, but this one \
                     sends events"
                ).into()));
            }
            Some(_) => {}
            None => {
                let names = scenarios.iter().map(|scenario| scenario.name.as_str());
                let names: Vec<_> = names.collect();
                return Err(Unusable::Selection(
                    format!(
                        "there is no scenario {name:?}; the scenarios are {}, and {all} or \
                         {all}-N for any number N",
                        names.join(", "),
                        all = random::ALL
                    )
                    .into(),
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Selection, String> {
        text.parse()
    }

    #[test]
    fn ids_select_a_scenario_a_fault_or_a_run() {
        let run = read("changes/lost@7+twice@9").expect("a run");
        assert_eq!((run.points.len(), run.fault), (2, None));
        let fault = read("changes/lost").expect("a fault");
        assert_eq!(fault.fault, Some(Fault::Lost));
        assert!(read("changes").expect("a scenario").points.is_empty());
        let refused = read("changes/lots").expect_err("no fault");
        assert!(refused.contains("crash-before, crash-after"), "{refused}");
    }

    #[test]
    fn what_is_not_there_is_refused_with_what_is() {
        let checked = |id: &str, is_for_events| {
            let only = [read("changes").expect("an id"), read(id).expect("an id")];
            check(&only, &Scenario::all(), is_for_events).map_err(|error| error.to_string())
        };
        for id in ["random", "random-7", "random-7/lost@3", "order/lost"] {
            assert_eq!(checked(id, true), Ok(()), "{id}");
        }
        for (id, says) in [
            ("nothing", "the scenarios are snapshot, empty-batches"),
            ("random/lost", "random-7"),
            ("random-x", "random-N"),
            ("conflict", "sends events"),
        ] {
            let refused = checked(id, true).expect_err(id);
            assert!(refused.contains(says), "{id}: {refused}");
        }
        assert_eq!(checked("conflict", false), Ok(()));
    }
}
