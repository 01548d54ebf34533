//! Injects one fault at a time, so that each lock that is lost or left fails the run.
//!
//! The kinds of faults have a fixed order, so a run that is long enough reaches each. The seed chooses their targets,
//! their lengths and the first kind of cut.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use everlock_testkit::Dice;
use everlock_testkit::history::{Event, Schedule};
use everlock_testkit::workload::single::Incident;
use tokio::time::sleep;

use super::Run;
use super::deployment::PROXIES;
use super::faults::{CUTS, KILL, LONGEST, RESTART, STOP};
use super::recorder::{Counts, FAULTS};
use super::single::{AT_ONCE, EMPTY, FENCED, FROM_SNAPSHOT, TWO_PRIMARIES, name_of};
use crate::options::RunOptions;

#[derive(Clone, Copy)]
enum Kind {
    CutLink,
    StopProxy,
    KillProxy,
    Node,
}

const ORDER: [Kind; 4] = [Kind::CutLink, Kind::StopProxy, Kind::KillProxy, Kind::Node];
/// The clients have locks by then.
const FIRST_AFTER: Duration = Duration::from_secs(3);
/// In milliseconds. Requests time out in a fault of this length.
const SHORTEST: u64 = 500;
/// A run of so many seconds has time for each kind of fault: on three nodes, and on one.
const ALL_KINDS_ON_THREE: u64 = 300;
const ALL_KINDS_ON_ONE: u64 = 600;
/// The same for each variant of an incident. The URL gets or loses its fence with the last incident of a round.
const ALL_VARIANTS: u64 = 1_000;
/// In microseconds after the only node is back: it is still in its pause, and holders can reclaim their locks.
const RECLAIMS: Range<u64> = 4_000_000..20_000_000;

/// Whether holders have tried to renew in the pauses of a single node, and none has succeeded. On a busy machine, each of
/// these losses may have an excuse.
pub(super) fn lacks_reclaims(events: &[Event]) -> bool {
    let pauses = events.iter().filter_map(|event| match *event {
        Event::DataLost { back, has_reclaims: true, .. } => {
            Some(back + RECLAIMS.start..back + RECLAIMS.end)
        }
        _ => None,
    });
    let pauses: Vec<_> = pauses.collect();
    let outcomes = events.iter().filter_map(|event| match event {
        Event::Renewing { from, is_success, .. } => {
            pauses.iter().any(|pause| pause.contains(from)).then_some(*is_success)
        }
        _ => None,
    });
    outcomes.max() == Some(false)
}

/// Prints the kinds of faults that were never injected, and returns a failure for each that the run had time for.
pub(super) fn missed_kinds(counts: &Counts, options: &RunOptions) -> Vec<String> {
    let enough = if options.nodes == 1 { ALL_KINDS_ON_ONE } else { ALL_KINDS_ON_THREE };
    let mut kinds: BTreeMap<_, _> =
        CUTS.into_iter().chain([STOP, KILL]).map(|kind| (kind.to_owned(), enough)).collect();
    if options.nodes == 1 {
        kinds.extend(Incident::ALL.map(|incident| (name_of(incident), enough)));
        let variants = [EMPTY, FROM_SNAPSHOT, TWO_PRIMARIES, AT_ONCE]
            .into_iter()
            .chain(options.may_fence().then_some(FENCED));
        kinds.extend(variants.map(|kind| (kind.to_owned(), ALL_VARIANTS)));
    } else {
        kinds.insert(RESTART.to_owned(), enough);
    }
    let all = kinds.len();
    kinds.retain(|kind, _| counts.get(FAULTS).is_none_or(|faults| !faults.contains_key(kind)));
    println!("\nkinds of faults that were reached: {} of {all}", all - kinds.len());
    for (kind, seconds) in &kinds {
        println!("  {kind}: 0 injected; required from {seconds} s on");
    }
    kinds.retain(|_, seconds| *seconds <= options.seconds);
    kinds.keys().map(|kind| format!("a kind of fault was not reached: {kind}")).collect()
}

impl Run {
    pub(super) async fn inject_one_at_a_time(&self) {
        let (dice, mut injected) = (self.dice(800), 0);
        while self.rest(if injected == 0 { FIRST_AFTER } else { Schedule::REST }).await {
            self.inject(ORDER[injected % ORDER.len()], injected / ORDER.len(), &dice).await;
            self.until_ready().await;
            injected += 1;
        }
        if self.options.nodes == 1 {
            self.end_old_primary().await;
        }
        if injected < ORDER.len() {
            self.recorder.fail(format!("only {injected} kinds of faults fit: make the run longer"));
        }
    }

    /// Returns when the fault has healed, and the proxies have had the time to notice that.
    async fn inject(&self, kind: Kind, round: usize, dice: &Dice) {
        let (proxy, node) = (dice.index(PROXIES), dice.index(self.options.nodes));
        let length = dice.millis(SHORTEST, LONGEST);
        match kind {
            Kind::CutLink => {
                let choice = (self.dice(801).index(CUTS.len()) + round) % CUTS.len();
                sleep(self.cut((proxy, node), choice, length, dice).await).await;
            }
            Kind::StopProxy => self.stop_proxy(proxy, length).await,
            Kind::KillProxy => self.kill_proxy(proxy).await,
            Kind::Node if self.options.nodes == 1 => {
                // Their number is odd, so each gets its variant every other time.
                let incident = Incident::ALL[round % Incident::ALL.len()];
                Box::pin(self.suffer(incident, round.is_multiple_of(2), dice)).await;
                // Until a proxy has noticed a promotion, the old primary grants its locks.
                sleep(Schedule::REST).await;
            }
            Kind::Node => _ = self.restart_node(node).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::{Cli, Command};

    #[test]
    fn a_run_fails_if_all_renewals_in_the_pause_fail() {
        let lacks = |has_reclaims, renewals: &[(u64, bool)]| {
            let loss = Event::DataLost { from: 0, back: 0, until: 37_000_000, has_reclaims };
            let renewals = renewals.iter().map(|&(second, is_success)| {
                let (key, owner, from) = ("k".into(), "job".into(), second * 1_000_000);
                Event::Renewing { key, owner, from, until: from, is_success }
            });
            lacks_reclaims(&renewals.chain([loss]).collect::<Vec<_>>())
        };
        assert!(lacks(true, &[(0, true), (5, false), (35, true)]));
        assert!(!lacks(true, &[(5, false), (6, true)]));
        assert!(!lacks(true, &[(1, false)]));
        assert!(!lacks(false, &[(5, false)]));
    }

    #[test]
    fn a_run_fails_if_it_had_the_time_for_a_kind_of_fault_and_missed_it() {
        let missed = |nodes: usize, seconds: u64| {
            let line = format!("chaos run --balanced --nodes {nodes} --seconds {seconds}");
            let Command::Run(options) = Cli::parse_from(line.split(' ')).command else {
                unreachable!()
            };
            let others = [STOP, KILL, EMPTY, FROM_SNAPSHOT, TWO_PRIMARIES, AT_ONCE];
            let incidents = Incident::ALL.into_iter().filter(|it| *it != Incident::Move);
            let kinds =
                CUTS.into_iter().chain(others).map(str::to_owned).chain(incidents.map(name_of));
            missed_kinds(
                &[(FAULTS, kinds.map(|kind| (kind, BTreeMap::new())).collect())].into(),
                &options,
            )
        };
        let failure = |kind| format!("a kind of fault was not reached: {kind}");
        assert_eq!(missed(1, 45), [""; 0]);
        assert_eq!(missed(1, 600), ["node: move"].map(failure));
        assert_eq!(missed(1, 1_200), ["node: move", FENCED].map(failure));
        assert_eq!(missed(3, 35), [""; 0]);
        assert_eq!(missed(3, 1_200), [RESTART].map(failure));
    }
}
