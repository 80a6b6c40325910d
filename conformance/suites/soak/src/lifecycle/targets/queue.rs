//! A fake of SQS or Pub/Sub, with one FIFO queue or topic for each sink id.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::Result;
use queue_sim::{Server, Service};
use serde_json::Value;

use super::{Edit, Gate, Sink, Target, Traits, events};
use crate::lifecycle::row::SIZE_LIMIT;

pub struct Queue {
    service: Service,
    server: Server,
    gate: Gate,
    /// For each queue, the number of messages that the consumer has forgotten.
    forgotten: RefCell<BTreeMap<String, usize>>,
}

impl Queue {
    pub async fn start(service: Service) -> Result<Self> {
        let server = Server::start(service).await?;
        Ok(Self {
            gate: Gate::start(server.url().trim_start_matches("http://").parse()?).await?,
            service,
            server,
            forgotten: RefCell::default(),
        })
    }

    /// Returns the name of a sink's queue, which is created on first use.
    fn queue(&self, sink: &Sink) -> String {
        let name = format!("{}.fifo", sink.id);
        self.server.create(&name);
        self.forgotten.borrow_mut().entry(name.clone()).or_default();
        name
    }
}

impl Target for Queue {
    fn traits(&self) -> Traits {
        Traits {
            sends_events: true,
            separates_sink_ids: true,
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let origin = format!("http://{}", self.gate.address(sink));
        let max_bytes = SIZE_LIMIT * if sink.rejects_bad_rows { 1 } else { 16 };
        let in_flight = if sink.has(Edit::Setting) { 1 } else { 16 };
        format!(
            "component.file = 'builtin:{}'
checkpoint.store = 'file:{}.checkpoint'
sink.max_bytes = {max_bytes}
sink.in_flight = {in_flight}
{}",
            self.service.sink(),
            sink.id,
            self.service
                .config(&origin, &self.queue(sink), e2e::API_KEY_VARIABLE),
        )
    }

    fn gate(&self) -> &Gate {
        &self.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        Ok(events::checkpoint(sink))
    }

    async fn events(&self, sink: &Sink) -> Result<Vec<Value>> {
        let name = self.queue(sink);
        let messages = self.server.messages(&name).into_iter();
        let unread = messages.skip(self.forgotten.borrow()[&name]);
        let events = unread.map(|message| serde_json::from_slice(&message.body));
        Ok(events::of_view(sink, events.collect::<Result<_, _>>()?))
    }

    async fn reset_consumer(&mut self) -> Result<()> {
        for (name, count) in self.forgotten.get_mut() {
            *count = self.server.messages(name).len();
        }
        Ok(())
    }

    // The sink keeps nothing in its queue, so it promises nothing about a restored one.
    async fn back_up(&mut self) -> Result<()> {
        Ok(())
    }

    async fn restore(&mut self) -> Result<()> {
        Ok(())
    }
}
