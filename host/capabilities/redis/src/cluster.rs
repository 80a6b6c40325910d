//! Routes commands to the primaries of a cluster.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Range, RangeInclusive};

use futures::future::try_join_all;
use mz_sink_message::Message;
use mz_sink_sandbox::budget::{Budget, Held};
use redis::{Cmd, Pipeline, Value, cmd};

use crate::config::{Address, Login};
use crate::error::RedisError;
use crate::node::Node;
use crate::reply;
use crate::request::{Request, argument, first_key, is_word};

const SLOTS: u16 = 16384;
const MAX_REDIRECTS: usize = 5;

/// The ACL rules that routing needs.
pub(crate) const CLUSTER_ACL: &str = "+cluster|slots +cluster|nodes +asking";

pub(crate) struct Cluster {
    login: Login,
    budget: Budget,
    /// Sorted by slot.
    slots: Vec<(RangeInclusive<u16>, Address)>,
    nodes: BTreeMap<Address, Node>,
}

/// Commands that go to a node together: a single one, or a whole transaction.
struct Unit {
    commands: Range<usize>,
    /// Whether the unit follows an ASK redirect, and so must be preceded by ASKING.
    is_asking: bool,
}

type Routes = BTreeMap<Address, Vec<Unit>>;

impl Cluster {
    pub(crate) async fn discover(
        address: &Address,
        seed: Node,
        login: Login,
        budget: &Budget,
    ) -> Result<Self, Message> {
        let nodes = BTreeMap::from([(address.clone(), seed)]);
        let mut cluster = Self {
            login,
            budget: budget.clone(),
            slots: Vec::new(),
            nodes,
        };
        cluster.refresh(address).await?;
        Ok(cluster)
    }

    /// In the order of their first slots.
    pub(crate) fn primaries(&self) -> Vec<Address> {
        let mut primaries = Vec::new();
        for (_, address) in &self.slots {
            if !primaries.contains(address) {
                primaries.push(address.clone());
            }
        }
        primaries
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.nodes.values().any(Node::is_closed)
    }

    pub(crate) async fn node(&mut self, address: &Address) -> Result<&Node, Message> {
        if !self.nodes.contains_key(address) {
            let node = Node::connect(address, &self.login, &self.budget).await;
            let node = node.map_err(|error| format!("a cluster node is unavailable: {error}"))?;
            self.nodes.insert(address.clone(), node);
        }
        Ok(&self.nodes[address])
    }

    async fn refresh(&mut self, from: &Address) -> Result<(), Message> {
        let reply = self
            .node(from)
            .await?
            .query(cmd("CLUSTER").arg("SLOTS"))
            .await?;
        if let Some(code) = reply::code(&reply) {
            return Err(format!(
                "the reply to CLUSTER SLOTS was {code}; in a cluster, the user needs {CLUSTER_ACL}"
            )
            .into());
        }
        let number = |value: &Value| match value {
            Value::Int(number) => u16::try_from(*number).ok(),
            _ => None,
        };
        let range = |entry: &Value| {
            let [first, last, primary, ..] = reply::items(entry) else {
                return None;
            };
            let [host, port, ..] = reply::items(primary) else {
                return None;
            };
            Some((
                number(first)?..=number(last)?,
                announced(reply::text(host).unwrap_or_default(), number(port)?, from),
            ))
        };
        self.slots = reply::items(&reply).iter().filter_map(range).collect();
        self.slots.sort_by_key(|(range, _)| *range.start());
        if self.slots.is_empty() {
            return Err("the cluster has no slots assigned".into());
        }
        Ok(())
    }

    /// The nodes that a redirect may name. A script can return a redirect too, and must not make the host
    /// log in at an address of the guest's choice. A node that imports its first slot is not in `slots` yet.
    async fn members(&mut self, from: &Address) -> Result<Vec<Address>, Message> {
        let reply = self
            .node(from)
            .await?
            .query(cmd("CLUSTER").arg("NODES"))
            .await?;
        let mut members = self.primaries();
        // A line is `ID IP:PORT@BUS_PORT[,HOSTNAME[,...]] ...`.
        for endpoint in reply::text(&reply)
            .unwrap_or_default()
            .lines()
            .filter_map(|line| line.split(' ').nth(1))
        {
            if let Some((address, names)) = endpoint.split_once('@')
                && let Some((ip, port)) = address.rsplit_once(':')
                && let Ok(port) = port.parse()
            {
                let hosts = [ip].into_iter().chain(names.split(',').nth(1));
                members.extend(hosts.map(|host| announced(host, port, from)));
            }
        }
        Ok(members)
    }

    /// For a slot without an owner, any node will reply with CLUSTERDOWN.
    fn owner(&self, key: &[u8]) -> Address {
        let slot = slot(key);
        let at = self.slots.partition_point(|(range, _)| *range.end() < slot);
        self.slots[at.min(self.slots.len() - 1)].1.clone()
    }

    pub(crate) async fn run(&mut self, request: &Request) -> Result<Held<Vec<Value>>, RedisError> {
        let commands: Vec<&Cmd> = request.commands.cmd_iter().collect();
        let mut replies = vec![Value::Nil; commands.len()];
        let mut permit = self.budget.nothing();
        let mut routes = Routes::new();
        for (index, command) in commands
            .iter()
            .enumerate()
            .skip(usize::from(request.is_transaction))
        {
            if !request.is_transaction && is_word(command, 0, "SCAN") {
                let (reply, more) = self.scan(command).await?.into_parts();
                replies[index] = reply;
                permit.join(more);
                continue;
            }
            let range = if request.is_transaction {
                0..commands.len()
            } else {
                index..index + 1
            };
            routes
                .entry(self.owner(first_key(command)))
                .or_default()
                .push(Unit {
                    commands: range,
                    is_asking: false,
                });
            if request.is_transaction {
                break;
            }
        }
        let mut unavailable: fn(Message) -> RedisError = RedisError::NotSent;
        for _ in 0..=MAX_REDIRECTS {
            for address in routes.keys() {
                self.node(address).await.map_err(unavailable)?;
            }
            unavailable = RedisError::OutcomeUnknown;
            let sent = routes
                .iter()
                .map(|(address, units)| send(&self.nodes[address], units, &commands));
            let received = try_join_all(sent).await?;
            let mut redirected = Routes::new();
            let mut redirected_by = None;
            for ((address, units), received) in routes.into_iter().zip(received) {
                let (received, more) = received.into_parts();
                permit.join(more);
                let mut received = received.into_iter();
                for unit in units {
                    let own = received.by_ref().skip(usize::from(unit.is_asking));
                    let slice = &mut replies[unit.commands.clone()];
                    for (place, reply) in slice.iter_mut().zip(own) {
                        *place = reply;
                    }
                    // A redirected command was not run, and neither was the rest of its transaction.
                    if let Some((target, is_asking)) =
                        slice.iter().find_map(|reply| redirect(reply, &address))
                    {
                        redirected_by.get_or_insert_with(|| address.clone());
                        redirected
                            .entry(target)
                            .or_default()
                            .push(Unit { is_asking, ..unit });
                    }
                }
            }
            let Some(address) = redirected_by else { break };
            self.refresh(&address).await.map_err(unavailable)?;
            let members = self.members(&address).await.map_err(unavailable)?;
            redirected.retain(|target, _| members.contains(target));
            routes = redirected;
        }
        Ok(Held::new(permit, replies))
    }

    /// Scans one primary after another. The cursor is `LAYOUT-PRIMARY-CURSOR`, where the layout is a digest of
    /// the slots: if they move to a primary that has been scanned, their keys would be missed.
    async fn scan(&mut self, command: &Cmd) -> Result<Held<Value>, RedisError> {
        let given = String::from_utf8_lossy(argument(command, 1).unwrap_or_default()).into_owned();
        let (layout, index, cursor) = match given.split('-').collect::<Vec<_>>()[..] {
            ["0"] => (None, Some(0), "0"),
            [layout, index, cursor] => (Some(layout), index.parse::<usize>().ok(), cursor),
            _ => (None, None, ""),
        };
        if cursor == "0" {
            self.refresh(&self.owner(b""))
                .await
                .map_err(RedisError::NotSent)?;
        }
        let current = self.layout();
        let primaries = self.primaries();
        if layout.is_some_and(|layout| layout != current) {
            return Err(RedisError::NotSent(
                Message::new("slots moved during a SCAN").advise("restart the scan"),
            ));
        }
        let index = index.filter(|index| *index < primaries.len());
        let index = index.ok_or_else(|| {
            RedisError::Invalid(
                Message::new("invalid SCAN cursor")
                    .advise("pass 0 or the cursor of the previous reply"),
            )
        })?;
        let mut pipeline = Pipeline::new();
        pipeline.cmd("SCAN").arg(cursor);
        for option in (2..).map_while(|at| argument(command, at)).take(8) {
            pipeline.arg(option);
        }
        let node = self
            .node(&primaries[index])
            .await
            .map_err(RedisError::NotSent)?;
        let (mut replies, permit) = node.run(&pipeline).await?.into_parts();
        let mut reply = replies.pop().unwrap_or_default();
        if let Value::Array(page) = &mut reply
            && let Some(cursor) = page.first_mut()
        {
            let next = match reply::text(cursor).unwrap_or_default() {
                "0" if index + 1 == primaries.len() => "0".into(),
                "0" => format!("{current}-{}-0", index + 1),
                next => format!("{current}-{index}-{next}"),
            };
            *cursor = Value::BulkString(next.into_bytes());
        }
        Ok(Held::new(permit, reply))
    }

    fn layout(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.slots.hash(&mut hasher);
        format!("{:x}", hasher.finish())
    }
}

async fn send(
    node: &Node,
    units: &[Unit],
    commands: &[&Cmd],
) -> Result<Held<Vec<Value>>, RedisError> {
    let mut pipeline = Pipeline::with_capacity(units.len());
    for unit in units {
        if unit.is_asking {
            pipeline.cmd("ASKING");
        }
        for &command in &commands[unit.commands.clone()] {
            pipeline.add_command(command.clone());
        }
    }
    node.run(&pipeline).await
}

/// Where a reply redirects to, and whether only for this command.
fn redirect(reply: &Value, from: &Address) -> Option<(Address, bool)> {
    let Value::ServerError(error) = reply else {
        return None;
    };
    let is_asking = match error.code() {
        "ASK" => true,
        "MOVED" => false,
        _ => return None,
    };
    let (host, port) = error.details()?.split_once(' ')?.1.rsplit_once(':')?;
    Some((announced(host, port.parse().ok()?, from), is_asking))
}

/// A node that does not know its own host name announces none.
fn announced(host: &str, port: u16, from: &Address) -> Address {
    let host = if matches!(host, "" | "?") {
        &from.host
    } else {
        host
    };
    Address {
        host: host.into(),
        port,
    }
}

fn slot(key: &[u8]) -> u16 {
    let tag = || {
        let rest = &key[memchr::memchr(b'{', key)? + 1..];
        Some(&rest[..memchr::memchr(b'}', rest)?]).filter(|tag| !tag.is_empty())
    };
    crc16::State::<crc16::XMODEM>::calculate(tag().unwrap_or(key)) % SLOTS
}
