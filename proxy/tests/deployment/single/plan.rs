//! Draws the plan for a single node. It is long enough for a pause, and has holders that work through one.
//!
//! Times are in milliseconds.

use everlock_testkit::Dice;
use everlock_testkit::workload::Verb;
use everlock_testkit::workload::single::{Incident, MAX_LEASE, STALE_TIME, STALE_TIME_OF_NAME};

use super::Replacement;
use crate::plan::{Fault, Harm, LONGEST_LEASE, Link, Plan};

const LENGTH: u64 = 52_000;
/// Incidents begin within this time.
const INCIDENTS_WITHIN: u64 = 12_000;
/// Clients with short turns take this many around each incident, and at the beginning and the end.
const TURNS: usize = 25;

impl Plan {
    pub(crate) fn draw_single(seed: u64) -> Self {
        let (dice, mut plan) = (&Dice::stream(seed, 2), Self::draw(seed));
        plan.nodes.truncate(1);
        // A server that syncs every write may still start from an old disk, so its URL does not trust it.
        (plan.is_fenced, plan.is_durable, plan.trusts_aof) =
            (dice.one_in(2), seed.is_multiple_of(5), false);
        plan.delays.retain(|(link, _)| matches!(link, Link::Node { node: 0, .. }));
        plan.connect_all_clients(dice);
        let incident = |_| {
            let incident = Incident::ALL[dice.index(Incident::ALL.len())];
            Fault {
                at: dice.below(INCIDENTS_WITHIN),
                length: incident.length(dice),
                harm: Harm::Incident(incident),
            }
        };
        let incidents: Vec<_> = (0..[1, 1, 1, 2, 3][dice.index(5)]).map(incident).collect();
        let is_promotion = |it: &Fault| it.harm == Harm::Incident(Incident::Promotion);
        let has_long_pause = !plan.is_fenced && incidents.iter().any(is_promotion);
        plan.length = LENGTH + if has_long_pause { STALE_TIME_OF_NAME } else { 0 };
        let mut busy = vec![0, plan.length - 4_000];
        busy.extend(incidents.iter().map(|fault| fault.at.saturating_sub(dice.below(500))));
        busy.sort_unstable();
        plan.draw_turns_around(&busy, TURNS, dice);
        for fault in &mut plan.faults {
            fault.at += busy[dice.index(busy.len())];
        }
        plan.faults.extend(incidents);
        if has_long_pause {
            // Only a holder that works through the whole pause can meet the first one of the new primary.
            plan.turns[0].turn.actions[0].verb = Verb::Work(plan.length);
        }
        plan.fit_to_one_node();
        plan
    }

    /// Adapts the faults and the leases that were drawn for a quorum.
    pub(crate) fn fit_to_one_node(&mut self) {
        self.faults
            .retain(|fault| !matches!(fault.harm, Harm::Restart { .. } | Harm::Crash { .. }));
        for fault in &mut self.faults {
            if let Harm::Link(Link::Node { node, .. }, _) = &mut fault.harm {
                *node = 0;
            }
        }
        self.faults.sort_by_key(|fault| fault.at);
        // With long leases, a released lock that stays has not expired at the end.
        self.max_lease = if self.loses_data() { MAX_LEASE } else { LONGEST_LEASE };
        self.add_interrupted_holders();
    }

    /// Whether the URL of a single node has `init`. Proxies can then start at any time.
    pub(crate) fn has_init(&self) -> bool {
        // Only a client that has used the old server can notice these two.
        let needs_memory =
            matches!(self.replacement(), Replacement::EmptyBehindBalancer | Replacement::Voting);
        self.nodes.len() == 1 && !self.seed.is_multiple_of(3) && !needs_memory
    }

    /// The parameters of the nodes' URLs.
    pub(crate) fn query(&self) -> String {
        let fence = self.is_fenced.then(|| "failover=fenced".to_owned());
        let init = self.has_init().then(|| format!("init={}ms", 2 * self.max_lease));
        let aof = self.trusts_aof.then(|| "aof=trusted".to_owned());
        let stale = Some(format!("stale={}ms", self.stale_time));
        [fence, init, aof, stale].into_iter().flatten().collect::<Vec<_>>().join("&")
    }

    /// The server that takes over in each promotion of a single node.
    pub(crate) fn replacement(&self) -> Replacement {
        match self.seed % 8 {
            _ if self.is_fenced || !self.has(Incident::Promotion) => Replacement::Replica,
            0..3 => Replacement::EmptyBehindName,
            3 => Replacement::EmptyBehindBalancer,
            4 => Replacement::Voting,
            _ => Replacement::Replica,
        }
    }

    /// Whether the name of a single node moves to another machine in place of each promotion.
    pub(crate) fn moves_name(&self) -> bool {
        matches!(self.replacement(), Replacement::EmptyBehindName | Replacement::Voting)
    }

    /// By how much a pause of a single node may be longer, since it must outlast an old server.
    pub(crate) fn added_wait(&self) -> u64 {
        match self.has(Incident::Promotion) && !self.is_fenced {
            true if self.moves_name() => STALE_TIME_OF_NAME,
            true => STALE_TIME,
            false => 0,
        }
    }

    /// Whether the URLs have host names. On a single node, a new process then knows less than the others.
    pub(crate) fn has_names(&self) -> bool {
        let has_zone_event = self.faults.iter().any(|it| matches!(it.harm, Harm::Zones(_)));
        self.nodes.len() > 1 || has_zone_event || self.moves_name()
    }

    pub(crate) fn eviction_policy(&self) -> &'static str {
        match self.has(Incident::Evictions) {
            true if self.has_init() && !self.has(Incident::Move) => "allkeys-random",
            true => "volatile-lru",
            false => "noeviction",
        }
    }

    pub(crate) fn has(&self, incident: Incident) -> bool {
        self.faults.iter().any(|fault| fault.harm == Harm::Incident(incident))
    }

    pub(crate) fn loses_data(&self) -> bool {
        Incident::ALL.into_iter().any(|incident| incident.loses_data() && self.has(incident))
    }
}
