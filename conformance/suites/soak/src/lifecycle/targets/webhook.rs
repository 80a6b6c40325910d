//! An HTTP endpoint with one path for each sink id.

use anyhow::Result;
use event_receiver::Server;
use serde_json::Value;

use super::{Edit, Gate, OtherComponent, Row, Sink, Target, Traits, events};
use crate::lifecycle::row::{SIZE_LIMIT, VALUE};

/// A leased sink that needs the same settings and grants.
const LEASED: &str = "leased.wasm";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Plain,
    PreviousRows,
    /// `request_per = "key"`.
    ByKey,
}

fn parse(body: &[u8]) -> Result<Vec<Value>> {
    Ok(match serde_json::from_slice(body)? {
        Value::Array(batch) => batch,
        event => vec![event],
    })
}

pub struct Webhook {
    format: Format,
    receiver: Server,
    gate: Gate,
    /// The number of requests that the consumer has forgotten.
    forgotten: usize,
}

impl Webhook {
    pub async fn start(format: Format) -> Result<Self> {
        let receiver = Server::start().await?;
        Ok(Self {
            gate: Gate::start(receiver.address()).await?,
            format,
            receiver,
            forgotten: 0,
        })
    }
}

impl Target for Webhook {
    fn traits(&self) -> Traits {
        Traits {
            sends_events: true,
            sends_current_rows: self.format == Format::ByKey,
            has_previous_rows: self.format == Format::PreviousRows,
            other_component: Some(OtherComponent::Incompatible),

            separates_sink_ids: true,
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let id = &sink.id;
        let address = self.gate.address(sink);
        let receiver = sink.receiver();
        let common = format!(
            "checkpoint.store = 'file:{id}.checkpoint'
grants.http = ['http://{address}']
sink.url = 'http://{address}/{receiver}'"
        );
        if sink.has(Edit::Component) {
            return format!("{common}\ncomponent.file = '{LEASED}'\nverify.on_start = false");
        }
        let request_per = match (self.format, sink.has(Edit::Setting)) {
            (Format::ByKey, _) => "key",
            (_, true) => "batch",
            (_, false) => "change",
        };
        let (event_format, is_limited) = match self.format {
            Format::PreviousRows => ("before-after", false),
            Format::Plain | Format::ByKey => ("plain", sink.rejects_bad_rows),
        };
        let max_bytes = SIZE_LIMIT * if is_limited { 1 } else { 16 };
        let limits = match (sink.has_small_requests, request_per) {
            (false, _) => "",
            (true, "batch") => "\nsink.in_flight = 4\nsink.max_events = 7",
            (true, _) => "\nsink.in_flight = 4",
        };
        format!(
            "{common}
component.file = 'builtin:webhook'
sink.event_format = '{event_format}'
sink.request_per = '{request_per}'
sink.max_bytes = {max_bytes}{limits}"
        )
    }

    fn endpoint(&self, sink: &Sink) -> Option<(&str, String)> {
        let url = format!("http://{}/{}", self.gate.address(sink), sink.receiver());
        Some(("webhook", url))
    }

    fn other_receiver(&self, sink: &Sink) -> Option<String> {
        Some(format!("sink.url=http://{}/trial", self.gate.address(sink)))
    }

    fn component_file(&self, sink: &Sink) -> Result<Option<(&str, Vec<u8>)>> {
        let read = || Ok((LEASED, std::fs::read(e2e::guest("minimal-rust")?)?));
        sink.has(Edit::Component).then(read).transpose()
    }

    fn gate(&self) -> &Gate {
        &self.gate
    }

    fn receiver(&self) -> Option<&Server> {
        Some(&self.receiver)
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        Ok(events::checkpoint(sink))
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        let events = self.events(sink).await?;
        match self.format {
            Format::ByKey => events::overwrite(&events),
            Format::Plain | Format::PreviousRows => events::consume(&events),
        }
    }

    async fn events(&self, sink: &Sink) -> Result<Vec<Value>> {
        let mut events = Vec::new();
        let requests = self.receiver.received().into_iter().skip(self.forgotten);
        for request in requests.filter(|request| request.path[1..] == *sink.receiver()) {
            events.extend(parse(&request.body)?);
        }
        Ok(events::of_view(sink, events))
    }

    /// With previous rows, `max_bytes` would also reject the event that replaces a bad row.
    async fn enforce_size_limit(&self, sink: &Sink) -> Result<()> {
        let is_enforced = sink.rejects_bad_rows && self.format == Format::PreviousRows;
        self.receiver.refuse(move |request| {
            let is_bad = |event: &Value| {
                Row::from_json(&event["after"], VALUE).is_ok_and(|row| row.is_bad())
            };
            (is_enforced && parse(&request.body).ok()?.iter().any(is_bad)).then_some(413)
        });
        Ok(())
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
