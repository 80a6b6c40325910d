//! An HTTP endpoint with one path for each sink id.

use anyhow::Result;
use event_receiver::Server;
use serde_json::Value;

use super::{Gate, Row, Sink, Target, Traits, events};
use crate::lifecycle::row::SIZE_LIMIT;

pub struct Webhook {
    receiver: Server,
    gate: Gate,
    /// The number of requests that the consumer has forgotten.
    forgotten: usize,
}

impl Webhook {
    pub async fn start() -> Result<Self> {
        let receiver = Server::start().await?;
        Ok(Self {
            gate: Gate::start(receiver.address()).await?,
            receiver,
            forgotten: 0,
        })
    }
}

impl Target for Webhook {
    fn traits(&self) -> Traits {
        Traits {
            sends_events: true,
            separates_sink_ids: true,
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let (id, address) = (&sink.id, self.gate.address);
        let request_per = if sink.has_changed_setting {
            "batch"
        } else {
            "change"
        };
        let max_bytes = SIZE_LIMIT * if sink.rejects_bad_rows { 1 } else { 16 };
        format!(
            "component.file = 'builtin:webhook'
checkpoint.store = 'file:{id}.checkpoint'
grants.http = ['http://{address}']
sink.url = 'http://{address}/{id}'
sink.request_per = '{request_per}'
sink.max_bytes = {max_bytes}"
        )
    }

    fn gate(&self) -> &Gate {
        &self.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        Ok(events::checkpoint(sink))
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        let mut events = Vec::new();
        let requests = self.receiver.received().into_iter().skip(self.forgotten);
        for request in requests.filter(|request| request.path[1..] == sink.id) {
            match serde_json::from_slice(&request.body)? {
                Value::Array(batch) => events.extend(batch),
                event => events.push(event),
            }
        }
        events::consume(&events)
    }

    async fn reset_consumer(&mut self) -> Result<()> {
        self.forgotten = self.receiver.received().len();
        Ok(())
    }

    // The sink keeps nothing at its endpoint, so it promises nothing about a restored one.
    async fn back_up(&mut self) -> Result<()> {
        Ok(())
    }

    async fn restore(&mut self) -> Result<()> {
        Ok(())
    }
}
