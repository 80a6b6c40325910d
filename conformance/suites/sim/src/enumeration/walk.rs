//! Walks the tree of a scenario's cases. Each case continues from a copy of its parent's state.
//!
//! ```text
//!  for each transaction:  commit ─┬─> run ─┬─> rest or lose-history ─> command ─> rest
//!                                 │        └─> command ─> rest     (if the run did not finish)
//!                                 └─> nights                       (after the last transaction)
//! ```
//!
//! On each path, the walk also stops one run or command at each request, by a quota and by a kill.

use std::sync::Arc;

use super::case::{Case, Step};
use super::process::Stop;
use super::scenario::{KEYS, Scenario, Value};
use super::{Selection, Summary, is_sampled};

/// A case with its place in the tree.
#[derive(Clone)]
struct Node {
    case: Case,
    name: String,
    has_stop: bool,
    is_sampled: bool,
}

pub(super) struct Walk<'a> {
    pub(super) scenario: Arc<Scenario>,
    pub(super) selection: &'a Selection<'a>,
    pub(super) summary: &'a mut Summary,
}

impl Walk<'_> {
    /// Runs the named cases of the scenario, and its sampled ones if `is_sampled`.
    pub(super) fn run(&mut self, is_sampled: bool) {
        let root = Node {
            case: Case::new(&self.scenario, self.selection.is_traced),
            name: self.scenario.to_string(),
            has_stop: false,
            is_sampled,
        };
        self.summary.scenarios += 1;
        self.deliver(root, 0);
    }

    /// Commits the transaction at `index`, and continues with everything after it.
    fn deliver(&mut self, mut node: Node, index: usize) {
        let Some(&rows) = self.scenario.history.get(index) else {
            return self.follow(&node);
        };
        node.case.commit(rows);
        for child in self.branches(&node, Step::Run) {
            self.deliver(child, index + 1);
        }
        if index + 1 == self.scenario.history.len() && !node.has_stop {
            let changing = (0..KEYS).filter(|key| matches!(rows[*key], Some(Value::Valid(_))));
            let changing = changing.map(|key| Step::Nights(2, Some(key)));
            for step in [Step::Nights(1, None), Step::Nights(2, None)]
                .into_iter()
                .chain(changing)
            {
                self.child(&node, step, None);
            }
        }
    }

    /// Continues after the run that followed the last transaction.
    fn follow(&mut self, node: &Node) {
        if node.case.is_behind {
            self.run_commands(node);
        }
        let resync = node.case.has_unfinished_rows().then_some(Step::Resync);
        for step in [Step::Rest].into_iter().chain(resync) {
            if let Some(rested) = self.child(node, step, None) {
                self.run_commands(&rested);
            }
        }
    }

    fn run_commands(&mut self, node: &Node) {
        for command in node.case.commands() {
            for child in self.branches(node, command) {
                let rested = self.child(&child, Step::Rest, None);
                // Nothing but the operator continues an interrupted replay.
                let is_unfinished = command != Step::Repair && child.has_stop && !node.has_stop;
                if is_unfinished && let Some(rested) = rested {
                    self.child(&rested, Step::Replay, None);
                }
            }
        }
    }

    /// Takes `step` without a stop, and with each possible one unless the path has had its stop.
    fn branches(&mut self, node: &Node, step: Step) -> Vec<Node> {
        let mut children = Vec::from_iter(self.child(node, step, None));
        let may_stop = node.is_sampled || self.selection.names(&format!("{} {step},", node.name));
        let requests = match children.first() {
            _ if node.has_stop || !may_stop => 0,
            Some(whole) => whole.case.requests,
            None => {
                let mut whole = node.case.clone();
                whole.take(step, None);
                whole.requests
            }
        };
        for stop in (0..requests).flat_map(|count| [Stop::Quota(count), Stop::Kill(count + 1)]) {
            children.extend(self.child(node, step, Some(stop)));
        }
        children
    }

    /// Takes a step if its case is selected, and records the promises that it is the first on its path
    /// to break. Returns the case unless nothing can follow it.
    fn child(&mut self, parent: &Node, step: Step, stop: Option<Stop>) -> Option<Node> {
        let name = match stop {
            None => format!("{} {step}", parent.name),
            Some(Stop::Quota(count)) => format!("{} {step},quota={count}", parent.name),
            Some(Stop::Kill(count)) => format!("{} {step},kill={count}", parent.name),
        };
        let is_plain = stop.is_none() && !matches!(step, Step::Nights(..));
        let is_sampled =
            parent.is_sampled && (is_plain || is_sampled(&name, self.selection.branches));
        if !is_sampled && !self.selection.names(&format!("{name} ")) {
            return None;
        }
        let mut case = parent.case.clone();
        let continues = case.take(step, stop);
        self.summary.cases += 1;
        self.summary.processes += case.processes - parent.case.processes;
        let violations = case.violations.difference(&parent.case.violations);
        (self.summary.failures).extend(
            violations.map(|(violation, process)| format!("{name} => {process}:{violation}")),
        );
        if let Some(trace) = &mut case.trace {
            self.summary.trace.push(name.clone());
            (self.summary.trace).extend(trace.drain(..).map(|line| format!("    {line}")));
        }
        continues.then_some(Node {
            case,
            name,
            has_stop: parent.has_stop || stop.is_some(),
            is_sampled,
        })
    }
}
