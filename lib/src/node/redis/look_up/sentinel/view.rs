//! Decides which Sentinels to believe.
//!
//! Invariant: an address counts only if a majority of all Sentinels names it, or one that has just heard from a majority.
//! One of them may have forgotten the others, so *all* are those that the URL names or any of them knows.
//!
//! A Sentinel that was just cut off still seems to hear the others, and `SENTINEL FAILOVER` needs no majority. The other nodes
//! of a quorum may have failed over in the same way. So each URL that lists enough Sentinels needs [`Views::confirmed`].

use std::collections::{BTreeSet, HashMap, HashSet};

use redis::{RedisResult, Value, from_redis_value};

use crate::node::redis::access::Address;
use crate::protocol::members::succession::SENTINEL_SILENCE;
use crate::protocol::vote::majority;

/// The address is read last, so that it is at least as new as the rest. During a failover, `MASTER` has the old one.
const SUBCOMMANDS: [&str; 3] = ["SENTINELS", "MASTER", "GET-MASTER-ADDR-BY-NAME"];
/// Sentinels tell each other the primary's address every two seconds.
const MAX_SILENCE_MILLIS: u64 = SENTINEL_SILENCE.as_secs() * 1_000;

type Fields = HashMap<String, String>;

/// The knowledge of one Sentinel.
pub(super) struct View {
    /// `None` if the user may not ask for it.
    id: Option<String>,
    primary: Address,
    /// Each failover has a higher one.
    epoch: u64,
    /// The ids of the other Sentinels that it knows.
    others: Vec<String>,
    /// The number of Sentinels that must agree on a failure. It is configured, so it survives a restart.
    quorum: usize,
    /// The number of Sentinels that it has just heard from, including itself.
    heard: usize,
}

impl View {
    /// The commands that ask for the view of the primary with this name.
    pub(super) fn commands(name: &str) -> redis::Pipeline {
        let mut commands = redis::pipe();
        for subcommand in SUBCOMMANDS {
            commands.cmd("SENTINEL").arg(subcommand).arg(name);
        }
        commands.cmd("SENTINEL").arg("MYID");
        commands
    }

    /// Reads the answers to [`View::commands`].
    pub(super) fn read(mut answers: Vec<Value>) -> RedisResult<Self> {
        let id = answers.pop().and_then(|id| from_redis_value(id.extract_error().ok()?).ok());
        let answers = Value::Array(answers).extract_error()?;
        let (others, primary, (host, port)): (Vec<Fields>, Fields, (String, u16)) =
            from_redis_value(answers)?;
        let number = |fields: &Fields, name: &str| fields.get(name)?.parse::<u64>().ok();
        let is_heard = |other: &&Fields| {
            let mut flags = other.get("flags").into_iter().flat_map(|flags| flags.split(','));
            !flags.any(|flag| matches!(flag, "s_down" | "disconnected"))
                && number(other, "last-hello-message").is_some_and(|it| it <= MAX_SILENCE_MILLIS)
        };
        Ok(Self {
            id,
            primary: Address::Tcp(host, port),
            epoch: number(&primary, "config-epoch").unwrap_or(0),
            quorum: primary.get("quorum").and_then(|it| it.parse().ok()).unwrap_or(1),
            heard: 1 + others.iter().filter(is_heard).count(),
            others: others
                .into_iter()
                .map(|mut it| it.remove("runid").unwrap_or_default())
                .collect(),
        })
    }

    /// Its own id, and those of the others that it knows.
    fn ids(&self) -> impl Iterator<Item = &str> {
        self.id.iter().chain(&self.others).map(String::as_str)
    }

    /// Whether both are from one Sentinel. Without an id, the others that it knows tell it apart from each of them.
    fn has_same_source(&self, other: &Self) -> bool {
        if self.id.is_some() && other.id.is_some() {
            return self.id == other.id;
        }
        let [own, of_other] = [self, other].map(|it| it.others.iter().collect::<BTreeSet<_>>());
        !own.is_empty() && own == of_other
    }
}

/// The views of the Sentinels that have answered so far.
pub(super) struct Views {
    /// The number of Sentinels that the client was given, without those that were seen at two addresses.
    listed: usize,
    answered: Vec<View>,
}

impl Views {
    pub(super) const fn new(listed: usize) -> Self {
        Self { listed, answered: Vec::new() }
    }

    pub(super) fn add(&mut self, view: View) {
        if self.answered.iter().any(|other| other.has_same_source(&view)) {
            self.listed -= 1;
        } else {
            self.answered.push(view);
        }
    }

    pub(super) const fn listed(&self) -> usize {
        self.listed
    }

    /// The ids of the Sentinels that name this primary, and of those that they know. Other answers may come from a
    /// deployment to which only some names have moved so far.
    pub(super) fn ids_behind(&self, primary: &Address) -> impl Iterator<Item = &str> {
        self.answered.iter().filter(move |it| it.primary == *primary).flat_map(View::ids)
    }

    /// The number of Sentinels that there are at least.
    pub(super) fn all(&self) -> usize {
        let known: HashSet<_> = self.answered.iter().flat_map(View::ids).collect();
        let of_each = self.answered.iter().map(|view| view.quorum.max(1 + view.others.len()));
        of_each.fold(self.listed.max(known.len()), usize::max)
    }

    /// The fewest Sentinels that one of them hears; `None` if none has answered.
    pub(super) fn fewest_heard(&self) -> Option<usize> {
        self.answered.iter().map(|view| view.heard).min()
    }

    /// The number of Sentinels that have answered, if they are no majority.
    pub(super) fn too_few(&self) -> Option<usize> {
        Some(self.answered.len()).filter(|answers| *answers < majority(self.all()))
    }

    /// Each address that is named, with its epoch.
    pub(super) fn named(&self) -> BTreeSet<(u64, &Address)> {
        self.answered.iter().map(|view| (view.epoch, &view.primary)).collect()
    }

    /// The address of the latest failover, if a majority knows of that failover.
    ///
    /// A Sentinel's epoch never falls, and two majorities share a Sentinel. So no later look-up confirms an earlier
    /// primary. The same address from an earlier epoch does not count: its Sentinel may yet learn of one in between.
    pub(super) fn confirmed(&self) -> Option<&Address> {
        let epoch = self.answered.iter().map(|view| view.epoch).max()?;
        self.agreed_since(epoch)
    }

    /// The address that a majority names.
    pub(super) fn agreed(&self) -> Option<&Address> {
        self.agreed_since(0)
    }

    fn agreed_since(&self, epoch: u64) -> Option<&Address> {
        let needed = majority(self.all());
        let primaries = self.answered.iter().filter(|it| it.epoch >= epoch).map(|it| &it.primary);
        primaries.clone().find(|named| primaries.clone().filter(|it| it == named).count() >= needed)
    }

    /// The newest address, if a Sentinel that names it has just heard from a majority.
    pub(super) fn latest(&self) -> Option<&Address> {
        let epoch = self.answered.iter().map(|view| view.epoch).max()?;
        let needed = majority(self.all());
        let counts = |view: &&View| view.epoch == epoch && view.heard >= needed;
        self.answered.iter().find(counts).map(|view| &view.primary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each Sentinel is a letter, and the first one answers. Each epoch has its own primary.
    fn view(sentinels: &str, epoch: u16, heard: usize) -> View {
        let mut ids = sentinels.chars().map(String::from);
        let (id, others) = (ids.next(), ids.collect());
        View { id, primary: primary(epoch), epoch: epoch.into(), others, quorum: 1, heard }
    }

    fn primary(epoch: u16) -> Address {
        Address::Tcp("host".to_owned(), epoch)
    }

    fn views(listed: usize, answers: impl IntoIterator<Item = View>) -> Views {
        let mut views = Views::new(listed);
        answers.into_iter().for_each(|view| views.add(view));
        views
    }

    #[test]
    fn a_majority_is_one_of_all_sentinels_and_not_of_the_listed_ones() {
        assert_eq!(views(1, [view("abc", 1, 3)]).agreed(), None);
        assert_eq!(views(3, [view("abc", 1, 1), view("bac", 2, 2)]).agreed(), None);
        let two = views(3, [view("abc", 1, 1), view("bac", 2, 2), view("cab", 2, 2)]);
        assert_eq!(two.agreed(), Some(&primary(2)));
        assert_eq!(views(5, [view("abc", 1, 3), view("bac", 1, 3)]).agreed(), None);
    }

    #[test]
    fn a_sentinel_that_is_cut_off_or_behind_is_not_believed() {
        assert_eq!(views(3, [view("abc", 1, 2)]).latest(), Some(&primary(1)));
        assert_eq!(views(3, [view("abc", 1, 1)]).latest(), None);
        assert_eq!(views(3, [view("abc", 1, 3), view("bac", 2, 2)]).latest(), Some(&primary(2)));
        assert_eq!(views(3, [view("abc", 1, 3), view("bac", 2, 1)]).latest(), None);
    }

    #[test]
    fn only_a_majority_with_the_latest_epoch_confirms_an_address() {
        let two = || [view("abc", 1, 3), view("bac", 1, 3)].into_iter();
        assert_eq!(views(3, two().take(1)).confirmed(), None);
        assert_eq!(views(3, two().chain([view("cab", 0, 3)])).confirmed(), Some(&primary(1)));
        assert_eq!(views(3, two().chain([view("cab", 2, 3)])).confirmed(), None);
        let after_failback = View { epoch: 3, ..view("cab", 1, 3) };
        assert_eq!(views(3, [view("abc", 1, 3), after_failback]).confirmed(), None);
    }

    #[test]
    fn sentinels_that_one_has_forgotten_still_count() {
        assert_eq!(views(1, [view("a", 1, 1)]).latest(), Some(&primary(1)));
        for forgetful in [
            views(3, [view("a", 1, 1)]),
            views(1, [View { quorum: 2, ..view("a", 1, 1) }]),
            views(2, [view("a", 1, 1), view("bcd", 1, 1)]),
            views(2, [view("abc", 1, 2), view("bad", 1, 2)]),
        ] {
            assert_eq!(forgetful.agreed().or(forgetful.latest()), None);
        }
    }

    #[test]
    fn only_the_sentinels_that_name_the_primary_are_its_deployment() {
        let (views, named) = (views(3, [view("ab", 1, 2), view("x", 0, 1)]), primary(1));
        assert_eq!(views.ids_behind(&named).collect::<String>(), "ab");
    }

    #[test]
    fn a_sentinel_with_two_addresses_counts_once() {
        assert_eq!(views(3, [view("abc", 1, 1), view("abc", 1, 1)]).agreed(), None);
        assert_eq!(views(2, [view("a", 1, 1), view("a", 1, 1)]).agreed(), Some(&primary(1)));
    }
}
