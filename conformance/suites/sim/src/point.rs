//! Points in the commands of a worker, at which it may be killed or paused.

use crate::ids::WorkerId;
use crate::profile::{Blow, Fault};
use crate::state::Shared;

/// A point in a command. Here, a worker may be killed, or paused until it is woken.
pub(crate) async fn point(sim: &Shared, id: WorkerId, at: &str) {
    let (die, stop, wake) = {
        let mut state = sim.state();
        let blow = state.strikes(true);
        let (deadly, kill, pause) = (
            state.profile.deadly,
            state.may(Fault::Kill),
            state.may(Fault::Pause),
        );
        let worker = &mut state.workers[id];
        let (die, stop) = (worker.chaos.chance(deadly), worker.chaos.chance(deadly));
        (
            die && kill || blow == Some(Blow::Kill),
            stop && pause || blow == Some(Blow::Pause),
            worker.wake.clone(),
        )
    };
    if die {
        sim.note(format_args!("worker {id} dies at: {at}"));
        sim.state().count("death at a point");
        sim.state().workers[id].kill();
        return std::future::pending().await;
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
