//! The sequence that a seed stands for.

use std::fmt;

use e2e::Random;

use super::bugs::Bug;
use super::sink::Mode;
use super::source::{Extra, Shape};
use super::targets::SinkKind;

/// A change of the configuration that a command meets before any worker has accepted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// A setting that affects what the sink writes.
    Setting,
    /// The name of the sink's table becomes that of a table of the user.
    Table,
    /// Another kind of sink, or the same one under another name.
    Component,
    /// Another address of the same target.
    Address,
    /// The operator revokes the tenant's access to the view.
    Objects,
    /// The operator revokes the tenant's access to the target.
    Grant,
    /// The setting that routes rows to their tenants.
    Template,
}

/// One source event, operator command or target event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Inserts, updates and deletes rows.
    Write,
    /// Deletes the rows.
    Clear,
    /// Writes a row that the sink rejects until the cause is fixed.
    BadRow,
    /// Duplicates a key and fixes that. Unless the key is watched, replays the dead letter.
    DuplicateKey,
    /// Deploys a view without a column, and rolls that back.
    RollBackColumn,
    /// Runs a command while the view does not exist.
    WithoutView(&'static str),
    /// Starts once with `skip-to-now` after lost history.
    SkipGap,
    /// Changes rows and loses their history while no worker runs. This exposes a wrong ledger.
    Resync,
    /// Swaps schemas, as a blue/green deployment does.
    Swap(Shape),
    /// Drops the view and creates it again.
    Recreate(Shape),
    /// Swaps in a view that gains, loses or retypes a column.
    ChangeColumn(Extra),
    RestartSource {
        loses_history: bool,
    },
    /// Runs a command with the URL of another environment.
    WrongEnvironment(&'static str),
    /// Another environment answers at the same URL, and the operator accepts it.
    MoveEnvironment,

    /// Kills the worker and starts another.
    KillWorker,
    /// Runs `restart`.
    Restart,
    /// Runs `pause`, writes, and runs `resume`.
    Pause,
    /// Runs a command that needs no preparation.
    Command(&'static str),
    Replay {
        fixes_cause: bool,
    },
    /// Replays a dead letter after its row has left the view and the columns have changed.
    ReplayOutdated(Extra),
    Discard,
    /// Exports the checkpoint, and backs up the target.
    Save,
    /// Imports the last exported checkpoint.
    Import,
    /// Retires the sink, and deploys it again.
    Retire {
        keeps_data: bool,
    },
    /// Changes a setting that affects what the sink writes.
    ChangeSetting,
    /// Edits the configuration, runs a command, and then accepts or undoes the edit.
    Edited(Edit, &'static str),
    /// Starts a sink for another view on the same place, and retires it.
    SecondSink,
    /// Hands the place over to a new sink id, and retires the old one.
    Takeover,

    /// Catches up with `run --once`.
    Once,
    /// Starts `run --once` twice at the same time.
    OverlappingOnce,
    /// Runs `run --once` while the view is gone, and another schema has one of its name.
    OnceWithoutView,
    /// Runs `run --once` with a flag that sends the events to another receiver.
    TryReceiver,
    /// Runs on a machine without the default state, and returns.
    SecondMachine {
        loses_history: bool,
    },
    /// Runs the same flags or file, and then a command, with another Materialize and another target.
    Staging {
        command: &'static str,
        /// Whether only the credentials would tell the targets apart.
        shares_address: bool,
    },
    /// Deploys an event sink without its second view, and rolls that back.
    RemoveView,
    /// Imports the checkpoint into a target that has lost everything.
    ImportIntoEmpty,

    /// The target is unreachable while rows change.
    Outage,
    /// Restores the last backup of the target, or its state before the first start.
    Restore,
    /// The user stores data of their own next to the sink's.
    UserData,
    /// The user overwrites a row of the sink.
    Tamper,
    /// Rows are deleted, changed, added or restored in the target of a sink that verifies itself.
    Damage,
    /// The sink compares its intact target this many times.
    Undamaged(usize),

    /// Kills this many workers of a webhook during traffic.
    Crashes(usize),
    /// Starts a successor this many times during a webhook's long write.
    Handovers(usize),
    /// Loses history this many times during traffic, on a server without `RETAIN HISTORY`.
    Gaps(usize),
    /// Imitates a fault of the product, which the checks must find.
    Plant(Bug),
}

/// An action with its own randomness, so that removing a step does not change the others.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// Its position before any shortening.
    pub number: usize,
    pub action: Action,
    /// Whether the worker is killed first, so that the action meets undelivered changes.
    pub is_offline: bool,
    pub seed: u64,
}

/// Everything that a seed decides.
#[derive(Clone)]
pub struct Plan {
    pub seed: u64,
    pub sink: &'static SinkKind,
    /// Whether `source.on_schema_change` is `"follow"`.
    pub follows: bool,
    pub starts_empty: bool,
    pub mode: Mode,
    /// Whether the sink is given by flags instead of a file, where its target allows that.
    pub uses_flags: bool,
    pub has_second_view: bool,
    /// Whether the sink watches its key, as it does by default, instead of trusting it.
    pub watches_key: bool,
    pub steps: Vec<Step>,
}

impl Plan {
    /// `length` random steps, and a resync.
    pub fn generate(seed: u64, length: usize) -> Self {
        // Small seeds give xorshift similar first outputs.
        let mut random = Random::seeded((seed ^ 0x5EED).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let follows = random.below(4) > 0;
        let starts_empty = random.below(4) == 0;
        let mode = pick(&mut random, &[Mode::Run, Mode::RunWithPaths, Mode::Serve]);
        let has_second_view = random.below(4) == 0;
        // Each seed leaves out half of the actions, so that the others meet more often.
        let enabled = random.below(1 << 40);
        let mut steps: Vec<Step> = Vec::new();
        for number in 0..length {
            let choices = choices(&mut random, &steps, mode, has_second_view)
                .into_iter()
                .enumerate();
            let choices = choices.filter(|(at, _)| *at < ALWAYS || (enabled >> at) & 1 == 1);
            let choices: Vec<_> = choices
                .flat_map(|(_, (weight, action))| std::iter::repeat_n(action, weight))
                .collect();
            steps.push(Step {
                number,
                action: pick(&mut random, &choices),
                is_offline: random.below(4) == 0,
                seed: random.below(1 << 40),
            });
        }
        let sink = SinkKind::of_seed(seed);
        let last_seed = random.below(1 << 40);
        // These are drawn last, so that the steps above stay those of recorded seeds.
        let uses_flags = mode == Mode::Run && !has_second_view && random.below(3) > 0;
        for number in length + 1..=length + random.below(3) as usize {
            let step = Step {
                number,
                action: deployment(&mut random, sink, mode, has_second_view),
                is_offline: false,
                seed: random.below(1 << 40),
            };
            steps.insert(random.below(steps.len() as u64 + 1) as usize, step);
        }
        if random.below(2) == 0 {
            let step = Step {
                number: length + 3,
                action: Action::Damage,
                is_offline: false,
                seed: random.below(1 << 40),
            };
            steps.insert(random.below(steps.len() as u64 + 1) as usize, step);
        }
        steps.push(Step {
            number: length,
            action: Action::Resync,
            is_offline: false,
            seed: last_seed,
        });
        Self {
            seed,
            mode,
            uses_flags,
            has_second_view,
            watches_key: random.below(2) == 1,
            sink,
            follows,
            starts_empty,
            steps,
        }
    }

    pub fn first_action(&self) -> Option<Action> {
        Some(self.steps.first()?.action)
    }

    /// Makes this action the only step, of a sink that has one view and a process of its own.
    pub fn isolate(&mut self, action: Action) {
        self.repeat(action, 1);
        self.mode = Mode::Run;
        self.has_second_view = false;
        self.follows = false;
    }

    /// Gives the first `count` steps this action, and removes the others.
    pub fn repeat(&mut self, action: Action, count: usize) {
        self.follows = true;
        self.uses_flags = false;
        self.steps.truncate(count);
        for step in &mut self.steps {
            step.action = action;
        }
    }
}

/// The number of leading [`choices`] that no seed leaves out.
const ALWAYS: usize = 7;

/// The possible next actions with their weights.
fn choices(
    random: &mut Random,
    earlier: &[Step],
    mode: Mode,
    has_second_view: bool,
) -> Vec<(usize, Action)> {
    use Action::*;
    use Shape::*;
    let after = |action| usize::from(earlier.iter().any(|step| step.action == action));
    let is_fixed = after(Replay { fixes_cause: true }) == 1;
    // Dead letters are most interesting once other steps have happened to them.
    let since_bad_row = earlier.iter().skip_while(|step| step.action != BadRow);
    let letter_age = if is_fixed { 0 } else { since_bad_row.count() };
    let shape = pick(random, &[Live, Live, Live, Constants, Refresh]);
    // The waits know the frontier of only one view.
    let shape = if has_second_view { Live } else { shape };
    let mut edits = vec![Edit::Setting, Edit::Table, Edit::Component, Edit::Address];
    if mode == Mode::Serve {
        edits.extend([Edit::Objects, Edit::Grant]);
    }
    let edited = Edited(pick(random, &edits), pick(random, &AFTER_EDIT));
    let without_view = pick(random, &["run", "status", "dlq list", "retire --yes"]);
    let extra = pick(random, &[Extra::Absent, Extra::Integer, Extra::Text]);
    let command = pick(random, &WRITING_COMMANDS);
    let flag = random.below(3) > 0;
    vec![
        (2, Write),
        (if is_fixed { 0 } else { 4 - 2 * after(BadRow) }, BadRow),
        (4 * letter_age, Replay { fixes_cause: flag }),
        (letter_age.min(2), Discard),
        (1 + 3 * after(Save), Restore),
        (5 * after(Save), Import),
        (7, edited),
        (2, DuplicateKey),
        (2, RollBackColumn),
        (if is_fixed { 0 } else { 2 }, ReplayOutdated(extra)),
        (2, WithoutView(without_view)),
        (2, SkipGap),
        (1, Clear),
        (3, Swap(shape)),
        (3, Recreate(shape)),
        (3, ChangeColumn(extra)),
        (
            3,
            RestartSource {
                loses_history: flag,
            },
        ),
        (2, WrongEnvironment(command)),
        (1, MoveEnvironment),
        (1, KillWorker),
        (1, Restart),
        (1, Pause),
        (3, Command("resnapshot --yes")),
        (2, Command("checkpoint reset --yes")),
        (3, Save),
        (2, Retire { keeps_data: !flag }),
        (2, ChangeSetting),
        (2, SecondSink),
        (2, Takeover),
        (2, Outage),
        (3, UserData),
        (2, Tamper),
    ]
}

/// Another way to deploy the sink, or a copy of it. An action that does not apply to a target only writes.
fn deployment(random: &mut Random, sink: &SinkKind, mode: Mode, has_second_view: bool) -> Action {
    use Action::*;
    let staging = Staging {
        command: pick(random, &IN_STAGING),
        shares_address: random.below(3) > 0,
    };
    let loses_history = random.below(3) > 0;
    let is_any = |names: &[&str]| names.iter().any(|name| sink.name.starts_with(name));
    let sends_events = is_any(&["webhook", "sqs", "pubsub", "redis-streams"]);
    let can_flush = is_any(&["redis", "turbopuffer"]) && !sends_events;
    let is_single = mode != Mode::Serve;
    let choices = [
        (3, staging, true),
        (2, ImportIntoEmpty, can_flush),
        (6, RemoveView, sends_events && has_second_view),
        (1, Once, is_single),
        (1, OverlappingOnce, is_single),
        (1, OnceWithoutView, is_single),
        (2, TryReceiver, is_single && is_any(&["webhook"])),
        (3, SecondMachine { loses_history }, is_single),
    ];
    let possible = choices.into_iter().filter(|(.., applies)| *applies);
    let actions = possible.flat_map(|(weight, action, _)| std::iter::repeat_n(action, weight));
    pick(random, &actions.collect::<Vec<_>>())
}

const IN_STAGING: [&str; 6] = [
    "retire --yes",
    "retire --yes",
    "dlq discard --all --yes",
    REPLAY,
    "resnapshot --yes",
    "checkpoint reset --yes",
];

const WRITING_COMMANDS: [&str; 7] = [
    "run",
    "resnapshot --yes",
    "checkpoint reset --yes",
    "checkpoint import --yes",
    "retire --yes",
    REPAIR,
    REPLAY,
];

/// Those that write rows are listed twice. `resnapshot` follows when an edit is accepted.
const AFTER_EDIT: [&str; 8] = [
    "run",
    REPAIR,
    REPAIR,
    REPLAY,
    REPLAY,
    "verify --values",
    "dlq list",
    "status",
];

pub const REPAIR: &str = "verify --repair --yes";
pub const REPLAY: &str = "dlq replay --all --yes";

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offline = if self.is_offline { " offline" } else { "" };
        write!(f, "{}: {:?}{offline}", self.number, self.action)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let follows = if self.follows { "" } else { ", not following" };
        let empty = if self.starts_empty { ", empty" } else { "" };
        let steps: Vec<_> = self.steps.iter().map(Step::to_string).collect();
        let seed = self.seed;
        let name = self.sink.name;
        let steps = steps.join("; ");
        let views = if self.has_second_view {
            ", two views"
        } else {
            ""
        };
        let mode = self.mode;
        let flags = if self.uses_flags { ", flags" } else { "" };
        let key = if self.watches_key { ", watching" } else { "" };
        write!(
            f,
            "seed {seed} ({name}, {mode:?}{flags}{views}{key}{follows}{empty}): {steps}"
        )
    }
}
