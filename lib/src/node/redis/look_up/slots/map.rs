//! The primary of each hash slot, by a server's answer to `CLUSTER SLOTS`.
//!
//! The redis crate keeps its own map private, and its cluster client follows redirections within a pipeline.

use std::ops::RangeInclusive;

use redis::Value;

use crate::node::redis::access::Address;
use crate::node::redis::codec::values::{number, text};
use crate::protocol::members::layout::SLOTS;

/// A server of a Redis Cluster. Another one may get its address.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{address}")]
pub(crate) struct ClusterServer {
    pub(super) address: Address,
    id: String,
}

#[derive(Debug, Default)]
pub(crate) struct SlotMap {
    /// In the order of their lowest slots.
    primaries: Vec<ClusterServer>,
    /// The slots, each range with the index of its primary.
    ranges: Vec<(RangeInclusive<u16>, usize)>,
    replicas: Vec<ClusterServer>,
}

impl SlotMap {
    /// The map of a server that has all slots, or hides its shards.
    pub(super) fn whole(address: &Address) -> Self {
        let primary = ClusterServer { address: address.clone(), id: String::new() };
        Self { primaries: vec![primary], ranges: vec![(0..=SLOTS - 1, 0)], replicas: Vec::new() }
    }

    /// Reads the answer of the server at this address. `None` if it can't be read.
    pub(super) fn parse(answer: &Value, asked: &Address) -> Option<Self> {
        let mut rows = Vec::new();
        for row in answer.as_sequence()? {
            let [first, last, primary, replicas @ ..] = row.as_sequence()? else { return None };
            let slots = number::<u16>(first)?..=number(last).filter(|last| *last < SLOTS)?;
            // The address of a server may not be known yet.
            rows.extend(server(primary, asked).map(|primary| (slots, primary, replicas)));
        }
        rows.sort_by_key(|(slots, ..)| *slots.start());
        let mut map = Self::default();
        for (slots, primary, replicas) in rows {
            let known = map.primaries.iter().position(|known| *known == primary);
            map.ranges.push((slots, known.unwrap_or(map.primaries.len())));
            if known.is_none() {
                map.primaries.push(primary);
                let replicas = replicas.iter().filter_map(|replica| server(replica, asked));
                map.replicas.extend(replicas);
            }
        }
        Some(map)
    }

    pub(crate) fn primaries(&self) -> &[ClusterServer] {
        &self.primaries
    }

    /// The index of the slot's primary. `None` if it has none.
    pub(crate) fn owner(&self, slot: u16) -> Option<usize> {
        self.ranges.iter().find(|(slots, _)| slots.contains(&slot)).map(|(_, primary)| *primary)
    }

    pub(super) fn server(&self, slot: u16) -> Option<&ClusterServer> {
        self.owner(slot).map(|primary| &self.primaries[primary])
    }

    /// The slots of each primary, in ascending order.
    pub(crate) fn slots(&self) -> Vec<Vec<u16>> {
        let mut slots = vec![Vec::new(); self.primaries.len()];
        for (range, primary) in &self.ranges {
            slots[*primary].extend(range.clone());
        }
        slots
    }

    /// The addresses of all primaries and replicas.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.primaries.iter().chain(&self.replicas).map(|server| &server.address)
    }

    /// The ids of all primaries and replicas.
    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.primaries.iter().chain(&self.replicas).map(|server| server.id.as_str())
    }

    /// Whether both maps have the same primary for each slot.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.primaries == other.primaries && self.ranges == other.ranges
    }
}

/// A server without a host is on that of the server that was asked. `?` stands for an unknown one.
fn server(fields: &Value, asked: &Address) -> Option<ClusterServer> {
    let [host, port, rest @ ..] = fields.as_sequence()? else { return None };
    let host = match (text(host).unwrap_or_default(), asked) {
        ("", Address::Tcp(host, _)) => host,
        ("" | "?", _) => return None,
        (host, _) => host,
    };
    let id = rest.first().and_then(text).unwrap_or_default().to_owned();
    Some(ClusterServer { address: Address::Tcp(host.to_owned(), number(port)?), id })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(first: i64, last: i64, servers: &[(Option<&str>, i64)]) -> Value {
        let server = |(host, port): &(Option<&str>, i64)| {
            let host = host.map_or(Value::Nil, |host| Value::BulkString(host.into()));
            Value::Array(vec![host, Value::Int(*port), Value::BulkString(port.to_string().into())])
        };
        let slots = [Value::Int(first), Value::Int(last)];
        Value::Array(slots.into_iter().chain(servers.iter().map(server)).collect())
    }

    #[test]
    fn ranges_are_joined_by_their_primaries() {
        let answer = Value::Array(vec![
            row(10, 11, &[(Some("b"), 2)]),
            row(0, 1, &[(Some(""), 1), (None, 4)]),
            row(20, 20, &[(None, 1)]),
            row(30, 31, &[(Some("?"), 3)]),
        ]);
        let map = SlotMap::parse(&answer, &Address::Tcp("a".into(), 1)).unwrap();
        assert_eq!(map.slots(), [vec![0, 1, 20], vec![10, 11]]);
        let addresses: Vec<_> = map.addresses().map(ToString::to_string).collect();
        assert_eq!(addresses, ["a:1", "b:2", "a:4"]);
        assert_eq!([11, 12, 30].map(|slot| map.owner(slot)), [Some(1), None, None]);
    }

    #[test]
    fn impossible_slots_are_refused() {
        let asked = Address::Tcp("a".into(), 1);
        for answer in [row(0, 16_384, &[(None, 1)]), row(-1, 5, &[(None, 1)]), row(0, 5, &[])] {
            assert!(SlotMap::parse(&Value::Array(vec![answer]), &asked).is_none());
        }
    }
}
