//! Maintenance of the sink, between writes.

use std::collections::VecDeque;

use super::{Outcome, State, Writer};
use crate::batch::SinkError;
use crate::session::command::{Command, Notice};
use crate::session::{Now, SessionError};

impl Writer {
    /// When maintenance may start, if nothing is in flight then. It must wait until this worker has
    /// committed a batch, because before that another worker may have taken the epoch.
    pub(in crate::session) fn next_maintenance(&self) -> Option<Now> {
        let interval = self.config.maintenance_interval?;
        if !self.has_committed || !self.is_ready() {
            return None;
        }
        let last = self.last_maintenance;
        Some(last.map_or(Now::ZERO, |last| last.saturating_add(interval)))
    }

    pub(in crate::session) fn maintain(&mut self, out: &mut VecDeque<Command>) {
        if let Some(committed) = self.committed {
            out.push_back(Command::Maintain { committed });
            self.state = State::Maintaining;
        }
    }

    /// A failure is only reported. After a trap, the next write finds that the sink is closed, and
    /// the sink is opened again.
    pub(in crate::session) fn handle_maintained(
        &mut self,
        now: Now,
        result: Result<(), SinkError>,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        match std::mem::replace(&mut self.state, State::Stopped) {
            State::Maintaining => self.state = State::Ready,
            other => return self.unexpected("Maintained", other),
        }
        self.last_maintenance = Some(now);
        if let Err(error) = result {
            let error = SessionError::of_sink("maintenance", error);
            out.push_back(Command::Tell(Notice::MaintenanceFailed { error }));
        }
        Outcome::Nothing
    }
}
