//! Runs the tests that neither plain `cargo test` nor another step runs.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::cargo_test::{self, OTHER_STEPS, Run};
use crate::share::Share;
use crate::{process, workspace};

/// The test program that takes as long as all others together.
const LONGEST: &str = "end_to_end";

/// A run with a deadline divides the ignored tests into this many slices. The number shares no factor with
/// that of the rotations, so the first slice is independent of the run's part of each matrix.
const SLICES: usize = 11;

/// Runs the tests, and returns how many ignored ones were left out because the deadline had passed.
/// The first slice of ignored tests runs whatever the deadline.
pub fn run(share: &Share, deadline: Option<Instant>) -> Result<usize> {
    let mut doctests = cargo_test::prepared(share)?;
    let root = process::root()?;
    let mut covered = workspace::packages(&root)?;
    covered.retain(|package| package.is_default);
    let left_out = share.left_out();
    for filter in &left_out {
        println!("left to --full: {filter}");
    }
    let filters = [OTHER_STEPS, &left_out].concat();

    // cargo runs one program at a time, and several of the shorter ones mostly wait.
    let slices = if deadline.is_some() { SLICES } else { 1 };
    let mut longest = Lane::new(slices, share.rotation);
    let mut others = Lane::new(slices, share.rotation);
    for program in programs()? {
        let lane = match program.name.as_str() {
            LONGEST => &mut longest,
            _ => &mut others,
        };
        let is_covered = covered
            .iter()
            .any(|package| package.manifest_path == program.manifest);
        if !is_covered {
            let mut unmarked = program.command(share)?;
            cargo_test::skip(&mut unmarked, &filters);
            lane.always_run(unmarked);
        }
        let ignored = program.ignored_tests(share, &filters)?;
        lane.distribute(&ignored, || program.command(share))?;
    }

    // Only the names of doctests contain this. `--doc` would run rustdoc on crates without any, too.
    doctests.args(["--", "(line "]);
    for package in &covered {
        // The name of a doctest begins with its file.
        doctests
            .arg("--skip")
            .arg(package.folder()?.strip_prefix(&root)?.join("src"));
    }
    others.always_run(doctests);

    let (first, second) = std::thread::scope(|scope| {
        let second = scope.spawn(|| others.run(deadline));
        (longest.run(deadline), second.join())
    });
    let second = second.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let lanes = [first?, second?];
    cargo_test::report(lanes.iter().flat_map(|lane| &lane.runs))?;
    Ok(lanes.iter().map(|lane| lane.left_out).sum())
}

/// Test commands that run one after the other.
struct Lane {
    slices: Vec<Slice>,
    /// The slice that gets the next ignored test, before division by the number of slices.
    next: usize,
}

#[derive(Default)]
struct Slice {
    commands: Vec<Command>,
    ignored_tests: usize,
}

/// The results of the test programs that one lane has run.
#[derive(Default)]
struct Outcome {
    runs: Vec<Run>,
    left_out: usize,
}

impl Lane {
    fn new(slices: usize, rotation: u32) -> Self {
        Self {
            slices: std::iter::repeat_with(Slice::default)
                .take(slices)
                .collect(),
            next: rotation as usize,
        }
    }

    fn always_run(&mut self, command: Command) {
        self.slices[0].commands.push(command);
    }

    /// Deals a program's ignored tests out in turn, so that each slice has some of every module.
    fn distribute(
        &mut self,
        tests: &[String],
        program: impl Fn() -> Result<Command>,
    ) -> Result<()> {
        let mut hands = vec![Vec::new(); self.slices.len()];
        for test in tests {
            hands[self.next % self.slices.len()].push(test);
            self.next += 1;
        }
        for (slice, hand) in self.slices.iter_mut().zip(hands) {
            // Without a name, the program would run all of its tests.
            if hand.is_empty() {
                continue;
            }
            slice.ignored_tests += hand.len();
            let mut command = program()?;
            command.args(["--ignored", "--exact"]).args(hand);
            slice.commands.push(command);
        }
        Ok(())
    }

    fn run(self, deadline: Option<Instant>) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        for mut slice in self.slices {
            let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            if is_late && !outcome.runs.is_empty() {
                outcome.left_out += slice.ignored_tests;
            } else {
                outcome.runs.push(cargo_test::tallied(&mut slice.commands)?);
            }
        }
        Ok(outcome)
    }
}

/// A test program that cargo has built.
struct Program {
    name: String,
    manifest: PathBuf,
    executable: String,
}

impl Program {
    fn command(&self, share: &Share) -> Result<Command> {
        let folder = self.manifest.parent().context("no folder")?;
        let mut command = process::command(&self.executable)?;
        command
            .current_dir(folder)
            .env("CARGO_MANIFEST_DIR", folder);
        cargo_test::configure(&mut command, share)?;
        Ok(command)
    }

    /// The names of its ignored tests that match none of the filters.
    fn ignored_tests(&self, share: &Share, filters: &[&str]) -> Result<Vec<String>> {
        let mut command = self.command(share)?;
        command.args(["--list", "--ignored"]);
        cargo_test::skip(&mut command, filters);
        let list = process::output(&mut command)?;
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    }
}

fn programs() -> Result<Vec<Program>> {
    let mut build = process::cargo(&["test", "--workspace", "--no-run", "--quiet"])?;
    let messages = process::output(build.arg("--message-format=json-render-diagnostics"))?;
    let mut programs = Vec::new();
    for line in messages.lines() {
        let message: serde_json::Value = serde_json::from_str(line)?;
        let (Some(executable), Some(manifest), Some(name), Some(true)) = (
            message["executable"].as_str(),
            message["manifest_path"].as_str(),
            message["target"]["name"].as_str(),
            message["profile"]["test"].as_bool(),
        ) else {
            continue;
        };
        programs.push(Program {
            name: name.to_owned(),
            manifest: manifest.into(),
            executable: executable.to_owned(),
        });
    }
    ensure!(
        programs.iter().any(|program| program.name == LONGEST),
        "cargo has not built {LONGEST}"
    );
    Ok(programs)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;

    const TESTS: usize = 3 * SLICES;

    fn lane(rotation: u32) -> Lane {
        let tests = Vec::from_iter((0..TESTS).map(|number| format!("test_{number}")));
        let mut lane = Lane::new(SLICES, rotation);
        for program in tests.chunks(5) {
            lane.distribute(program, || Ok(Command::new("true")))
                .unwrap();
        }
        lane
    }

    #[test]
    fn every_test_is_in_the_first_slice_of_some_rotation() {
        let mut seen = BTreeSet::new();
        for rotation in (0..).take(SLICES) {
            for command in &lane(rotation).slices[0].commands {
                seen.extend(command.get_args().skip(2).map(ToOwned::to_owned));
            }
        }
        assert_eq!(seen.len(), TESTS);
    }

    #[test]
    fn a_late_lane_runs_one_slice_and_counts_the_rest() {
        let outcome = lane(0).run(Some(Instant::now())).unwrap();
        assert_eq!((outcome.runs.len(), outcome.left_out), (1, TESTS - 3));
    }

    #[test]
    fn a_lane_with_enough_time_runs_everything() {
        let deadline = Instant::now() + Duration::from_hours(24);
        let outcome = lane(0).run(Some(deadline)).unwrap();
        assert_eq!((outcome.runs.len(), outcome.left_out), (SLICES, 0));
    }
}
