//! A stream in a real Redis server.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::Value;

use super::redis::Redis;
use super::{Edit, Gate, OtherComponent, Sink, Target, Traits};

/// Returns each entry as a JSON object.
const READ: &str = "local entries = {}
    for index, entry in ipairs(redis.call('XRANGE', ARGV[1], '-', '+')) do
        local event = {}
        for at = 1, #entry[2], 2 do event[entry[2][at]] = entry[2][at + 1] end
        entries[index] = cjson.encode(event)
    end
    return entries";

pub struct RedisStreams(Redis);

impl RedisStreams {
    pub async fn start() -> Result<Self> {
        Redis::start().await.map(Self)
    }
}

impl Target for RedisStreams {
    fn traits(&self) -> Traits {
        Traits {
            sends_events: true,
            other_component: Some(OtherComponent::Incompatible),

            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        if sink.has(Edit::Component) {
            return self.0.connection("redis", sink);
        }
        let setting = sink.has(Edit::Setting).then_some("sink.max_length = 10000");
        self.0.connection("redis-streams", sink) + setting.unwrap_or_default()
    }

    fn gate(&self) -> &Gate {
        self.0.gate()
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        self.0.checkpoint(sink).await
    }

    async fn events(&self, sink: &Sink) -> Result<Vec<Value>> {
        let entries: Vec<String> = self
            .0
            .server
            .query(&["EVAL", READ, "0", sink.view_name()])
            .await?;
        let mut events = Vec::new();
        for entry in entries {
            let mut event: Value = serde_json::from_str(&entry)?;
            event["row"] = serde_json::from_str(event["row"].as_str().context("no row")?)?;
            events.push(event);
        }
        Ok(events)
    }

    async fn add_user_data(&self, number: usize) -> Result<()> {
        self.0.add_user_data(number).await
    }

    async fn user_data(&self) -> Result<BTreeMap<String, String>> {
        self.0.user_data().await
    }

    async fn reset_consumer(&mut self) -> Result<()> {
        self.0.server.query(&["DEL", "items", "notes"]).await
    }

    async fn back_up(&mut self) -> Result<()> {
        self.0.back_up().await
    }

    async fn restore(&mut self) -> Result<()> {
        self.0.restore().await
    }
}
