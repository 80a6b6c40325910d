//! Implements the [`Redis`] capability with the component's imports.

use super::Imports;
use super::bindings::materialize::sink::redis as wire;
use crate::redis::{Command, Redis, RedisError, Reply, StartedPipeline};

impl Redis for Imports {
    fn pipeline(&self, connection: &str, commands: Vec<Command>) -> Result<Vec<Reply>, RedisError> {
        Ok(replies(wire::pipeline(connection, &lower(commands))?))
    }

    fn start_pipeline(
        &self,
        connection: &str,
        commands: Vec<Command>,
    ) -> Result<StartedPipeline, RedisError> {
        wire::start_pipeline(connection, &lower(commands))?;
        Ok(StartedPipeline(Vec::new()))
    }

    fn queue_pipeline(
        &self,
        connection: &str,
        commands: Vec<Command>,
    ) -> Result<StartedPipeline, RedisError> {
        wire::queue_pipeline(connection, &lower(commands))?;
        Ok(StartedPipeline(Vec::new()))
    }

    fn finish_pipeline(
        &self,
        connection: &str,
        _: StartedPipeline,
    ) -> Result<Vec<Reply>, RedisError> {
        Ok(replies(wire::finish_pipeline(connection)?))
    }

    fn transaction(
        &self,
        connection: &str,
        commands: Vec<Command>,
    ) -> Result<Vec<Reply>, RedisError> {
        Ok(replies(wire::transaction(connection, &lower(commands))?))
    }

    fn is_cluster(&self, connection: &str) -> Result<bool, RedisError> {
        wire::is_cluster(connection)
    }

    fn declare_acl(&self, connection: &str, rules: &[String]) {
        wire::declare_acl(connection, rules);
    }
}

fn lower(commands: Vec<Command>) -> Vec<wire::Command> {
    let arguments = |command: Command| command.0.into_iter().map(wire::Argument::Bytes).collect();
    commands.into_iter().map(arguments).collect()
}

fn replies(values: Vec<wire::Value>) -> Vec<Reply> {
    let mut values = values.into_iter();
    std::iter::from_fn(|| reply(&mut values)).collect()
}

fn reply(values: &mut std::vec::IntoIter<wire::Value>) -> Option<Reply> {
    Some(match values.next()? {
        wire::Value::Nil => Reply::Nil,
        wire::Value::Int(number) => Reply::Int(number),
        wire::Value::Bytes(bytes) => Reply::Bytes(bytes),
        wire::Value::Error(text) => Reply::Error(text),
        wire::Value::Array(length) => {
            Reply::Array((0..length).map_while(|_| reply(values)).collect())
        }
    })
}
