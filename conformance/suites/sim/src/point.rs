//! Points in the commands of a worker, at which it may be killed or paused.

use crate::ids::WorkerId;
use crate::profile::{Blow, Fault};
use crate::state::Shared;
use crate::target::Commit;
use crate::world::view_name;

/// A point in a command. Here, a worker may be killed, or paused until it is woken.
pub(crate) async fn point(sim: &Shared, id: WorkerId, at: &str) {
    let (die, stop, wake) = {
        let mut state = sim.state();
        let blow = state.strikes(true);
        let deadly = state.profile.deadly;
        let kill = state.may(Fault::Kill);
        let pause = state.may(Fault::Pause);
        let worker = &mut state.workers[id];
        let die = worker.chaos.chance(deadly);
        let stop = worker.chaos.chance(deadly);
        (
            die && kill || blow == Some(Blow::Kill),
            stop && pause || blow == Some(Blow::Pause),
            worker.wake.clone(),
        )
    };
    if die {
        return crash(sim, id, at).await;
    }
    if stop {
        sim.note(format_args!("worker {id} stands still at: {at}"));
        sim.state().count("pause at a point");
        sim.state().workers[id].pause(true);
    }
    loop {
        let woken = wake.notified();
        if !sim.state().workers[id].is_paused() {
            return;
        }
        woken.await;
    }
}

/// The point at which a write's rows are in the target, but its checkpoint is not.
///
/// A worker that dies here during a snapshot or resync leaves rows that its successor does not expect:
/// the successor may read at an earlier time, or find that the swap behind the resync was rolled back.
pub(crate) async fn before_commit(sim: &Shared, id: WorkerId, commit: &Commit) {
    const AT: &str = "rows written";
    let has_whole_views = !commit.info.snapshot_of.is_empty() || !commit.resync_of.is_empty();
    let is_interrupted = {
        let mut state = sim.state();
        let rate = state.profile.interruption_rate;
        state.may(Fault::Kill)
            && has_whole_views
            && rate.is_some_and(|rate| state.dice.chance(rate))
    };
    if !is_interrupted {
        return point(sim, id, AT).await;
    }
    sim.state().count("an interrupted snapshot");
    if let Some(view) = commit.resync_of.first()
        && sim.state().may(Fault::Swap)
    {
        let view = view_name(*view as usize);
        sim.note(format_args!("{view} is another object now"));
        let state = &mut *sim.state();
        state.count("a swap during a resync");
        let alters = state.profile.swaps_columns;
        state.world.swap(&view, alters, &mut state.dice);
    }
    crash(sim, id, AT).await;
}

/// Kills the calling worker, and never returns.
async fn crash(sim: &Shared, id: WorkerId, at: &str) {
    sim.note(format_args!("worker {id} dies at: {at}"));
    sim.state().count("death at a point");
    sim.state().workers[id].kill();
    std::future::pending().await
}
