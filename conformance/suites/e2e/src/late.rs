//! Requests that the network delivers late, or that get another fault.

use emulator::{Fault, FaultRule, Match};

use crate::{Host, Wait, World};

/// Delays the next request that has this method, a path with this prefix, and this text in its
/// body. The request arrives when the fault rules are removed.
#[must_use]
pub fn late(method: &str, path: &str, body: &str) -> FaultRule {
    FaultRule {
        matches: Match {
            method: Some(method.into()),
            path_prefix: Some(path.into()),
            body: Some(body.into()),
            ..Match::default()
        },
        ..FaultRule::next(Fault {
            hold: true,
            ..Fault::default()
        })
    }
}

impl World {
    /// Waits until this many requests to the target are delayed.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn held(&self, count: usize, host: &mut Host) -> anyhow::Result<()> {
        held(&self.turbopuffer, count, host).await
    }
}

/// Waits until this many requests to an emulator are delayed.
pub(crate) async fn held(
    server: &emulator::Server,
    count: usize,
    host: &mut Host,
) -> anyhow::Result<()> {
    let mut wait = Wait::new(format!("{count} held requests"));
    while server.held() < count {
        wait.pending_on(host, server.held()).await?;
    }
    Ok(())
}

/// Waits until this many requests to an emulator have got a fault. It sends no request itself,
/// because that could get a fault, too.
pub(crate) async fn faulted(
    server: &emulator::Server,
    count: usize,
    host: &mut Host,
) -> anyhow::Result<Vec<String>> {
    let mut wait = Wait::new(format!("{count} requests that get a fault"));
    loop {
        let requests = server.requests();
        let faulted = requests.into_iter().filter(|request| request.faulted);
        let faulted: Vec<_> = faulted
            .map(|r| format!("{} {}", r.method, r.path))
            .collect();
        if faulted.len() >= count {
            return Ok(faulted);
        }
        wait.pending_on(host, faulted).await?;
    }
}
