//! The three rows of evidence, and the write that shortens a wait.

use super::client::{Client, Predecessor};
use super::marker::{Ids, Marker, Outcome, Proof, Row};
use super::server::{Each, Id, Machine, Server};
use super::{Config, LAG_LIMIT, WAIT};

/// What a witness has found out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Evidence {
    pub(super) machine: Machine,
    /// That of the successor, before the witness asked.
    generation: Id,
    proof: Proof,
    covered: Ids,
}

/// Whether each condition holds whose rule is on.
fn hold<const N: usize>(conditions: [(bool, bool); N]) -> bool {
    conditions.into_iter().all(|(is_on, holds)| holds || !is_on)
}

impl Config {
    /// The evidence that a client finds for the server of its connection.
    pub(super) fn gather(self, client: &Client, servers: &Each<Server>) -> Option<Evidence> {
        let (predecessor, machine) = (client.predecessor?, client.last?.machine);
        let (old, new) = (&servers[predecessor.sight.machine], &servers[machine]);
        let marker = new.own_marker().filter(|it| it.outcome == Outcome::Missing && it.wait > 0)?;
        if predecessor.sight.id == new.id
            || self.rules.is_recent && predecessor.age > self.stale_time
        {
            return None;
        }
        let (proof, covered) = match self.restart(client, new) {
            Some(proof) => (proof, client.history.left),
            None => (self.demotion(client, old, new, &marker)?, Ids::of(predecessor.sight.id)),
        };
        Some(Evidence { machine, generation: marker.generation, proof, covered })
    }

    fn followers(self, primaries: &[&Server]) -> Each<bool> {
        let is_heard = |lag| lag <= LAG_LIMIT || !self.rules.hears_followers;
        let lists = |machine| primaries.iter().any(|it| it.replicas[machine].is_some_and(is_heard));
        Each(Machine::ALL.map(lists))
    }

    /// Row B.
    fn restart(self, client: &Client, new: &Server) -> Option<Proof> {
        let (rules, history, followers) = (self.rules, client.history, self.followers(&[new]));
        hold([
            (rules.restarted_in_place, !history.has_moved),
            (rules.watched_to_end, !history.has_gap),
            (rules.saw_no_demotion, !history.has_seen_demotion),
            (rules.knows_replica, history.replicas.0.iter().any(Option::is_some)),
            (rules.replicas_return, client.missing(followers).count() == 0),
        ])
        .then_some(Proof { row: Row::Restart, followers })
    }

    /// Row C, or else row A. The witness has recorded any third server as a doubt, which then stops its write.
    fn demotion(
        self,
        client: &Client,
        old: &Server,
        new: &Server,
        marker: &Marker,
    ) -> Option<Proof> {
        let (rules, followers) = (self.rules, self.followers(&[old, new]));
        let Predecessor { sight, generation, evictions, backlog, syncs, .. } = client.predecessor?;
        let is_demoted = hold([
            (rules.same_run, old.run == sight.run),
            (true, !old.is_primary()),
            (rules.follows_successor, old.position.stream == new.position.stream),
        ]);
        // Those that it lists now have connected again after its demotion.
        let listed = old.replicas.0.iter().flatten().count();
        let unnamed = usize::from(old.syncs.saturating_sub(syncs)).saturating_sub(listed);
        let unnamed = if rules.counts_unnamed { unnamed } else { 0 };
        let inherits = marker.inherited == Some(generation);
        let has_same_stream = new.former.is_some_and(|it| it.stream == sight.id);
        let missing = client.missing(followers).count();
        // A single one is taken for the successor.
        let are_recent =
            missing + unnamed <= 1 || client.missing(followers).all(|it| it <= LAG_LIMIT);
        let is_handover = hold([
            (rules.excuses_only_recent, are_recent),
            (rules.handover_inherits, inherits),
            (rules.handover_same_stream, has_same_stream),
            (rules.same_offset, old.former == new.former),
            (rules.keeps_backlog, old.backlog == backlog),
            (rules.successor_kept_keys, new.evictions == 0),
            (rules.predecessor_kept_keys, old.evictions == evictions),
            (rules.clocks_agree, !new.is_ahead),
        ]);
        let is_demotion = hold([
            (rules.accounts_for_replicas, missing + unnamed <= 1),
            (rules.demotion_inherits, inherits),
            // The first replica gives a primary a new stream.
            (rules.demotion_same_stream, has_same_stream || backlog.is_none()),
        ]);
        let row = if is_handover { Row::Handover } else { Row::Demotion };
        (is_demoted && (is_handover || is_demotion)).then_some(Proof { row, followers })
    }

    /// Writes evidence into the marker of its server. `None` if that has no effect.
    pub(super) fn shorten(self, evidence: Evidence, server: &mut Server) -> Option<()> {
        let Evidence { generation, proof, covered, .. } = evidence;
        let mut marker = server.own_marker()?;
        hold([
            (true, marker.outcome == Outcome::Missing && marker.wait > 0),
            (self.rules.names_generation, marker.generation == generation),
            (self.rules.covers_doubts, marker.doubted.without(covered).is_empty()),
        ])
        .then_some(())?;
        let earlier = if self.rules.keeps_earlier { marker.earlier } else { 0 };
        marker.wait = earlier.max(if proof.row == Row::Handover { 0 } else { WAIT });
        marker.settings.version += 1;
        marker.settings.protection = earlier;
        marker.has_closed_reclaims =
            proof.row == Row::Handover || self.rules.earlier_stops_reclaims && earlier > 0;
        (marker.stopped, marker.outcome) = (marker.stopped.and(covered), Outcome::Proven(proof));
        server.marker = Some(marker);
        Some(())
    }
}
