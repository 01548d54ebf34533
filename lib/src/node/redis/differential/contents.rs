//! Describes the data of a node in memory in the words that `dump.lua` has for those of a server.

use crate::node::redis::ops::shares::field;
use crate::protocol::node_state::contents::{Contents, Record};
use crate::protocol::shared::PermitNumbers;
use crate::time::WallTime;

pub(super) const fn millis(time: WallTime) -> u64 {
    time.as_micros() / 1_000
}

/// One line for each fact. `prefix` is that of the node's keys, which the names in the set of tokens have, too.
pub(super) fn lines(contents: &Contents, prefix: &str) -> Vec<String> {
    let mut lines = Vec::from_iter(contents.marker.as_ref().map(|it| format!("marker: {it}")));
    for key in contents.keys.iter().chain(&contents.tombstones) {
        let (name, head, expiry) = (key.lock.as_str(), key.entry.head(), millis(key.expires));
        lines.push(format!("key {name}: {head}{} until {expiry}", key.owner));
    }
    for (share, permits) in &contents.shares {
        let (lock, field) = (share.lock.as_str(), field(&share.owner, permits.is_exclusive()));
        let (head, expiry, numbers) =
            (share.entry.head(), millis(share.expires), PermitNumbers::text(&permits.numbers));
        lines.push(format!("entry {lock} {field}: {head}{expiry} {} {numbers}", permits.total));
    }
    for (lock, record, number) in &contents.records {
        let (name, released) = (lock.as_str(), "token everlock~released:");
        let subject = match record {
            Record::Token => format!("token {prefix}{name}"),
            Record::Ticket => format!("token {prefix}{}", lock.queue_key()),
            Record::Cutoff => format!("{released}everlock~cutoff:{prefix}{name}"),
            Record::Base => format!("base {name}"),
            Record::Recent => format!("recent {name}"),
        };
        lines.push(format!("{subject}: {number}"));
    }
    for waiter in &contents.waiters {
        let (request, ticket) = (waiter.request, waiter.ticket);
        lines.push(if let Some(limit) = waiter.limit {
            let (key, expiry) = (waiter.lock.companion("~marks"), millis(waiter.expires));
            format!("reservation {key} {ticket} {limit} {request:016x}: until {expiry}")
        } else {
            let (key, expiry) = (waiter.lock.queue_key(), waiter.expires.as_micros());
            format!("ticket {key} {request:016x}: {ticket} until {expiry}")
        });
    }
    lines
}
