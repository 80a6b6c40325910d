//! Finds the servers of a connection, and runs requests on them.

use std::sync::Arc;

use mz_sink_message::Message;
use mz_sink_sandbox::budget::{Budget, Held};
use redis::{Value, cmd};

use crate::cluster::Cluster;
use crate::config::{Address, Endpoint, Login, Resolved};
use crate::error::RedisError;
use crate::node::Node;
use crate::reply;
use crate::request::Request;

/// Does nothing. Its flag lets it run while writes are paused; before Redis 7 it is a harmless syntax error.
const PROBE: &str = "#!lua flags=no-writes\nreturn 1";

/// The open connections of an endpoint.
pub(crate) enum Session {
    Primary(Node),
    Cluster(Box<Cluster>),
}

impl Session {
    pub(crate) async fn connect(
        endpoint: &Arc<Endpoint>,
        budget: &Budget,
    ) -> Result<Self, Message> {
        let shared = endpoint.clone();
        let resolved = tokio::task::spawn_blocking(move || shared.resolve()).await;
        let resolved = resolved
            .map_err(|error| error.to_string())?
            .map_err(|error| error.message())?;
        let sentinels = resolved
            .sentinels
            .iter()
            .map(|(address, _)| address.clone());
        endpoint.observed().contacted = sentinels.collect();
        let (address, login) = if resolved.sentinels.is_empty() {
            (
                resolved.address.clone(),
                resolved.login.announced_by(&resolved.address),
            )
        } else {
            ask_sentinels(&resolved, budget).await?
        };
        endpoint.observed().contacted.push(address.clone());
        let mut result = Self::open(&address, &login, budget).await;
        let mut known = endpoint.observed().primaries.clone();
        known.retain(|other| *other != address);
        while let (Err(_), Some(other)) = (&result, known.pop()) {
            result = Self::open(&other, &login, budget).await.or(result);
        }
        if let Ok(Self::Cluster(cluster)) = &result {
            endpoint.observed().primaries = cluster.primaries();
        }
        result
    }

    async fn open(address: &Address, login: &Login, budget: &Budget) -> Result<Self, Message> {
        let node = Node::connect(address, login, budget).await?;
        // No ACL can deny HELLO. A proxy that does not know it stands for one primary.
        let hello = node.query(cmd("HELLO").arg(2)).await?;
        if reply::code(&hello) == Some("NOAUTH") {
            return Err(Message::new("the server requires a login")
                .advise("set password_secret, or REDISCLI_AUTH with --to"));
        }
        if reply::code(&hello) == Some("DENIED") {
            return Err(Message::new("the server is in protected mode")
                .advise("give its user a password, and set password_secret"));
        }
        let field = |name: &str| {
            let mut pairs = reply::items(&hello).chunks_exact(2);
            reply::text(&pairs.find(|pair| reply::text(&pair[0]) == Some(name))?[1])
        };
        match (field("mode"), field("role")) {
            (Some("cluster"), _) => Ok(Self::Cluster(Box::new(
                Cluster::discover(address, node, login.clone(), budget).await?,
            ))),
            (Some("sentinel"), _) => Err(Message::new("the server is a sentinel")
                .advise("list it in sentinels, and use the primary's name as the host in url")),
            (_, Some("replica")) => Err(Message::new("the server is a replica")
                .advise("unless a failover is in progress, set url to the primary")),
            _ => Ok(Self::Primary(node)),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Primary(node) => node.is_closed(),
            Self::Cluster(cluster) => cluster.is_closed(),
        }
    }

    /// Returns one reply for each command of the request, MULTI and EXEC included.
    pub(crate) async fn run(&mut self, request: &Request) -> Result<Held<Vec<Value>>, RedisError> {
        match self {
            Self::Primary(node) => node.run(&request.commands).await,
            Self::Cluster(cluster) => cluster.run(request).await,
        }
    }

    /// Whether the keys of a script must be in one slot. A sharded server behind a proxy looks like one primary
    /// until it is given keys of several slots.
    pub(crate) async fn is_sharded(&self, endpoint: &Endpoint) -> Result<bool, Message> {
        let Self::Primary(node) = self else {
            return Ok(true);
        };
        let keys = probe_keys(endpoint);
        let reply = node
            .query(cmd("EVAL").arg(PROBE).arg(keys.len()).arg(&keys))
            .await?;
        Ok(reply::is_cross_slot(&reply))
    }

    /// The reply to INFO of every primary.
    pub(crate) async fn info(&mut self) -> Result<Vec<Value>, Message> {
        match self {
            Self::Primary(node) => Ok(vec![node.query(&mut cmd("INFO")).await?]),
            Self::Cluster(cluster) => {
                let mut replies = Vec::new();
                for address in cluster.primaries() {
                    replies.push(
                        cluster
                            .node(&address)
                            .await?
                            .query(&mut cmd("INFO"))
                            .await?,
                    );
                }
                Ok(replies)
            }
        }
    }
}

/// Keys that the sink's declared ACL allows, because a proxy may check permissions before slots.
fn probe_keys(endpoint: &Endpoint) -> Vec<String> {
    let observed = endpoint.observed();
    let globs = observed
        .acl
        .iter()
        .filter_map(|rule| rule.strip_prefix('~'));
    let globs = globs.filter(|glob| !glob.contains(['[', '\\']));
    let mut keys: Vec<_> = globs
        .flat_map(|glob| ["0", "1"].map(|digit| glob.replace('*', digit)))
        .collect();
    keys.dedup();
    if keys.len() < 2 {
        keys = [0, 1]
            .map(|tag| format!("mz-wasm-sink:{}:{{{tag}}}", endpoint.sink_id()))
            .into();
    }
    keys
}

/// The address of the primary and the login for it, from the first sentinel that knows it.
async fn ask_sentinels(resolved: &Resolved, budget: &Budget) -> Result<(Address, Login), Message> {
    let mut failure = Message::default();
    for (address, login) in &resolved.sentinels {
        let asked = async {
            let node = Node::connect(address, login, budget).await?;
            let reply = node
                .query(
                    cmd("SENTINEL")
                        .arg("GET-MASTER-ADDR-BY-NAME")
                        .arg(&resolved.address.host),
                )
                .await?;
            let address = || {
                let [host, port] = reply::items(&reply) else {
                    return None;
                };
                Some(Address {
                    host: reply::text(host)?.into(),
                    port: reply::text(port)?.parse().ok()?,
                })
            };
            address().ok_or_else(|| match reply::code(&reply) {
                Some(code) => Message::new(format!("the reply was {code}"))
                    .advise("check sentinels and sentinel_password_secret"),
                None => Message::new("the primary's name is unknown")
                    .advise("the host in url must be the name in `sentinel monitor`"),
            })
        };
        match asked.await {
            Ok(primary) => return Ok((primary, resolved.login.announced_by(address))),
            Err(error) => failure = error,
        }
    }
    Err(failure.after("no sentinel returned the primary's address: "))
}
