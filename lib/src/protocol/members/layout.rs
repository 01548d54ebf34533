//! The hash slots that are the nodes in a Redis Cluster ([`Layout`]), and the group that has each lock ([`group_of`]).
//!
//! `cluster init` chooses the slots once. Redis may move them to other servers later, which costs a rebuild each.
//!
//! Invariant: a layout never changes. Only availability depends on where its slots are.

use std::fmt;

use crc16::{State, XMODEM};

use crate::names::Resource;

/// The number of hash slots of a Redis Cluster.
pub(crate) const SLOTS: u16 = 16_384;
/// With fewer groups, the load on four primaries would be uneven.
const EVEN_GROUPS: usize = 4;
pub(crate) const MOST_GROUPS: usize = 256;
const DEFAULT_GROUP_SIZE: usize = 3;
/// The first word of a stored layout.
const VERSION: &str = "1";

/// A hash tag: a number that selects one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{{{_0}}}")]
pub(crate) struct Tag(pub(crate) u32);

impl Tag {
    pub(crate) fn slot(self) -> u16 {
        State::<XMODEM>::calculate(self.0.to_string().as_bytes()) % SLOTS
    }

    /// The lowest tag of a slot. Each slot has one below 110,000.
    fn of_slots(slots: &[u16]) -> Vec<Self> {
        let mut wanted = vec![false; SLOTS.into()];
        let mut found = vec![Self(0); SLOTS.into()];
        for slot in slots {
            wanted[usize::from(*slot)] = true;
        }
        let (mut left, mut tag) = (slots.len(), Self(0));
        while left > 0 {
            let slot = usize::from(tag.slot());
            if std::mem::take(&mut wanted[slot]) {
                found[slot] = tag;
                left -= 1;
            }
            tag.0 += 1;
        }
        slots.iter().map(|slot| found[usize::from(*slot)]).collect()
    }
}

/// The nodes of each group. All groups have the same size, and no two nodes the same slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    groups: Vec<Vec<Tag>>,
}

impl Layout {
    /// Chooses slots so that the nodes of each group are on different primaries, and all primaries have about as
    /// many. `primaries` are the slots of each, in ascending order. The error is the number of primaries that can
    /// be used, if it is too small.
    ///
    /// `redis-cli` takes the lowest slots of each primary for a new one. So the nodes of a group are at different
    /// places in their primaries' slots, and only one of them moves when a fourth primary is added.
    pub(crate) fn choose(primaries: &[Vec<u16>], shape: Shape) -> Result<Self, usize> {
        let usable: Vec<_> = primaries.iter().filter(|slots| slots.len() >= MOST_GROUPS).collect();
        let usable = match usable.len() {
            0 => primaries.iter().collect(),
            _ => usable,
        };
        let count = usable.len();
        let size =
            shape.size.unwrap_or(if count < DEFAULT_GROUP_SIZE { 1 } else { DEFAULT_GROUP_SIZE });
        // Two nodes for each primary let the load spread over twice as many primaries later. With more groups, fewer
        // commands would share a write.
        let two_nodes_each = (2 * count).div_ceil(DEFAULT_GROUP_SIZE);
        let by_default = match count {
            _ if size == 1 => count,
            DEFAULT_GROUP_SIZE => two_nodes_each,
            _ => two_nodes_each.max(EVEN_GROUPS),
        };
        let groups = shape.groups.unwrap_or(by_default.min(MOST_GROUPS));
        if count < size {
            return Err(count);
        }
        let mut chosen = Vec::new();
        for node in 0..groups * size {
            let (group, member, slots) = (node / size, node % size, usable[node % count]);
            let parts = 2 * groups * size;
            let part = ((2 * group + 1) * size + 2 * groups * member) % parts;
            let from = slots.iter().cycle().skip(slots.len() * part / parts).take(slots.len());
            chosen.push(from.copied().find(|slot| !chosen.contains(slot)).ok_or(count)?);
        }
        Ok(Self { groups: Tag::of_slots(&chosen).chunks(size).map(<[Tag]>::to_vec).collect() })
    }

    pub(crate) fn groups(&self) -> &[Vec<Tag>] {
        &self.groups
    }

    pub(crate) fn group_size(&self) -> usize {
        self.groups[0].len()
    }

    /// The moves after which no primary has two nodes of one group, as far as there are enough primaries.
    /// `owner` is the index of a slot's primary.
    pub(crate) fn moves(
        &self,
        primaries: usize,
        owner: impl Fn(u16) -> Option<usize>,
    ) -> Vec<PlannedMove> {
        let mut load = vec![0_usize; primaries];
        for primary in self.groups.iter().flatten().filter_map(|tag| owner(tag.slot())) {
            load[primary] += 1;
        }
        let mut moves = Vec::new();
        for (group, tags) in self.groups.iter().enumerate() {
            let mut owners: Vec<_> = tags.iter().map(|tag| owner(tag.slot())).collect();
            for (member, tag) in tags.iter().enumerate() {
                let shared = owners[member].filter(|own| owners[..member].contains(&Some(*own)));
                let free = (0..primaries).filter(|primary| !owners.contains(&Some(*primary)));
                if let (Some(from), Some(to)) = (shared, free.min_by_key(|primary| load[*primary]))
                {
                    owners[member] = Some(to);
                    load[from] -= 1;
                    load[to] += 1;
                    moves.push(PlannedMove { group, slot: tag.slot(), from, to });
                }
            }
        }
        moves
    }

    /// Reads a stored layout: its version, and the tags of each group.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        words.next().filter(|version| *version == VERSION)?;
        let group = |word: &str| word.split(',').map(|tag| tag.parse().ok().map(Tag)).collect();
        let groups: Vec<Vec<Tag>> = words.map(group).collect::<Option<_>>()?;
        let size = groups.first()?.len();
        let mut slots: Vec<_> = groups.iter().flatten().map(|tag| tag.slot()).collect();
        slots.sort_unstable();
        slots.dedup();
        let is_even = groups.iter().all(|group| group.len() == size);
        (is_even && slots.len() == groups.len() * size).then_some(Self { groups })
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(VERSION)?;
        for group in &self.groups {
            let tags: Vec<_> = group.iter().map(|tag| tag.0.to_string()).collect();
            write!(f, " {}", tags.join(","))?;
        }
        Ok(())
    }
}

/// The number of groups, and of nodes in each. `None` stands for the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) groups: Option<usize>,
    pub(crate) size: Option<usize>,
}

/// A slot that should move to another primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlannedMove {
    pub(crate) group: usize,
    pub(crate) slot: u16,
    pub(crate) from: usize,
    pub(crate) to: usize,
}

/// The index of the group that has this key: its CRC-16/XMODEM, modulo the number of groups.
///
/// A Redis Cluster has several groups, and each is a quorum of its own. All other deployments have one.
///
/// Invariant: the function never changes, since all clients must agree. Keys that accompany a lock have its group.
pub(crate) fn group_of(key: &Resource, groups: usize) -> usize {
    if groups <= 1 {
        return 0;
    }
    let mut hash = State::<XMODEM>::new();
    for part in key.without_companion() {
        hash.update(part.as_bytes());
    }
    usize::from(hash.get()) % groups
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slots as `redis-cli --cluster create` assigns them.
    fn ranges(primaries: usize) -> Vec<Vec<u16>> {
        let all: Vec<_> = (0..SLOTS).collect();
        all.chunks(all.len().div_ceil(primaries)).map(<[u16]>::to_vec).collect()
    }

    fn owner(primaries: &[Vec<u16>]) -> impl Fn(u16) -> Option<usize> {
        |slot| primaries.iter().position(|slots| slots.binary_search(&slot).is_ok())
    }

    fn loads(layout: &Layout, primaries: &[Vec<u16>]) -> Vec<usize> {
        let owners = layout.groups().iter().flatten().map(|tag| owner(primaries)(tag.slot()));
        let owners: Vec<_> = owners.collect();
        (0..primaries.len())
            .map(|it| owners.iter().filter(|own| **own == Some(it)).count())
            .collect()
    }

    #[test]
    fn groups_are_on_different_primaries_and_the_load_is_even() {
        for (count, size, groups) in [(3, 3, 2), (4, 3, 4), (7, 3, 5), (12, 3, 8), (6, 5, 4)] {
            let primaries = ranges(count);
            let layout =
                Layout::choose(&primaries, Shape { groups: None, size: Some(size) }).unwrap();
            assert_eq!((layout.groups().len(), layout.group_size()), (groups, size));
            assert_eq!(layout.moves(count, owner(&primaries)), []);
            let loads = loads(&layout, &primaries);
            assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{loads:?}");
            assert_eq!(Layout::parse(&layout.to_string()), Some(layout));
        }
    }

    #[test]
    fn with_fewer_than_three_primaries_a_group_is_one_node() {
        for count in [1, 2] {
            let layout = Layout::choose(&ranges(count), Shape::default()).unwrap();
            assert_eq!((layout.groups().len(), layout.group_size()), (count, 1));
        }
        assert_eq!(Layout::choose(&ranges(2), Shape { groups: None, size: Some(3) }), Err(2));
        assert_eq!(Layout::choose(&[], Shape::default()), Err(0));
    }

    #[test]
    fn a_fourth_primary_takes_a_quarter_of_the_nodes_and_one_of_a_group_at_most() {
        let mut primaries = ranges(3);
        let layout = Layout::choose(&primaries, Shape { groups: Some(4), size: None }).unwrap();
        let taken = primaries.iter_mut().flat_map(|slots| slots.drain(..slots.len() / 4));
        let taken = taken.collect();
        primaries.push(taken);
        assert_eq!(loads(&layout, &primaries), [3, 3, 3, 3]);
        assert_eq!(layout.moves(4, owner(&primaries)), []);
    }

    #[test]
    fn with_the_default_groups_each_of_twice_as_many_primaries_gets_a_node() {
        for count in [3, 6, 12] {
            let layout = Layout::choose(&ranges(count), Shape::default()).unwrap();
            let halves = |slots: Vec<u16>| {
                let (first, second) = slots.split_at(slots.len() / 2);
                [first.to_vec(), second.to_vec()]
            };
            let doubled: Vec<_> = ranges(count).into_iter().flat_map(halves).collect();
            assert_eq!(loads(&layout, &doubled), vec![1; 2 * count]);
        }
    }

    #[test]
    fn nodes_that_share_a_primary_move_to_the_least_busy_ones() {
        let layout = Layout::parse("1 1,2,3 4,5,6").unwrap();
        let owners = [(1, 0), (2, 0), (3, 0), (4, 0), (5, 1), (6, 2)];
        let owner = |slot| owners.iter().find(|(tag, _)| Tag(*tag).slot() == slot).map(|it| it.1);
        let to = |tag, to| PlannedMove { group: 0, slot: Tag(tag).slot(), from: 0, to };
        assert_eq!(layout.moves(4, owner), [to(2, 3), to(3, 1)]);
    }

    #[test]
    fn a_damaged_layout_is_refused() {
        for text in ["", "1", "2 1,2,3", "1 1,2,3 4,5", "1 1,2,1", "1 1,x,3", "1 1,2,3 "] {
            assert_eq!(Layout::parse(text), None, "{text}");
        }
    }

    fn group(key: &str, groups: usize) -> usize {
        group_of(&Resource::new(key).unwrap(), groups)
    }

    #[test]
    fn the_hash_is_the_documented_one() {
        // The check value of CRC-16/XMODEM.
        assert_eq!(group("123456789", 1 << 16), 0x31c3);
    }

    #[test]
    fn keys_that_accompany_a_lock_have_its_group() {
        for key in ["a", "a:b", "a:b~c:d", ":"] {
            let companion = Resource::new(key).unwrap().companion("~permit7");
            assert_eq!(group(&companion, 1 << 16), group(key, 1 << 16), "{key}");
        }
    }

    #[test]
    fn similar_names_are_spread_evenly_whatever_their_braces() {
        for groups in [8, 12, 16] {
            let mut counts = vec![0; groups];
            for number in 0..groups * 500 {
                counts[group(&format!("Evermind:anonymous:{{user}}:{number}"), groups)] += 1;
            }
            assert!(counts.iter().all(|count| (400..600).contains(count)), "{counts:?}");
        }
    }
}
