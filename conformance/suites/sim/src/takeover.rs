//! Checks that a new worker takes over from one that commits as fast as it can.

use std::time::Duration;

use crate::ids::WorkerId;
use crate::launch;
use crate::state::Shared;
use crate::world::Traffic;

/// The time in which the new worker must have fenced its predecessor.
const WITHIN: Duration = Duration::from_secs(5);

/// The time between two transactions. It is shorter than a commit.
const STEP: Duration = Duration::from_millis(10);

/// Runs in the calm phase, if exactly one worker is alive and it commits without an interval.
/// Returns the new worker.
pub(crate) async fn check(sim: &Shared) -> Option<WorkerId> {
    let target = {
        let state = sim.state();
        let profile = &state.profile;
        let workers = state.workers.iter();
        let is_alone = workers.filter(|worker| worker.is_alive()).count() == 1;
        // Slices and large values would slow down the predecessor, and the simulation.
        let is_fast = profile.commit_interval.is_zero()
            && profile.result_limit.is_none()
            && profile.fat_value == 0;
        if !is_alone || !is_fast || profile.strike.is_some() {
            return None;
        }
        state.deployment()
    };
    sim.state().is_network_steady = true;
    let successor = launch::start(sim, target);
    let commits_before = sim.state().targets[target].commits.len();
    for _ in 0..WITHIN.as_millis() / STEP.as_millis() {
        tokio::time::sleep(STEP).await;
        let elapsed = sim.millis();
        let state = &mut *sim.state();
        let before = state.world.clock;
        state.world.advance(elapsed);
        let traffic = Traffic::of(&state.profile);
        state.world.transact(before, traffic, &mut state.dice);
        let found = &state.targets[target];
        let has_claimed = found.writer == Some(successor);
        if has_claimed && found.commits.len() > commits_before + 2 {
            state.count("a takeover from a busy worker");
        }
        // The director checks why a worker has ended.
        if has_claimed || !state.workers[successor].is_alive() {
            state.is_network_steady = false;
            return Some(successor);
        }
    }
    sim.broken(format!(
        "worker {successor} has not taken over within {WITHIN:?}"
    ));
    None
}
