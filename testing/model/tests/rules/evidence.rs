//! Evidence that shortens the wait of a single node: P1.

use everlock_model::evidence::Event::{
    Cut, Evict, FailOver, Flush, Follow, Move, Promote, Reload, Restart, Restore, Skew,
};
use everlock_model::evidence::Machine::{N, P, R, X};
use everlock_model::evidence::{
    Config, DEMOTION, Event, First, HANDOVER, ONE_HOLDER, RESTART, Rules, Second, WAIT_STAYS,
};
use everlock_model::run::explore;
use stateright::Checker as _;

type Rule = fn(&mut Rules) -> &mut bool;

const ONE_REPLICA: &[Event] = &[Follow(N, P)];
const TWO_REPLICAS: &[Event] = &[Follow(N, P), Follow(R, P)];

fn schedule(setup: &'static [Event], events: &'static [&'static [Event]]) -> Config {
    Config { setup, events, ..Config::default() }
}

/// The second client misses the events.
fn asleep(config: Config) -> Config {
    Config { second: Second::Sleeps, ..config }
}

/// It does so while the first one lets X take over.
fn asleep_beside_witness(config: Config) -> Config {
    Config { first: First::Witness(X), ..asleep(config) }
}

/// One witness, and a stale time in which the long wait of a third server can end.
fn slowly(config: Config) -> Config {
    Config { first: First::Absent, stale_time: 2, stale: 2, ..config }
}

fn without(mut config: Config, rule: Rule) -> Config {
    *rule(&mut config.rules) = false;
    config
}

#[track_caller]
fn is_safe(config: Config) {
    explore(config, None).assert_no_discovery(ONE_HOLDER);
}

#[track_caller]
fn gives_two_holders(config: Config) {
    super::breaks(config, ONE_HOLDER);
}

/// The configuration is safe, and has two holders without any one of these rules.
#[track_caller]
fn needs(config: Config, rules: &[Rule]) {
    is_safe(config);
    for rule in rules {
        gives_two_holders(without(config, *rule));
    }
}

/// The configuration is safe, and has this example.
#[track_caller]
fn reaches(config: Config, example: &'static str) {
    let checker = explore(config, None);
    checker.assert_no_discovery(ONE_HOLDER);
    checker.assert_any_discovery(example);
}

#[test]
fn a_holder_survives_a_demotion_with_the_short_wait() {
    reaches(schedule(ONE_REPLICA, &[&[Cut(N)], &[FailOver(P, N)]]), DEMOTION);
}

#[test]
fn a_holder_survives_a_restart_beside_a_replica_with_the_short_wait() {
    reaches(schedule(ONE_REPLICA, &[&[Restart(P)], &[Follow(N, P)]]), RESTART);
    reaches(schedule(ONE_REPLICA, &[&[Restore(P)], &[Follow(N, P)]]), RESTART);
}

#[test]
fn a_handover_has_no_wait() {
    reaches(schedule(TWO_REPLICAS, &[&[FailOver(P, N)]]), HANDOVER);
    // The witness has not seen the successor join, or another replica has just left.
    let unseen = schedule(&[Follow(R, P)], &[&[Follow(N, P)], &[FailOver(P, N)]]);
    reaches(Config { first: First::Absent, ..asleep(unseen) }, HANDOVER);
    reaches(schedule(TWO_REPLICAS, &[&[Restart(R)], &[FailOver(P, N)]]), HANDOVER);
}

#[test]
fn without_evidence_the_wait_stays_long() {
    let events: [&[&[Event]]; 3] = [&[&[Promote(N)], &[Move(N)]], &[&[Restart(P)]], &[&[Move(X)]]];
    for events in events {
        let checker = explore(schedule(ONE_REPLICA, events), None);
        checker.assert_no_discovery(ONE_HOLDER);
        checker.assert_no_discovery(WAIT_STAYS);
    }
}

#[test]
fn a_failback_within_the_stale_time_gives_no_second_holder() {
    is_safe(schedule(ONE_REPLICA, &[&[FailOver(P, N)], &[FailOver(N, P), Promote(P)]]));
    is_safe(schedule(ONE_REPLICA, &[&[FailOver(P, N)], &[Promote(P)], &[Move(P)]]));
}

#[test]
fn a_full_copy_from_an_emptied_primary_gives_no_second_holder() {
    is_safe(schedule(ONE_REPLICA, &[&[Restart(P)], &[Follow(N, P)], &[FailOver(P, N)]]));
}

#[test]
fn evidence_must_be_recent() {
    let config = slowly(schedule(ONE_REPLICA, &[&[Move(X)], &[FailOver(P, N)]]));
    needs(Config { stale: 0, ..config }, &[|it| &mut it.is_recent]);
}

#[test]
fn a_silent_replica_is_no_follower() {
    let config = schedule(
        ONE_REPLICA,
        &[&[Restart(P)], &[Follow(N, P)], &[Cut(N)], &[Promote(N)], &[Move(N)], &[Move(P)]],
    );
    needs(Config { stale_time: 3, stale: 3, ..slowly(config) }, &[|it| &mut it.hears_followers]);
}

#[test]
fn the_predecessor_must_be_the_same_run() {
    // Its restart has hidden that it has served a replica which the sleeper does not know.
    let config = schedule(
        &[Follow(N, P), Cut(N)],
        &[&[Follow(X, P)], &[FailOver(P, X)], &[Restart(P)], &[FailOver(P, N)]],
    );
    needs(asleep_beside_witness(config), &[|it| &mut it.same_run]);
}

#[test]
fn the_predecessor_must_follow_this_successor() {
    let config = schedule(
        &[Follow(N, P), Follow(X, N), Cut(N)],
        &[&[FailOver(P, X)], &[Promote(N)], &[Move(N)]],
    );
    needs(config, &[|it| &mut it.follows_successor]);
}

#[test]
fn of_two_promoted_replicas_only_one_has_evidence() {
    let config =
        schedule(&[Follow(N, P), Follow(R, P), Cut(N)], &[&[FailOver(P, R)], &[FailOver(P, N)]]);
    needs(config, &[|it| &mut it.accounts_for_replicas]);
}

#[test]
fn a_replica_that_has_joined_unseen_counts_as_missing() {
    let config =
        schedule(&[Follow(N, P), Cut(N)], &[&[Follow(X, P)], &[FailOver(P, X)], &[FailOver(P, N)]]);
    needs(asleep_beside_witness(config), &[|it| &mut it.counts_unnamed]);
}

#[test]
fn an_empty_server_is_not_taken_for_the_missing_replica() {
    let config = schedule(&[], &[&[Follow(X, P)], &[FailOver(P, X)], &[Follow(P, N)], &[Move(N)]]);
    needs(asleep_beside_witness(config), &[|it| &mut it.demotion_inherits]);
}

#[test]
fn the_successor_must_not_have_followed_another_primary() {
    let chained =
        schedule(&[Follow(X, P), Follow(N, X)], &[&[FailOver(P, X)], &[Cut(N)], &[FailOver(P, N)]]);
    needs(chained, &[|it| &mut it.demotion_same_stream]);
    let direct = schedule(TWO_REPLICAS, &[&[FailOver(P, R)], &[Cut(P)], &[FailOver(P, N)]]);
    needs(direct, &[|it| &mut it.handover_same_stream]);
}

#[test]
fn a_server_that_the_replicas_follow_is_no_restart() {
    let config = schedule(ONE_REPLICA, &[&[Move(X)], &[Follow(N, X)]]);
    needs(config, &[|it| &mut it.restarted_in_place]);
}

#[test]
fn a_demoted_server_that_restarts_as_a_primary_takes_no_reclaims() {
    let config = schedule(ONE_REPLICA, &[&[FailOver(P, N)], &[Restart(P)]]);
    needs(config, &[|it| &mut it.restart_stops_reclaims]);
}

#[test]
fn it_has_no_evidence_if_the_witness_has_seen_the_demotion() {
    let config = schedule(
        &[Follow(R, P), Follow(X, R)],
        &[&[FailOver(P, X)], &[Restart(P)], &[Follow(R, P)]],
    );
    needs(config, &[|it| &mut it.saw_no_demotion]);
}

/// A replica joins and takes over, and the demoted server restarts. Its other replica returns to it.
const JOINED_BEFORE_CRASH: &[&[Event]] =
    &[&[Follow(X, P)], &[FailOver(P, X)], &[Restart(P)], &[Follow(R, P)]];
/// The same without another replica.
const ONLY_REPLICA_JOINED: &[&[Event]] = &[&[Follow(X, P)], &[FailOver(P, X)], &[Restart(P)]];

#[test]
fn a_client_that_has_slept_may_have_missed_a_replica() {
    let config = asleep_beside_witness(schedule(&[Follow(R, P)], JOINED_BEFORE_CRASH));
    needs(config, &[|it| &mut it.watched_to_end]);
    needs(asleep(schedule(&[], ONLY_REPLICA_JOINED)), &[|it| &mut it.forgets_unwatched]);
}

#[test]
fn a_restart_needs_each_replica_back() {
    let known = schedule(ONE_REPLICA, &[&[Promote(N)], &[Move(N)], &[Restart(P)], &[Move(P)]]);
    needs(slowly(known), &[|it| &mut it.replicas_return]);
    let unknown = schedule(&[Follow(X, P), Promote(X)], &[&[Move(X)], &[Restart(P)], &[Move(P)]]);
    needs(slowly(unknown), &[|it| &mut it.knows_replica]);
}

#[test]
fn a_flush_just_before_the_failover_is_no_handover() {
    let config = schedule(ONE_REPLICA, &[&[Flush(P)], &[FailOver(P, N)]]);
    needs(config, &[|it| &mut it.handover_inherits]);
}

#[test]
fn nor_is_an_eviction_or_a_clock_that_is_ahead() {
    needs(
        schedule(ONE_REPLICA, &[&[Evict(P), Evict(N), Skew(N)], &[FailOver(P, N)]]),
        &[
            |it| &mut it.predecessor_kept_keys,
            |it| &mut it.successor_kept_keys,
            |it| &mut it.clocks_agree,
        ],
    );
}

#[test]
fn nor_is_a_failover_after_a_full_copy_has_rewound_the_predecessor() {
    let config =
        schedule(TWO_REPLICAS, &[&[Cut(N)], &[Cut(R)], &[Follow(P, R)], &[FailOver(P, N)]]);
    needs(config, &[|it| &mut it.keeps_backlog]);
}

#[test]
fn the_offsets_and_the_backlog_both_show_a_lost_write() {
    let config = schedule(ONE_REPLICA, &[&[Cut(N)], &[FailOver(P, N)]]);
    is_safe(without(config, |it| &mut it.same_offset));
    needs(without(config, |it| &mut it.keeps_backlog), &[|it| &mut it.same_offset]);
}

#[test]
fn a_handover_excuses_only_a_replica_that_has_just_left() {
    let config = schedule(TWO_REPLICAS, &[&[Promote(R)], &[Move(R)], &[FailOver(P, N)]]);
    needs(slowly(config), &[|it| &mut it.excuses_only_recent]);
}

#[test]
fn a_witness_that_stalls_does_not_shorten_the_wait_for_a_later_loss() {
    let config = schedule(
        ONE_REPLICA,
        &[&[FailOver(P, N)], &[Flush(N), Evict(N), Restore(N), FailOver(N, P)]],
    );
    needs(Config { has_stalls: true, ..config }, &[|it| &mut it.names_generation]);
}

/// The name leads to an empty server for a while, and then to the successor.
fn third_server() -> Config {
    slowly(schedule(ONE_REPLICA, &[&[Move(X)], &[FailOver(P, N)]]))
}

#[test]
fn evidence_must_cover_each_server_that_a_client_has_met() {
    let config = without(third_server(), |it| &mut it.disputes_servers);
    needs(Config { first: First::Prompt(&[X, N]), ..config }, &[|it| &mut it.covers_doubts]);
}

#[test]
fn evidence_leaves_the_wait_for_an_earlier_loss() {
    let config = schedule(
        ONE_REPLICA,
        &[&[Move(X)], &[Restart(P)], &[Move(P)], &[Reload(P)], &[Follow(N, P)]],
    );
    let config = Config { first: First::Prompt(&[X, P]), ..slowly(config) };
    needs(
        without(config, |it| &mut it.disputes_servers),
        &[|it| &mut it.keeps_earlier, |it| &mut it.earlier_stops_reclaims],
    );
}

#[test]
fn a_late_client_that_has_met_a_third_server_restores_the_long_wait() {
    let config = Config { first: First::Prompt(&[X]), ..third_server() };
    needs(Config { setup: &[Follow(N, P), Skew(N)], ..config }, &[|it| &mut it.disputes_servers]);
    needs(Config { stale: 1, ..config }, &[|it| &mut it.guards_early_voter]);
}

#[test]
fn so_does_one_that_knows_another_replica() {
    let config = schedule(
        &[Follow(N, P), Follow(X, P)],
        &[&[FailOver(R, X)], &[Restart(P)], &[Follow(N, P)], &[Move(P)]],
    );
    let config = Config { first: First::Prompt(&[]), second: Second::Restarts, ..slowly(config) };
    needs(config, &[|it| &mut it.disputes_replicas]);
}

#[test]
fn limit_the_name_visits_a_server_that_no_client_of_the_successor_knows() {
    gives_two_holders(third_server());
}

#[test]
fn limit_a_replica_joins_and_takes_over_between_two_readings() {
    let blinking = |config| Config { first: First::Witness(X), second: Second::Blinks, ..config };
    gives_two_holders(blinking(schedule(&[], ONLY_REPLICA_JOINED)));
    gives_two_holders(blinking(schedule(&[Follow(R, P)], JOINED_BEFORE_CRASH)));
}

#[test]
fn limit_a_replica_that_was_never_listed_is_one_of_two_successors() {
    gives_two_holders(schedule(
        &[Follow(X, P), Follow(N, X), Cut(N)],
        &[&[FailOver(P, X)], &[FailOver(P, N)]],
    ));
}

#[test]
fn limit_a_replica_evicts_a_lock_and_forgets_that() {
    gives_two_holders(schedule(ONE_REPLICA, &[&[Evict(N)], &[Follow(R, N)], &[FailOver(P, R)]]));
}
