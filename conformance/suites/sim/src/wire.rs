//! The network between a sink and its target. A request is applied independently of the worker that
//! sent it. It may be lost or late, or its response may be lost.

use std::time::Duration;

use tokio::sync::oneshot;

use crate::dice::Dice;
use crate::ids::TargetId;
use crate::profile::{Blow, Fault};
use crate::state::{Shared, State};

/// A sink gives up a request after this time.
const PATIENCE: Duration = Duration::from_secs(3);

/// The maximum delay of a late request, in milliseconds.
const LATEST: u64 = 45_000;

/// There was no response: the request may have been applied, or may still be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unanswered;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Answered,
    /// The request is never applied.
    Lost,
    /// The request is applied, but there is no response.
    Mute,
    /// The request is applied, and then the connection is reset.
    Reset,
    /// The request is applied long after the sink gave it up.
    Late,
}

fn fate(state: &mut State, dice: &mut Dice) -> Fate {
    match state.strikes(false) {
        Some(Blow::LoseRequest) => return Fate::Lost,
        Some(Blow::LoseResponse) => return Fate::Mute,
        Some(_) => return Fate::Late,
        None => {}
    }
    if !dice.chance(state.profile.trouble) {
        return Fate::Answered;
    }
    let (fault, fate) = dice.pick(&[
        (Fault::LostRequest, Fate::Lost),
        (Fault::LostResponse, Fate::Mute),
        (Fault::LostResponse, Fate::Reset),
        (Fault::LateWrite, Fate::Late),
        (Fault::LateWrite, Fate::Late),
    ]);
    if state.may(fault) {
        fate
    } else {
        Fate::Answered
    }
}

/// Sends a request. `apply` runs when it reaches the target.
pub(crate) async fn send<T: Send + 'static>(
    sim: &Shared,
    target: TargetId,
    dice: &mut Dice,
    apply: impl FnOnce(&Shared) -> T + Send + 'static,
) -> Result<T, Unanswered> {
    let fate = {
        let mut state = sim.state();
        state.targets[target].in_flight += 1;
        let fate = fate(&mut state, dice);
        match fate {
            Fate::Answered => {}
            Fate::Lost => state.count("request lost"),
            Fate::Mute | Fate::Reset => state.count("answer lost"),
            Fate::Late => state.count("request late"),
        }
        fate
    };
    let there = match fate {
        Fate::Late => dice.within(3_100..=LATEST),
        _ if dice.chance(50) && !sim.state().is_network_steady => dice.within(20..=1_500),
        _ => dice.within(1..=20),
    };
    let back = dice.within(1..=20);
    let (answer, answered) = oneshot::channel();
    let world = sim.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(there)).await;
        world.state().targets[target].in_flight -= 1;
        if fate == Fate::Lost {
            drop(answer);
            return;
        }
        let result = apply(&world);
        match fate {
            Fate::Reset => return,
            Fate::Mute => tokio::time::sleep(PATIENCE * 2).await,
            _ => tokio::time::sleep(Duration::from_millis(back)).await,
        }
        // The sender may not wait any more.
        let _ = answer.send(result);
    });
    match tokio::time::timeout(PATIENCE, answered).await {
        Ok(Ok(result)) => Ok(result),
        _ => Err(Unanswered),
    }
}
