//! The steps of the clients that rebuild a server.

use super::Config;
use super::rules::Rules;
use super::state::{Action, Key, NextOwner, Number, Pass, Rebuilder, Set, State, Stray, members};

impl Key {
    /// The latest `acquired_at` of an entry that may be the same acquisition as this one.
    fn latest_acquired_at(self, rules: &Rules) -> Number {
        if rules.up_to_highest { self.number } else { self.acquired_at }
    }
}

impl Rebuilder {
    fn keys_of(&self, owner: Option<u8>) -> impl Iterator<Item = Key> {
        self.witness.iter().copied().filter(move |key| key.owner == owner)
    }

    /// Whether a key of the owner began no later than this. A later attempt is another acquisition.
    fn continues(&self, rules: &Rules, owner: Option<u8>, latest: Number) -> bool {
        let began = |key: Key| if rules.compare_acquired_at { key.acquired_at } else { key.number };
        self.keys_of(owner).any(|key| began(key) <= latest)
    }

    /// The value for one candidate.
    fn copy_of(&self, rules: &Rules, owner: Option<u8>) -> Option<Key> {
        let copy = |key: Key| Key {
            pinned: key.pinned || rules.pinned_copies,
            next_owner: None,
            number: if rules.at_least_acquired_at {
                key.number.max(key.acquired_at)
            } else {
                key.number
            },
            ..key
        };
        let merge = |one: Key, other: Key| {
            let entry = if rules.highest_number { one.max(other) } else { one.min(other) };
            let outlasts = if rules.longest_lease {
                one.outlasts | other.outlasts
            } else {
                one.outlasts & other.outlasts
            };
            Key { acquired_at: one.acquired_at.min(other.acquired_at), outlasts, ..entry }
        };
        self.keys_of(owner).map(copy).reduce(merge)
    }

    /// Makes these owners the candidates, with their sequence numbers in the current witness.
    fn set_candidates(&mut self, rules: &Rules, owners: &[Option<u8>]) {
        let copies = owners.iter().filter_map(|owner| self.copy_of(rules, *owner));
        self.candidates = copies.map(|copy| (copy.owner, copy.latest_acquired_at(rules))).collect();
    }

    /// The value for all candidates.
    fn copy(&self, config: &Config) -> Option<Key> {
        let rules = &config.rules;
        let copies = self.candidates.iter().filter_map(|(owner, _)| self.copy_of(rules, *owner));
        let mut copy = copies.clone().reduce(|one, other| {
            let value = if rules.placeholder { Key::PLACEHOLDER } else { one };
            Key { outlasts: one.outlasts | other.outlasts, ..value }
        })?;
        if config.next_owners && copy.owner.is_none() {
            let others = copies.clone().filter(|key| !key.is_of(0));
            let waits_for = others.fold(0, |all, key| all | key.outlasts);
            let next_owner = copies.clone().find(|key| key.is_of(0));
            copy.next_owner = next_owner.map(|Key { number, acquired_at, .. }| NextOwner {
                number,
                acquired_at,
                waits_for,
            });
        }
        Some(copy)
    }
}

impl State {
    pub(super) fn claim(&mut self, peers: Set) {
        self.rebuilders[usize::from(self.claims)] =
            Some(Rebuilder { peers, ..Rebuilder::default() });
        self.claims += 1;
    }

    pub(super) fn lose_copies(&mut self, rules: &Rules) {
        self.target_mut().key = None;
        if rules.loss_ends_claim {
            self.rebuilders = Default::default();
        }
    }
}

impl Config {
    pub(super) fn rebuilder_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let votes = state.target().votes;
        if !votes && state.claims < self.claims {
            let others = self.peers(state);
            let enough =
                |peers: &Set| peers & !others == 0 && members(*peers).count() >= self.quorum();
            actions.extend((0..=others).filter(enough).map(|peers| Action::Claim { peers }));
        }
        for (rebuilder, one) in state.rebuilders.iter().enumerate() {
            let Some(one) = one else { continue };
            let silent = one.peers & !one.announced;
            actions.extend(members(silent).map(|peer| Action::Announce { rebuilder, peer }));
            if silent != 0 && self.rules.announce_first {
                continue;
            }
            let has_claim = rebuilder + 1 == usize::from(state.claims);
            if one.pass == Pass::Done {
                let may_finish = silent == 0 && has_claim && !votes;
                actions.extend(may_finish.then_some(Action::Finish { rebuilder }));
            } else if one.read != one.peers {
                for peer in members(one.peers & !one.read) {
                    let read = |stray| Action::Read { rebuilder, peer, stray };
                    actions.push(read(None));
                    if state.servers[peer].key.is_none() {
                        actions.extend(Self::strays(state).into_iter().map(Some).map(read));
                    }
                }
            } else if (has_claim || !self.rules.write_with_claim)
                && (!votes || !self.rules.write_before_voting)
            {
                actions.push(Action::Write { rebuilder, over_stray: false });
                if !self.rules.overwrite && !Self::strays(state).is_empty() {
                    actions.push(Action::Write { rebuilder, over_stray: true });
                }
            }
        }
    }

    pub(super) fn read(
        &self,
        state: &mut State,
        rebuilder: usize,
        peer: usize,
        stray: Option<Stray>,
    ) -> Option<()> {
        let one = state.rebuilders[rebuilder].as_mut()?;
        one.read |= 1 << peer;
        let key = state.servers[peer].key.or(stray.map(Stray::key));
        if let Some(key @ Key { next_owner: Some(next_owner), .. }) = key {
            one.witness.extend(key.inherited());
            if self.rules.next_owner_shares {
                // Its next owner stays with it, so that the peer counts only once for that owner.
                one.witness.push(Key { outlasts: next_owner.waits_for, ..key });
            }
        } else {
            one.witness.extend(key);
        }
        if let (Some(stray), Some(copy)) = (stray, &mut state.target_mut().key) {
            copy.orphan &= copy.owner.is_some() && !copy.is_of(stray.owner);
        }
        Some(())
    }

    /// The newest servers of the other positions.
    fn peers(&self, state: &State) -> Set {
        ((1 << (state.servers.len() - 1)) - 1) & !self.old_servers(state)
    }

    /// Whether a peer has the owner of the newest server's key, or any key if that is a placeholder.
    pub(super) fn is_backed(&self, state: &State) -> bool {
        let owner = state.target().key.and_then(|key| key.owner);
        let mut keys = members(self.peers(state)).filter_map(|peer| state.servers[peer].key);
        keys.any(|key| {
            owner.is_none() || key.owner == owner || key.next_owner.is_some() && owner == Some(0)
        })
    }

    pub(super) fn announce(&self, state: &mut State, rebuilder: usize, peer: usize) -> Option<()> {
        state.rebuilders[rebuilder].as_mut()?.announced |= 1 << peer;
        state.servers[peer].replaced |= self.predecessors(state.servers.len() - 1);
        Some(())
    }

    /// Whether the owner's lock, or one behind a placeholder, may depend on the old server's vote.
    fn is_candidate(&self, one: &Rebuilder, owner: Option<u8>) -> bool {
        let seen = one.keys_of(owner).count();
        let hides = owner.is_some() && self.rules.count_placeholders;
        let hidden = one.keys_of(None).filter(|key| key.next_owner.is_none() || owner != Some(0));
        let hidden = if hides { hidden.count() } else { 0 };
        let unread = self.nodes - 1 - members(one.peers).count();
        seen > 0
            && seen + hidden + unread + 1 >= self.quorum()
            && (owner.is_some() || self.rules.copy_placeholders)
    }

    /// The key after a later witness.
    fn corrected(&self, one: &mut Rebuilder, key: Key) -> Option<Key> {
        let rules = &self.rules;
        let remains = |(owner, latest): &(Option<u8>, Number)| {
            self.is_candidate(one, *owner) && one.continues(rules, *owner, *latest)
        };
        if key.owner.is_some() {
            return remains(&(key.owner, key.latest_acquired_at(rules))).then_some(key);
        }
        let owners: Vec<_> =
            one.candidates.iter().copied().filter(remains).map(|it| it.0).collect();
        let has_new_next_owner = self.next_owners && owners.len() < one.candidates.len();
        one.set_candidates(rules, &owners);
        one.copy(self)
            .map(|copy| if copy.owner.is_none() && !has_new_next_owner { key } else { copy })
    }

    pub(super) fn write(
        &self,
        state: &mut State,
        rebuilder: usize,
        over_stray: bool,
    ) -> Option<()> {
        let before = state.target().key;
        let one = state.rebuilders[rebuilder].as_mut()?;
        let (after, again) = if one.pass == Pass::Copy {
            let owners = [None, Some(0), Some(1)].into_iter();
            let owners: Vec<_> = owners.filter(|owner| self.is_candidate(one, *owner)).collect();
            one.set_candidates(&self.rules, &owners);
            let copy = one.copy(self);
            let is_kept_out = !self.rules.overwrite && (over_stray || before.is_some());
            let after = if is_kept_out { before } else { copy.or(before) };
            (after, self.rules.second_witness)
        } else {
            let after = before.and_then(|key| self.corrected(one, key));
            (after, self.rules.witness_after_write && after.is_some() && after != before)
        };
        one.pass = if again { Pass::Compare } else { Pass::Done };
        one.read = 0;
        one.witness.clear();
        if !again || after.is_none_or(|key| key.owner.is_some()) {
            one.candidates.clear();
        }
        if after != before {
            state.target_mut().key = after.map(|key| Key { orphan: true, ..key });
        }
        Some(())
    }

    pub(super) fn finish(&self, state: &mut State, rebuilder: usize) -> Option<()> {
        let peers = state.rebuilders[rebuilder].take()?.peers;
        let replaced = members(peers).fold(0, |all, peer| all | state.servers[peer].replaced);
        let target = state.target_mut();
        target.replaced |= replaced;
        target.votes = true;
        self.replace(state);
        Some(())
    }

    /// Removes the rebuilders that can't write any more.
    pub(super) fn forget_rebuilders(&self, state: &mut State) {
        let is_stopped = state.claims > 1 && self.rules.write_with_claim
            || state.target().votes && self.rules.write_before_voting;
        if is_stopped {
            state.rebuilders[0] = None;
        }
    }
}
