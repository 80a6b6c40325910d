//! A receiver of webhook events that follows the documented rules, and so must end equal to the view.

use std::collections::BTreeMap;

use anyhow::Context;
use event_receiver::Server;
use serde_json::Value;

/// The values of a view `(k int, v text)` by key.
pub type Contents = BTreeMap<i64, String>;

/// An event about such a view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delivery {
    /// The key.
    pub key: i64,
    /// The value; `None` for a delete.
    pub value: Option<String>,
    /// Whether it is marked as part of a resync.
    pub is_resync: bool,
    /// RFC 3339 in a fixed width, so that it sorts by time.
    pub timestamp: String,
}

/// All events so far, in the order of their arrival.
///
/// # Errors
/// Returns an error if a request is not one such event.
pub fn deliveries(receiver: &Server) -> anyhow::Result<Vec<Delivery>> {
    let parse = |body: &[u8]| {
        let event: Value = serde_json::from_slice(body)?;
        let value = if event["op"] == "put" {
            event["row"]["v"].as_str()
        } else {
            None
        };
        Ok(Delivery {
            key: event["row"]["k"].as_i64().context("no key")?,
            value: value.map(str::to_owned),
            is_resync: event["resync"] == true,
            timestamp: event["timestamp"].as_str().context("no timestamp")?.into(),
        })
    };
    let received = receiver.received();
    received
        .iter()
        .map(|request| parse(&request.body))
        .collect()
}

/// The state of a receiver that ignores an event older than the last one for its key.
///
/// # Errors
/// As [`deliveries`].
pub fn mirror(receiver: &Server) -> anyhow::Result<Contents> {
    let mut deliveries = deliveries(receiver)?;
    deliveries.sort_by(|a, b| a.timestamp.cmp(&b.timestamp));
    let latest: BTreeMap<_, _> = deliveries
        .into_iter()
        .map(|delivery| (delivery.key, delivery.value))
        .collect();
    let present = latest.into_iter();
    Ok(present
        .filter_map(|(key, value)| Some((key, value?)))
        .collect())
}

impl crate::World {
    /// The current rows of a view `(k int, v text)`.
    ///
    /// # Errors
    /// Returns an error if it cannot be read.
    pub async fn contents(&self, view: &str) -> anyhow::Result<Contents> {
        let rows = self.sql(&[&format!("SELECT k, v FROM {view}")]).await?;
        let entry = |row: &Vec<Option<String>>| {
            let (key, value) = row[0].as_ref().zip(row[1].clone()).context("NULL")?;
            Ok((key.parse()?, value))
        };
        rows.iter().map(entry).collect()
    }

    /// Waits until the simulated server has compacted the present of an object, which nobody may hold.
    ///
    /// # Errors
    /// Returns an error if the server is real, or that takes too long.
    pub async fn lose_history(&self, object: &str) -> anyhow::Result<()> {
        let control = self.control().context("not simulated")?;
        let present = control.frontier(object)?.context("it has ended")?;
        let mut wait = crate::Wait::new(format!("the compaction of {object}"));
        while control.read_frontier(object)? <= present {
            wait.pending(()).await?;
        }
        Ok(())
    }
}
