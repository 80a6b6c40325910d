//! A real Redis server for each seed, because a restore affects all of its databases.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use redis_server::Server;
use serde_json::Value;

use super::{Edit, Gate, OtherComponent, Row, Sink, Target, Traits};
use crate::lifecycle::row::{KEY, SIZE_LIMIT, VALUE};

/// Returns the strings and hashes that match a pattern, as one JSON object.
const READ: &str = "local found = {}
    for _, key in ipairs(redis.call('KEYS', ARGV[1])) do
        if redis.call('TYPE', key).ok == 'hash' then
            local fields, hash = redis.call('HGETALL', key), {}
            for at = 1, #fields, 2 do hash[fields[at]] = fields[at + 1] end
            found[key] = hash
        else
            found[key] = redis.call('GET', key)
        end
    end
    return cjson.encode(found)";

pub struct Redis {
    pub(super) server: Server,
    gate: Gate,
}

impl Redis {
    pub async fn start() -> Result<Self> {
        let server = Server::start(&["enable-debug-command yes"]).await?;
        let gate = Gate::start(([127, 0, 0, 1], server.port).into()).await?;
        Ok(Self { server, gate })
    }

    /// The settings that both Redis sinks have.
    pub(super) fn connection(&self, component: &str, sink: &Sink) -> String {
        let mut config = format!(
            "component.file = 'builtin:{component}'\ncapabilities.redis.main.url = 'redis://{}'\n",
            self.gate.address(sink)
        );
        if sink.rejects_bad_rows {
            config += &format!("sink.max_row_bytes = {SIZE_LIMIT}\n");
        }
        config
    }

    async fn read(&self, pattern: &str) -> Result<BTreeMap<String, Value>> {
        let json: String = self.server.query(&["EVAL", READ, "0", pattern]).await?;
        Ok(serde_json::from_str(&json)?)
    }
}

impl Target for Redis {
    fn traits(&self) -> Traits {
        Traits {
            has_ledger: false,
            other_component: Some(OtherComponent::Incompatible),
            replace_setting: Some("existing_keys"),
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        if sink.has(Edit::Component) {
            return self.connection("redis-streams", sink);
        }
        let format = if sink.has(Edit::Setting) {
            "hash"
        } else {
            "json"
        };
        self.connection("redis", sink) + &format!("sink.format = '{format}'")
    }

    fn endpoint(&self, sink: &Sink) -> Option<(&str, String)> {
        Some(("redis", format!("redis://{}", self.gate.address(sink))))
    }

    fn gate(&self) -> &Gate {
        &self.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        let key = format!("mz-wasm-sink:{}", sink.id);
        self.server.query(&["HGET", &key, "checkpoint"]).await
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        let view = sink.view_name();
        for (name, stored) in self.read(&format!("{view}:*[0-9]")).await? {
            let is_hash = stored.is_object();
            let mut row = match stored {
                Value::String(json) => Row::from_json(&serde_json::from_str(&json)?, VALUE)?,
                hash => Row::from_json(&hash, VALUE)?,
            };
            if is_hash != sink.has(Edit::Setting) {
                row.value = "wrong format".into();
            }
            let expected = format!("{view}:{}", row.key);
            ensure!(name == expected, "a row is under another key\n{name}");
            rows.push(row);
        }
        Ok(rows)
    }

    async fn add_user_data(&self, number: usize) -> Result<()> {
        // The first has the prefix of the sink's template, but does not match it.
        let names = [format!("items:{number}:mine"), format!("{number}:mine")];
        let command = ["MSET", &names[0], "near", &names[1], "far"];
        self.server.query(&command).await
    }

    async fn user_data(&self) -> Result<BTreeMap<String, String>> {
        let data = self.read("*:mine").await?.into_iter();
        Ok(data.map(|(key, value)| (key, value.to_string())).collect())
    }

    async fn tamper(&self, sink: &Sink, key: i64) -> Result<()> {
        let name = format!("items:{key}");
        if sink.has(Edit::Setting) {
            self.server.query(&["HSET", &name, VALUE, "tampered"]).await
        } else {
            let json = serde_json::json!({ KEY: key, VALUE: "tampered" }).to_string();
            self.server.query(&["SET", &name, &json]).await
        }
    }

    async fn delete_row(&self, _: &Sink, key: i64) -> Result<()> {
        self.server.query(&["DEL", &format!("items:{key}")]).await
    }

    async fn copy_row(&self, sink: &Sink, _: i64, to: i64) -> Result<()> {
        if sink.has(Edit::Setting) {
            let name = format!("items:{to}");
            let key = to.to_string();
            self.server.query::<()>(&["HSET", &name, KEY, &key]).await?;
        }
        self.tamper(sink, to).await
    }

    async fn flush(&mut self) -> Result<bool> {
        self.server.query::<()>(&["FLUSHALL"]).await?;
        Ok(true)
    }

    async fn back_up(&mut self) -> Result<()> {
        self.server.query(&["SAVE"]).await
    }

    async fn restore(&mut self) -> Result<()> {
        self.gate.close();
        let reload = ["DEBUG", "RELOAD", "NOSAVE"];
        self.server.query::<()>(&reload).await?;
        self.gate.open();
        Ok(())
    }
}
